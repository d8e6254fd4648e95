//! Runs random writes, discards, snapshots, clones, rollbacks, resizes, deletions and kills on real daemons, and
//! compares all volumes and snapshots with a model.
//!
//! A round takes the same steps in a random order. The first round has room, so nothing may be refused. In the
//! others a ballast volume keeps the disks nearly full. A request may then be refused or wait, but the disks must
//! not stop: reads and the overwrites of a volume without snapshots go on, and the request succeeds once space is
//! freed. Only the ballast frees that space, so no deleted snapshot can hide a stopped disk.
//!
//! `HOLDFAST_HISTORY_SEED`, `HOLDFAST_HISTORY_ROUNDS` and `HOLDFAST_HISTORY_MIB`, the size of a new volume, select
//! another run. A seed repeats a run only until the disks are full, because refusals depend on timing.

mod model;

use holdfast_tests::cluster::{Cluster, Options, VOLUME};
use holdfast_tests::nbd::{Client, Command, NO_SPACE, is_refusal, refused_with};
use holdfast_tests::pattern::{self, BLOCK};
use holdfast_tests::snapshots::EXTENT_BLOCKS;
use holdfast_tests::wait::{LIMIT, TIMEOUT_MARK, holds_within, timed_out};
use holdfast_tests::{fail_run, until, wait_for};
use model::{BORDER, Change, EXTENT, Image, Random};
use std::collections::BTreeMap;
use std::io::{self, ErrorKind};
use std::time::{Duration, Instant};

const HOSTS: usize = 3;
const BALLAST: &str = "ballast";
const MAX_VOLUMES: usize = 3;
const MAX_SNAPSHOTS: usize = 5;
const MAX_CLONE_DEPTH: u64 = 4;
/// Extents that are left for new data on a nearly full disk, at most.
const TIGHT_EXTENTS: u64 = 12;
/// Extents that the disks may use for their reserves and for the versions that they have yet to write.
const MARGIN_EXTENTS: u64 = 48;
/// Time after which a request counts as waiting for space. A busy host only causes needless checks.
const PATIENCE: Duration = Duration::from_secs(10);
/// Size of an overwrite of the volume without snapshots. It is small enough to pass through the journal.
const OVERWRITE_BLOCKS: u64 = 8;
/// Number of overwrites that together exceed the journal of a test disk. They stall if any record cannot be written back.
const JOURNAL_LAP: u64 = 2000;
/// Number of rounds from one [`JOURNAL_LAP`] to the next. A lap takes seconds.
const LAP_EVERY: u64 = 3;

#[derive(Clone, Copy, Debug)]
enum Step {
    Write,
    /// Writes every extent completely.
    Fill,
    Discard,
    /// Discards all but one block of each extent, as `fstrim` may. That frees no space, and snapshots must keep the
    /// discarded blocks.
    Trim,
    Snapshot,
    Clone,
    Rollback,
    Resize,
    DeleteSnapshot,
    DeleteVolume,
    Kill,
}

const ROUND: [(Step, usize); 11] = [
    (Step::Write, 6),
    (Step::Fill, 1),
    (Step::Discard, 2),
    (Step::Trim, 1),
    (Step::Snapshot, 3),
    (Step::Clone, 1),
    (Step::Rollback, 1),
    (Step::Resize, 1),
    (Step::DeleteSnapshot, 1),
    (Step::DeleteVolume, 1),
    (Step::Kill, 1),
];

struct History {
    cluster: Cluster,
    random: Random,
    /// The host for all changes and commands. Its cluster map therefore has the result of every command.
    gateway: usize,
    /// The content of each export. A snapshot's name is `VOLUME@SNAPSHOT`.
    images: BTreeMap<String, Image>,
    /// The content of [`VOLUME`], which never has a snapshot and is never discarded.
    plain: Image,
    /// The size of a new volume in extents.
    first_size: u64,
    /// Number of extents that the ballast holds.
    ballast: u64,
    /// The current round, counted from 1.
    round: u64,
    /// Counter for names and for the versions of writes.
    last_number: u64,
    kills: u64,
    /// Number of requests and commands that were refused or had to wait.
    shortages: u64,
}

fn send(client: &mut Client, change: &Change) -> u64 {
    let first = change.blocks.start;
    let count = change.blocks.end - change.blocks.start;
    let (command, data) = match change.version {
        0 => (Command::Trim, Vec::new()),
        version => (Command::Write, pattern::run(first, count, version)),
    };
    client.send(command, first * BLOCK as u64, count as u32 * BLOCK as u32, &data).expect("a request")
}

fn is_unanswered(answer: &io::Result<Vec<u8>>) -> bool {
    answer.as_ref().is_err_and(|error| error.kind() == ErrorKind::WouldBlock)
}

/// Returns false for "no space". Fails on any other error.
fn is_accepted<T>(answer: io::Result<T>, what: &str) -> bool {
    match answer {
        Ok(_) => true,
        Err(error) if refused_with(&error) == Some(NO_SPACE) => false,
        Err(error) if is_refusal(&error) => fail_run(format!("{what}: {error}")),
        Err(error) => panic!("{what}: {error}"),
    }
}

impl History {
    fn start(seed: u64, first_size: u64) -> History {
        let cluster = Cluster::with(Options { volume: "1M".into(), ..Options::new(HOSTS) });
        cluster.wait_for_snapshots();
        cluster.run(1, &format!("volume create {BALLAST} --size 1G"));
        cluster.run(1, &format!("volume create v0 --size {first_size}M"));
        let mut history = History {
            cluster,
            random: Random::new(seed),
            gateway: 1,
            images: BTreeMap::from([("v0".to_owned(), Image::new(first_size))]),
            plain: Image::new(1),
            first_size,
            ballast: 0,
            round: 0,
            last_number: 0,
            kills: 0,
            shortages: 0,
        };
        history.overwrite_plain(EXTENT_BLOCKS / OVERWRITE_BLOCKS);
        history.take(Step::Fill);
        history
    }

    fn next_number(&mut self) -> u64 {
        self.last_number += 1;
        self.last_number
    }

    fn exports(&self, are_snapshots: bool) -> Vec<String> {
        self.images.keys().filter(|name| name.contains('@') == are_snapshots).cloned().collect()
    }

    fn any_volume(&mut self) -> String {
        self.random.choose(self.exports(false)).expect("the last volume is never deleted")
    }

    fn image(&mut self, export: &str) -> &mut Image {
        self.images.get_mut(export).expect("the model has the export")
    }

    fn is_tight(&self) -> bool {
        self.round > 1
    }

    fn run_round(&mut self) {
        self.round += 1;
        println!("round {}", self.round);
        let mut steps: Vec<Step> = ROUND.into_iter().flat_map(|(step, count)| vec![step; count]).collect();
        self.random.shuffle(&mut steps);
        for (position, step) in steps.into_iter().enumerate() {
            if self.is_tight() && position % 4 == 0 {
                let left = self.random.below(TIGHT_EXTENTS);
                self.fill_disks(left);
            }
            self.take(step);
        }
        // Each host reads snapshots from its own copy, so the hosts take turns.
        for (turn, export) in (self.round as usize..).zip(self.images.keys()) {
            self.compare(turn % HOSTS + 1, export);
        }
    }

    /// Performs one step of a random history on the cluster, and updates the image of each affected volume. An image is
    /// the test's model of what a volume must contain. Steps that need a volume use a random one.
    fn take(&mut self, step: Step) {
        let volume = self.any_volume();
        println!("{step:?} ({volume})");

        match step {
            Step::Write | Step::Discard => {
                let changes = self.random_changes(&volume, matches!(step, Step::Write));
                self.change(&volume, changes, |_| {});
            }
            Step::Fill => {
                let version = self.next_number();
                let kept_blocks = 0;
                self.change_every_extent(&volume, kept_blocks, version);
            }
            Step::Trim => {
                // Discard all but the first block of each extent. Version 0 stands for a discarded block.
                let kept_blocks = 1;
                self.change_every_extent(&volume, kept_blocks, 0);
                if self.round.is_multiple_of(LAP_EVERY) {
                    self.overwrite_plain(JOURNAL_LAP);
                }
            }
            Step::Snapshot => self.snapshot(&volume),
            Step::Clone => self.clone_any(),
            Step::Rollback => self.roll_back(),
            Step::Resize => {
                // Requests use the first `front` extents, and those at the `BORDER` between two segments. Grow the
                // volume by one to four extents within one of these areas.
                let Image { size, front, .. } = self.images[&volume];
                let grows_in_front = size < front && self.random.one_in(2);
                let base = if grows_in_front { size } else { size.max(BORDER.start) };
                let size = base + 1 + self.random.below(4);
                self.command(&format!("volume resize {volume} --size {size}M"));
                self.image(&volume).size = size;
            }
            Step::DeleteSnapshot => self.delete_snapshot(),
            Step::DeleteVolume if self.exports(false).len() > 1 => self.delete_volume(&volume),
            Step::DeleteVolume => {}
            Step::Kill => self.kill(&volume),
        }
    }

    // ---- requests -------------------------------------------------------------------------------------

    fn random_changes(&mut self, volume: &str, are_writes: bool) -> Vec<Change> {
        let extents = self.images[volume].extents();
        let change = |_| {
            let start = self.random.choose(&extents).expect("no volume is empty") * EXTENT_BLOCKS;
            let count = [1, 1 + self.random.below(16), 1 + self.random.below(EXTENT_BLOCKS), EXTENT_BLOCKS];
            let count = count[self.random.below(4) as usize];
            let first = start + self.random.below(EXTENT_BLOCKS - count + 1);
            Change { blocks: first..first + count, version: if are_writes { self.next_number() } else { 0 } }
        };
        (0..if are_writes { 10 } else { 4 }).map(change).collect()
    }

    /// Changes all blocks of each extent, except for the first `kept`.
    fn change_every_extent(&mut self, volume: &str, kept: u64, version: u64) {
        let change = |at| Change { blocks: at * EXTENT_BLOCKS + kept..(at + 1) * EXTENT_BLOCKS, version };
        self.change(volume, self.images[volume].extents().into_iter().map(change).collect(), |_| {});
    }

    /// Sends the changes one by one, and calls `meanwhile` while the first is in flight.
    ///
    /// A change may wait or be refused because the disks are full. A refusal either ends the step, or is followed by
    /// freeing space and a retry. The volume's model gets the accepted changes, and the accepted parts of a large write.
    fn change(&mut self, volume: &str, changes: Vec<Change>, meanwhile: impl FnOnce(&mut Cluster)) {
        let address = self.cluster.address(self.gateway);
        let mut client =
            wait_for("the volume opens", LIMIT, || Client::connect(address, volume, PATIENCE).ok());

        let mut meanwhile = Some(meanwhile);
        for change in changes {
            let what = format!("{change:?} of {volume}");
            let cookie = send(&mut client, &change);
            if let Some(call) = meanwhile.take() {
                call(&mut self.cluster);
            }

            let mut answer = client.reply(cookie, 0);
            let has_waited = is_unanswered(&answer);
            if has_waited && self.is_tight() {
                self.note_shortage(&format!("{what} waits"));
                self.free_space();
            }
            let began = Instant::now();
            while is_unanswered(&answer) && began.elapsed() < LIMIT {
                answer = client.reply(cookie, 0);
            }

            if !is_accepted(answer, &what) {
                self.note_shortage(&format!("{what} is refused"));
                if self.random.one_in(2) {
                    if !change.is_refused_whole() {
                        self.image(volume).apply_if_found(&mut client, &change);
                    }
                    // The next steps find the disks full.
                    return;
                }
                self.free_space();
                until(&format!("{what} succeeds with space"), LIMIT, || {
                    let cookie = send(&mut client, &change);
                    is_accepted(client.reply(cookie, 0), &what)
                });
            }

            self.image(volume).apply(&change);
        }
    }

    /// Overwrites blocks of the volume without snapshots, which needs no space, and reads it back.
    fn overwrite_plain(&mut self, count: u64) {
        let mut client = self.cluster.open(self.gateway, VOLUME);
        for first in (0..EXTENT_BLOCKS).step_by(OVERWRITE_BLOCKS as usize).cycle().take(count as usize) {
            let change = Change { blocks: first..first + OVERWRITE_BLOCKS, version: self.next_number() };
            let cookie = send(&mut client, &change);
            if !is_accepted(client.reply(cookie, 0), "an overwrite of a volume without snapshots") {
                fail_run("an overwrite of a volume without snapshots was refused for lack of space");
            }
            self.plain.apply(&change);
        }
        self.plain.assert_equals(&mut client, VOLUME);
    }

    // ---- space ----------------------------------------------------------------------------------------

    /// Returns the extents for new data on the fullest running disk.
    fn room(&mut self) -> u64 {
        let running: Vec<usize> = (1..=HOSTS).filter(|host| self.cluster.is_running(*host)).collect();
        let room = |host| self.cluster.metric(host, "holdfast_extents_for_new_data") as u64;
        running.into_iter().map(room).min().expect("a host runs")
    }

    /// Grows the ballast until about `left` extents are free. One block takes a whole extent.
    fn fill_disks(&mut self, left: u64) {
        let mut client = self.cluster.open(self.gateway, BALLAST);
        for _ in left..self.room() {
            if !is_accepted(client.write(self.ballast * EXTENT, &[1; BLOCK]), "a write of ballast") {
                break;
            }
            self.ballast += 1;
        }
    }

    /// Shrinks the ballast, which has no snapshots, and waits until the disks have the space.
    fn free_space(&mut self) {
        let mut client = self.cluster.open(self.gateway, BALLAST);
        // A rollback needs the most space: for each extent of the volume, one new extent and one for its old versions.
        let ample = 2 * self.first_size + MARGIN_EXTENTS;
        // Versions that the disks have yet to write may take some of the space, so one discard may be too little.
        while self.ballast > 0 {
            let count = (ample + MARGIN_EXTENTS).saturating_sub(self.room()).clamp(1, self.ballast);
            self.ballast -= count;
            if !is_accepted(client.trim(self.ballast * EXTENT, (count * EXTENT) as u32), "a discard") {
                fail_run("a discard in a volume without snapshots was refused for lack of space");
            }
            if holds_within(PATIENCE, || self.room() >= ample) {
                return;
            }
            println!("  {} extents are free after {count} were discarded", self.room());
        }
        until("the disks free the space of the whole ballast", LIMIT, || self.room() >= ample);
    }

    /// Checks that a lack of space is possible, and that it has not stopped the disks.
    fn note_shortage(&mut self, what: &str) {
        println!("  {what}");
        if !self.is_tight() {
            fail_run(format!("the disks have room, but {what}"));
        }
        self.shortages += 1;
        self.overwrite_plain(4);
        let export = self.random.choose(self.images.keys().cloned()).expect("a volume exists");
        self.cluster.open(self.gateway, &export).read(0, EXTENT as usize).expect("a read from a full disk");
    }

    // ---- commands -------------------------------------------------------------------------------------

    /// Runs a command. It may fail on full disks, but must then succeed with space.
    fn command(&mut self, line: &str) {
        println!("  {line}");
        let words: Vec<&str> = line.split(' ').collect();
        let run = |history: &History| match history.cluster.try_cli(history.gateway, &words) {
            // The outcome is unknown, so the model cannot go on.
            Err(said) if said.contains(TIMEOUT_MARK) => timed_out(said),
            result => result,
        };
        let Err(said) = run(self) else { return };
        self.note_shortage(&said);
        self.free_space();
        // The control plane learns of the space a moment later.
        until(&format!("`{line}` succeeds with space"), LIMIT, || run(self).is_ok());
    }

    fn snapshot(&mut self, volume: &str) {
        while self.exports(true).len() >= MAX_SNAPSHOTS {
            self.delete_snapshot();
        }
        let name = format!("s{}", self.next_number());
        self.command(&format!("volume snapshot create {volume} {name}"));
        self.images.insert(format!("{volume}@{name}"), self.images[volume].clone());
    }

    fn clone_any(&mut self) {
        if self.exports(false).len() == MAX_VOLUMES {
            let volume = self.any_volume();
            self.delete_volume(&volume);
        }
        let shallow = self.images.iter().filter(|(_, image)| image.depth < MAX_CLONE_DEPTH);
        let name = format!("v{}", self.last_number + 1);
        let image = match self.random.choose(shallow.map(|(export, image)| (export.clone(), image.clone()))) {
            Some((origin, image)) => {
                self.command(&format!("volume clone {origin} {name}"));
                Image { depth: image.depth + 1, ..image }
            }
            None => {
                self.command(&format!("volume create {name} --size {}M", self.first_size));
                Image::new(self.first_size)
            }
        };
        self.last_number += 1;
        self.images.insert(name, image);
    }

    fn roll_back(&mut self) {
        let Some(wanted) = self.random.choose(self.exports(true)) else { return };
        let (volume, name) = wanted.split_once('@').expect("a snapshot");
        self.command(&format!("volume rollback {volume} {name} --force"));
        let list = self.cluster.json(self.gateway, &["volume", "snapshot", "ls", volume, "--no-sizes"]);
        let names = list["items"].as_array().expect("a list").iter().filter_map(|item| item["name"].as_str());
        let new: Vec<&str> =
            names.filter(|name| !self.images.contains_key(&format!("{volume}@{name}"))).collect();
        // Only the first attempt kept the previous state. Later ones may have kept a mixture.
        let (previous, mixtures) = new.split_first().expect("a rollback keeps the previous state");
        mixtures.iter().for_each(|name| self.command(&format!("volume snapshot rm {volume} {name} --yes")));
        self.images.insert(format!("{volume}@{previous}"), self.images[volume].clone());
        self.image(volume).versions = self.images[&wanted].versions.clone();
        self.compare(self.gateway, volume);
    }

    fn delete_snapshot(&mut self) {
        let Some(export) = self.random.choose(self.exports(true)) else { return };
        self.compare(self.gateway, &export);
        self.cluster.run(self.gateway, &format!("volume snapshot rm {} --yes", export.replace('@', " ")));
        self.images.remove(&export);
    }

    fn delete_volume(&mut self, volume: &str) {
        self.compare(self.gateway, volume);
        self.cluster.run(self.gateway, &format!("volume rm {volume} --now --yes --force"));
        self.images.retain(|export, _| export.split('@').next() != Some(volume));
    }

    // ---- kills ----------------------------------------------------------------------------------------

    /// Returns true if all copies are in sync.
    fn is_redundant(&self) -> bool {
        let status = self.cluster.try_json(self.gateway, &["status"]);
        status.is_some_and(|status| {
            let count = |name: &str| status["segments"][name].as_u64().expect("a number of segments");
            count("healthy") == count("total")
        })
    }

    /// Kills all daemons or one, in turn, while a write is in flight. A single kill needs all copies in sync,
    /// because the volumes could otherwise rightly stop until the daemon returns.
    fn kill(&mut self, volume: &str) {
        self.kills += 1;
        let changes = self.random_changes(volume, true);
        if self.kills.is_multiple_of(2) || !self.is_redundant() {
            println!("  all hosts");
            let mut client = self.cluster.open(self.gateway, volume);
            send(&mut client, &changes[0]);
            self.cluster.kill_all();
            (1..=HOSTS).for_each(|host| self.cluster.spawn(host));
            self.wait_for_hosts();
            let mut client = self.cluster.open(self.gateway, volume);
            self.image(volume).apply_if_found(&mut client, &changes[0]);
        } else {
            let victim = (self.gateway + self.random.below(2) as usize) % HOSTS + 1;
            println!("  host {victim}");
            self.change(volume, changes, |cluster| cluster.kill(victim));
            self.cluster.spawn(victim);
            self.gateway = victim;
            self.wait_for_hosts();
        }
        self.compare(self.gateway, volume);
    }

    fn wait_for_hosts(&mut self) {
        (1..=HOSTS).for_each(|host| self.cluster.wait_responsive(host));
        until("all hosts are up, with open disks", LIMIT, || {
            let status = self.cluster.try_json(self.gateway, &["status"]).unwrap_or_default();
            let up = status["hosts"].as_array().into_iter().flatten().filter(|host| host["state"] == "up");
            let is_open = |host| self.cluster.metric(host, "holdfast_extents_total") > 0.0;
            status["control_quorum"] == true && up.count() == HOSTS && (1..=HOSTS).all(is_open)
        });
    }

    // ---- comparisons ----------------------------------------------------------------------------------

    fn compare(&self, host: usize, export: &str) {
        let image = &self.images[export];
        // Another host than the gateway may learn of a resize a moment later.
        let mut client = wait_for(&format!("{export} has {} MiB", image.size), LIMIT, || {
            Some(self.cluster.open(host, export)).filter(|client| client.size() == image.size * EXTENT)
        });
        image.assert_equals(&mut client, export);
    }

    /// Checks that all copies become equal once they have space, and that deletions free all the space.
    fn finish(&mut self) {
        self.cluster.run(self.gateway, &format!("volume rm {BALLAST} --now --yes --force"));
        until("all copies are in sync", LIMIT, || self.is_redundant());
        for volume in self.exports(false) {
            let report = self.cluster.json(self.gateway, &["volume", "check", &volume]);
            assert_eq!(report["findings"], serde_json::json!([]), "the copies of {volume} differ");
            self.delete_volume(&volume);
        }
        until("only the volume without snapshots has space", LIMIT, || {
            (1..=HOSTS).all(|host| self.cluster.allocated(host) == self.plain.size)
        });
    }
}

#[test]
fn volumes_and_snapshots_match_a_model_and_full_disks_never_stop() {
    let setting = |name, usual| std::env::var(name).map_or(usual, |text| text.parse().expect("a number"));
    let seed: u64 = setting("HOLDFAST_HISTORY_SEED", 1);
    let rounds: u64 = setting("HOLDFAST_HISTORY_ROUNDS", 3);
    println!("seed {seed}");
    let mut history = History::start(seed, setting("HOLDFAST_HISTORY_MIB", 8));
    (0..rounds).for_each(|_| history.run_round());
    println!(
        "figure: {rounds} rounds with seed {seed}; {} requests and commands lacked space",
        history.shortages
    );
    assert!(rounds == 1 || history.shortages > 0, "the disks were never full");
    history.finish();
}
