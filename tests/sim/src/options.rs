//! Simulator options and their command-line syntax.

use holdfast_store::testing::Rng;
use std::collections::BTreeSet;
use thiserror::Error;

/// Maximum number of shards of a simulated host. A reader, an old owner and a new owner can each have their own.
const MAX_SHARDS: u8 = 3;

/// A kind of fault that is injected at random.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum FaultKind {
    /// A host loses power or its daemon is killed. It restarts later.
    Crash,
    /// A host cannot reach one other host, or any other host.
    Partition,
    /// A daemon is paused for a while (SIGSTOP), while its clock keeps running.
    Pause,
    /// A disk stops responding for a while.
    Hang,
    /// A disk has high latency for a while.
    Slow,
    /// A bit on a disk flips.
    BitFlip,
    /// The control plane loses its majority, loses replies, or lags.
    Control,
    /// A client disconnects with requests in flight.
    Disconnect,
    /// A host or disk is permanently lost, once per run. Requires a spare host or a second disk.
    Gone,
    /// An iSCSI initiator abandons its session with requests in flight and logs in again through any host.
    Move,
    /// A daemon performs a planned stop and restarts later.
    Stop,
    /// Volumes are created, grown and deleted.
    Volumes,
    /// An operator wrongly declares an unresponsive host or a slow disk lost, once per run. The host or disk
    /// returns, or never stopped working.
    Lost,
    /// A disk fails writes or flushes and is reported to the control plane, once per run. It starts empty at
    /// the next daemon start.
    Fail,
    /// A disk block is unreadable until it is rewritten.
    Unreadable,
    /// An operator adds a disk to a host, once per run.
    Add,
    /// iSCSI initiators abort writes that they have just sent.
    Abort,
    /// A VM is assigned to a new process, even if the old one is still running.
    Vms,
    /// A host is down during a burst of requests, so that its copies cannot catch up from the log.
    Away,
    /// The file system under one disk, or under all disks, is full for a while.
    NoSpace,
    /// All hosts lose power, once per run. A host never returns, and another has a damaged extent page.
    Blackout,
    /// A data block becomes unreadable on the only in-sync copy. The main volume then has two copies.
    LastCopy,
    /// An operator evacuates disks, and sometimes cancels an evacuation.
    Evacuate,
    /// The leader balances the pool and evacuates slow disks. An operator sometimes pauses the balancing.
    Balance,
    /// An operator takes, reads, clones and deletes snapshots.
    Snapshots,
    /// The operator also rolls volumes back while clients use them. Requires `Snapshots`.
    Rollbacks,
    /// A single shard is paused for a while, and may lose messages of the others.
    ShardPause,
    /// A shard's link breaks, while the path and the links of the other shards work.
    Link,
    /// Guests write faster than the disks write back, and some of their volumes are deleted meanwhile.
    Flood,
    /// A disk acknowledges a write of an extent page, and drops it.
    DroppedWrite,
    /// An operator raises or lowers the number of copies of a volume.
    Copies,
}

impl FaultKind {
    pub const ALL: [FaultKind; 31] = [
        FaultKind::Crash,
        FaultKind::Partition,
        FaultKind::Pause,
        FaultKind::Hang,
        FaultKind::Slow,
        FaultKind::BitFlip,
        FaultKind::Control,
        FaultKind::Disconnect,
        FaultKind::Gone,
        FaultKind::Move,
        FaultKind::Stop,
        FaultKind::Volumes,
        FaultKind::Lost,
        FaultKind::Fail,
        FaultKind::Unreadable,
        FaultKind::Add,
        FaultKind::Abort,
        FaultKind::Vms,
        FaultKind::Away,
        FaultKind::NoSpace,
        FaultKind::Blackout,
        FaultKind::LastCopy,
        FaultKind::Evacuate,
        FaultKind::Balance,
        FaultKind::Snapshots,
        FaultKind::Rollbacks,
        FaultKind::ShardPause,
        FaultKind::Link,
        FaultKind::Flood,
        FaultKind::DroppedWrite,
        FaultKind::Copies,
    ];

    /// Returns the name used in `--faults`.
    pub fn name(self) -> &'static str {
        match self {
            FaultKind::Crash => "crash",
            FaultKind::Partition => "partition",
            FaultKind::Pause => "pause",
            FaultKind::Hang => "hang",
            FaultKind::Slow => "slow",
            FaultKind::BitFlip => "bitflip",
            FaultKind::Control => "control",
            FaultKind::Disconnect => "disconnect",
            FaultKind::Gone => "gone",
            FaultKind::Move => "move",
            FaultKind::Stop => "stop",
            FaultKind::Volumes => "volumes",
            FaultKind::Lost => "lost",
            FaultKind::Fail => "fail",
            FaultKind::Unreadable => "unreadable",
            FaultKind::Add => "add",
            FaultKind::Abort => "abort",
            FaultKind::Vms => "vms",
            FaultKind::Away => "away",
            FaultKind::NoSpace => "nospace",
            FaultKind::Blackout => "blackout",
            FaultKind::LastCopy => "lastcopy",
            FaultKind::Evacuate => "evacuate",
            FaultKind::Balance => "balance",
            FaultKind::Snapshots => "snapshots",
            FaultKind::Rollbacks => "rollbacks",
            FaultKind::ShardPause => "shardpause",
            FaultKind::Link => "link",
            FaultKind::Flood => "flood",
            FaultKind::DroppedWrite => "droppedwrite",
            FaultKind::Copies => "copies",
        }
    }
}

/// Parameters of a simulation run.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Options {
    /// Seed for all randomness in the run.
    pub seed: u64,
    /// Number of client requests before all faults heal.
    pub steps: u64,
    /// Number of hosts: 1, 3 or 5.
    pub hosts: u16,
    /// Number of disks per host: 1 to 4.
    pub disks: u16,
    /// Maximum number of shards per host: 1 to 3. Each start of a daemon chooses its own number.
    pub shards: u8,
    /// The kinds of faults to inject.
    pub faults: BTreeSet<FaultKind>,
    /// True if disks report unflushed data as durable, which the checkers must detect.
    pub disks_lie: bool,
    /// True if disks hold fewer extents than the clients use, so that some writes of new data fail.
    pub small_disks: bool,
    /// True if clients also zero long ranges, covering whole extents and segments.
    pub discards: bool,
    /// True if clients use more extents than a disk has pages, so that stores must forget tombstones.
    pub wide: bool,
    /// True if the disks are full for much of the run. Clients also fill whole extents, and trim all but a few
    /// blocks of each. Requires `wide`.
    pub nearly_full: bool,
    /// True if all whole blocks that clients write have the same checksum. Crashes then keep all writes, because
    /// only a checksum can reveal a write that a power cut has lost.
    pub one_checksum: bool,
    /// True to print the trace during the run.
    pub verbose: bool,
}

impl Options {
    /// Returns true if any of these fault kinds is enabled.
    pub fn has_any(&self, kinds: &[FaultKind]) -> bool {
        kinds.iter().any(|kind| self.faults.contains(kind))
    }

    /// Returns true if writes may fail with "no space".
    pub(crate) fn may_lack_space(&self) -> bool {
        self.small_disks || self.wide || self.faults.contains(&FaultKind::NoSpace)
    }

    /// Derives the cluster, the workload and the faults from the seed. Small random sets of faults find
    /// more than all faults together, which rarely let the cluster reach a deep state (Groce et al., "Swarm
    /// Testing", 2012).
    pub fn mixed(seed: u64) -> Self {
        let (mut options, mut rng) = (Self::mixed_without_shards(seed), Rng(!seed));
        let mut later = Rng(seed.rotate_left(32));
        let may_lose_data = options.has_any(&[FaultKind::Blackout, FaultKind::LastCopy]);
        let takes_flood = !options.may_lack_space() && !options.one_checksum && !may_lose_data;
        options.faults.extend((takes_flood && later.one_in(2)).then_some(FaultKind::Flood));
        let is_damaged = options.faults.contains(&FaultKind::BitFlip) && !options.one_checksum;
        options.faults.extend((is_damaged && later.one_in(2)).then_some(FaultKind::DroppedWrite));
        let loses_a_disk = options.has_any(&[FaultKind::Gone, FaultKind::Lost, FaultKind::Fail]);
        options
            .faults
            .extend((!may_lose_data && !loses_a_disk && later.one_in(3)).then_some(FaultKind::Copies));
        if rng.one_in(5) {
            return options;
        }
        options.shards = MAX_SHARDS;
        // Further disks would relieve those that are meant to fill up.
        if !(options.nearly_full || options.small_disks) || rng.one_in(3) {
            options.disks = 2 + rng.below(2) as u16;
            options.faults.extend((!rng.one_in(3)).then_some(FaultKind::Evacuate));
        }
        options.faults.extend([FaultKind::ShardPause, FaultKind::Link].into_iter().filter(|_| rng.one_in(2)));
        options
    }

    /// Returns the part of [`Options::mixed`] with which the older seeds in failed_seeds.txt have failed.
    pub fn mixed_without_shards(seed: u64) -> Self {
        use FaultKind::{
            BitFlip, Blackout, Crash, Fail, Gone, LastCopy, Lost, Rollbacks, Snapshots, Unreadable,
        };
        // These faults destroy data. Combining two groups could legitimately lose a write.
        const DESTRUCTIVE: [&[FaultKind]; 6] =
            [&[BitFlip, Unreadable], &[Gone], &[Lost], &[Fail], &[Blackout], &[LastCopy]];
        let mut rng = Rng(seed);
        let harmless = FaultKind::ALL.into_iter().filter(|kind| !DESTRUCTIVE.concat().contains(kind));
        let undrawn = [
            FaultKind::Evacuate,
            FaultKind::Balance,
            Snapshots,
            Rollbacks,
            FaultKind::ShardPause,
            FaultKind::Link,
            FaultKind::Flood,
            FaultKind::DroppedWrite,
            FaultKind::Copies,
        ];
        let harmless = harmless.filter(|kind| !undrawn.contains(kind));
        let mut faults: BTreeSet<FaultKind> = harmless.filter(|_| rng.one_in(4)).collect();
        faults.extend(DESTRUCTIVE.get(rng.below(9) as usize).copied().unwrap_or(&[Crash]));
        // Decide this without a draw, so that the seeds in failed_seeds.txt keep their runs.
        faults.extend(seed.is_multiple_of(4).then_some(FaultKind::Evacuate));
        // A good third of the seeds have these remainders, which the oldest seeds in failed_seeds.txt lack.
        let nearly_full = [0, 6, 7, 9, 13, 15].contains(&(seed % 17));
        let wide = rng.one_in(3) || nearly_full;
        faults.extend(seed.is_multiple_of(8).then_some(Snapshots));
        faults.extend(seed.is_multiple_of(32).then_some(Rollbacks));
        if nearly_full {
            // A restart makes a store execute its log again, when other data may have taken the space.
            faults.extend([Snapshots, Crash]);
            faults.extend(seed.is_multiple_of(2).then_some(Rollbacks));
        }
        // A failed write may leave a batch with old data, which only a checksum reveals.
        let one_checksum =
            seed.is_multiple_of(16) && !faults.contains(&FaultKind::NoSpace) && !faults.contains(&Fail);
        Self {
            seed,
            one_checksum,
            steps: 300 + rng.below(600),
            hosts: if rng.one_in(3) { 5 } else { 3 },
            disks: if rng.one_in(4) { 2 } else { 1 },
            faults,
            small_disks: !wide && rng.one_in(5) && !seed.is_multiple_of(8),
            discards: wide || rng.one_in(2),
            wide,
            nearly_full,
            ..Self::default()
        }
    }
}

impl Default for Options {
    fn default() -> Self {
        use FaultKind::{Control, Crash, Disconnect, Partition, Pause};
        let faults = [Crash, Partition, Pause, Control, Disconnect].into_iter().collect();
        Self {
            seed: 1,
            steps: 300,
            hosts: 3,
            disks: 1,
            shards: 1,
            faults,
            disks_lie: false,
            small_disks: false,
            discards: false,
            wide: false,
            nearly_full: false,
            one_checksum: false,
            verbose: false,
        }
    }
}

/// A parsed command line: a range of seeds and the options for each run.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct CommandLine {
    /// Options for every run. `options.seed` is the first seed.
    pub options: Options,
    /// Exclusive end of the seed range.
    pub end: u64,
    /// True if each seed chooses its own cluster and faults ([`Options::mixed`]).
    pub mixed: bool,
    /// True to run [`crate::agents`] instead of the storage.
    pub agents: bool,
    /// Real time after which no further run starts.
    pub seconds: Option<u64>,
}

/// An invalid command line.
#[derive(Clone, Debug, PartialEq, Eq, Error)]
pub enum UsageError {
    /// An unknown option.
    #[error("unknown option {0}; see the head of tests/sim/src/main.rs")]
    Unknown(String),
    /// An option lacks its value.
    #[error("{0} needs a value")]
    NoValue(String),
    /// An option has an invalid value.
    #[error("{option} does not take {value:?}")]
    BadValue { option: String, value: String },
}

/// Parses the command-line arguments, excluding the program name.
pub fn parse(arguments: impl IntoIterator<Item = String>) -> Result<CommandLine, UsageError> {
    let mut options = Options::default();
    let (mut end, mut mixed, mut agents, mut seconds) = (None, false, false, None);
    let mut arguments = arguments.into_iter();
    while let Some(option) = arguments.next() {
        match option.as_str() {
            "--verbose" => options.verbose = true,
            "--disks-lie" => options.disks_lie = true,
            "--small-disks" => options.small_disks = true,
            "--discards" => options.discards = true,
            "--wide" => options.wide = true,
            "--nearly-full" => (options.nearly_full, options.wide) = (true, true),
            "--one-checksum" => options.one_checksum = true,
            "--mixed" => mixed = true,
            "--agents" => agents = true,
            "--seconds" => {
                let value = arguments.next().ok_or_else(|| UsageError::NoValue(option.clone()))?;
                seconds = Some(value.parse().map_err(|_| UsageError::BadValue { option, value })?);
            }
            "--seed" | "--steps" | "--hosts" | "--disks" | "--shards" | "--faults" | "--seeds" => {
                let value = arguments.next().ok_or_else(|| UsageError::NoValue(option.clone()))?;
                set(&mut options, &mut end, &option, &value).ok_or(UsageError::BadValue { option, value })?;
            }
            _ => return Err(UsageError::Unknown(option)),
        }
    }
    let end = end.unwrap_or(if seconds.is_some() { u64::MAX } else { options.seed.saturating_add(1) });
    Ok(CommandLine { options, end, mixed, agents, seconds })
}

fn set(options: &mut Options, end: &mut Option<u64>, option: &str, value: &str) -> Option<()> {
    match option {
        "--seed" => options.seed = value.parse().ok()?,
        "--steps" => options.steps = value.parse().ok()?,
        "--hosts" => options.hosts = value.parse().ok().filter(|n| [1, 3, 5].contains(n))?,
        "--disks" => options.disks = value.parse().ok().filter(|n| (1..=4).contains(n))?,
        "--shards" => options.shards = value.parse().ok().filter(|n| (1..=MAX_SHARDS).contains(n))?,
        "--seeds" => {
            let (first, last) = value.split_once("..")?;
            options.seed = first.parse().ok()?;
            *end = Some(last.parse().ok().filter(|last| *last > options.seed)?);
        }
        _ => {
            let find = |word: &str| FaultKind::ALL.into_iter().find(|f| f.name() == word);
            options.faults = value.split(',').filter(|w| *w != "none").map(find).collect::<Option<_>>()?;
        }
    }
    Some(())
}

#[cfg(test)]
mod tests {
    use super::*;

    fn read(line: &str) -> Result<CommandLine, UsageError> {
        parse(line.split_whitespace().map(str::to_owned))
    }

    #[test]
    fn options_select_the_seeds_and_faults() {
        let line =
            read("--seeds 5..9 --hosts 5 --disks 2 --faults crash,bitflip --steps 7").expect("it is valid");
        assert_eq!((line.options.seed, line.end, line.options.hosts, line.options.steps), (5, 9, 5, 7));
        assert_eq!(line.options.disks, 2);
        assert_eq!(line.options.faults, BTreeSet::from([FaultKind::Crash, FaultKind::BitFlip]));
        assert_eq!(read("--seed 3").expect("it is valid").end, 4);
        assert!(read("--faults none").expect("it is valid").options.faults.is_empty());
    }

    #[test]
    fn a_third_of_the_mixed_seeds_have_snapshots_on_nearly_full_disks() {
        let is_full = |options: &Options| options.nearly_full && options.has_any(&[FaultKind::Snapshots]);
        assert!((0..300).map(Options::mixed).filter(is_full).count() >= 100);
    }

    #[test]
    fn invalid_options_are_refused() {
        assert_eq!(read("--what"), Err(UsageError::Unknown("--what".into())));
        assert_eq!(read("--seed"), Err(UsageError::NoValue("--seed".into())));
        for bad in ["--hosts 2", "--disks 0", "--seeds 4..4", "--faults storm", "--steps x"] {
            assert!(matches!(read(bad), Err(UsageError::BadValue { .. })), "{bad}");
        }
    }
}
