//! Simulator options and their command-line syntax.

use clap::{Args, Parser, ValueEnum, value_parser};
use holdfast_store::testing::Rng;
use std::collections::BTreeSet;
use std::ops::Range;

/// Maximum number of shards of a simulated host. A reader, an old owner and a new owner can each have their own.
const MAX_SHARDS: u8 = 3;
/// The first mixed seed with a small world. All lower seeds have large ones.
pub const FIRST_SMALL_SEED: u64 = 10_u64.pow(18);

/// The faults that destroy data. Combining two groups could legitimately lose a write.
const DESTRUCTIVE: [&[FaultKind]; 6] = [
    &[FaultKind::BitFlip, FaultKind::Unreadable],
    &[FaultKind::Gone],
    &[FaultKind::Lost],
    &[FaultKind::Fail],
    &[FaultKind::Blackout],
    &[FaultKind::LastCopy],
];

/// A kind of fault that is injected at random.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, ValueEnum)]
#[value(rename_all = "lower")]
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
    /// A disk fails writes or flushes and is reported to the control plane, once per run. Unless it is needed, it
    /// stays failed until the next daemon start.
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
    /// Initiators share a further volume, and fence each other with SCSI reservations. Hosts miss maps for a while.
    Reservations,
    /// Disks fail their requests for a while, and failed writes leave traces.
    Errors,
    /// The hosts stand in two rooms. Copies move within them, and one room is permanently lost. Requires five hosts with a
    /// tie-breaker, the newest format, and no other fault that destroys data.
    Rooms,
}

/// The cluster's format during a run.
#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
pub enum FormatPlan {
    /// The newest format from the start, as in a new cluster.
    Newest,
    /// The previous format to the end, as in a cluster whose upgrade nobody has confirmed.
    Previous,
    /// The previous format, until an operator confirms the newest amid the faults.
    Raised,
}

/// Parameters of a simulation run.
#[derive(Clone, Debug, PartialEq, Eq, Args)]
pub struct Options {
    /// Seed for all randomness in the run.
    #[arg(long, default_value_t = Options::default().seed)]
    pub seed: u64,
    /// Number of client requests before all faults heal.
    #[arg(long, default_value_t = Options::default().steps)]
    pub steps: u64,
    /// Simulated seconds after which all faults heal, even if requests are left.
    #[arg(long, default_value_t = Options::default().fault_seconds)]
    pub fault_seconds: u16,
    /// Maximum interval between two faults, in milliseconds.
    #[arg(long, default_value_t = Options::default().fault_interval_ms)]
    pub fault_interval_ms: u64,
    /// Maximum duration of a fault, in milliseconds.
    #[arg(long, default_value_t = Options::default().fault_duration_ms)]
    pub fault_duration_ms: u64,
    /// Maximum pause between two actions of a client, in milliseconds. Together with the number of requests, this
    /// determines for how long faults are injected.
    #[arg(long, default_value_t = Options::default().think_ms)]
    pub think_ms: u64,
    /// Number of further requests while a host is away. The default exceeds the log that any store retains.
    #[arg(long, default_value_t = Options::default().burst_requests)]
    pub burst_requests: u64,
    /// Number of hosts: 1, 3 or 5.
    #[arg(long, default_value_t = Options::default().hosts, value_parser = host_count)]
    pub hosts: u16,
    /// True if the last host is a tie-breaker without disks.
    #[arg(long)]
    pub tie_breaker: bool,
    /// Number of disks per host: 1 to 4.
    #[arg(long, default_value_t = Options::default().disks, value_parser = value_parser!(u16).range(1..=4))]
    pub disks: u16,
    /// Maximum number of shards per host: 1 to 3. Each start of a daemon chooses its own number.
    #[arg(long, default_value_t = Options::default().shards, value_parser = value_parser!(u8).range(1..=MAX_SHARDS as i64))]
    pub shards: u8,
    /// The cluster's format.
    #[arg(long, value_enum, default_value_t = Options::default().format)]
    pub format: FormatPlan,
    /// The kinds of faults to inject.
    #[arg(skip = Options::default().faults)]
    pub faults: BTreeSet<FaultKind>,
    /// True if disks report unflushed data as durable, which the checkers must detect.
    #[arg(long)]
    pub disks_lie: bool,
    /// True if the fences of reservations are confirmed but never sent, which the checkers must detect.
    #[arg(long)]
    pub skips_fences: bool,
    /// True if the hosts with odd IDs confirm their reads with a quorum, while the others use leases.
    #[arg(long)]
    pub quorum_reads: bool,
    /// True if disks hold fewer extents than the clients use, so that some writes of new data fail.
    #[arg(long)]
    pub small_disks: bool,
    /// True if clients also zero long ranges, covering whole extents and segments.
    #[arg(long)]
    pub discards: bool,
    /// True if clients use more extents than a disk has pages, so that stores must forget tombstones.
    #[arg(long)]
    pub wide: bool,
    /// True if the disks are full for much of the run. Clients also fill whole extents, and trim all but a few
    /// blocks of each. Requires `wide`.
    #[arg(long)]
    pub nearly_full: bool,
    /// True if all whole blocks that clients write have the same checksum. Crashes then keep all writes, because
    /// only a checksum can reveal a write that a power cut has lost.
    #[arg(long)]
    pub one_checksum: bool,
    /// True if the stores' space is recounted only after some inputs, which can miss a brief shortage.
    #[arg(long)]
    pub samples_space: bool,
    /// True if the owners never compare their copies, which costs more than the rest of a small run.
    #[arg(long)]
    pub skips_comparisons: bool,
    /// The size of each disk, for tests with large volumes. `None` chooses a small one.
    #[arg(skip)]
    pub disk_bytes: Option<u64>,
    /// The size of each disk's journal. `None` chooses the smallest.
    #[arg(skip)]
    pub journal_bytes: Option<u64>,
    /// True to print the trace during the run.
    #[arg(long)]
    pub verbose: bool,
}

impl Options {
    /// Returns true if any of these fault kinds is enabled.
    pub fn has_any(&self, kinds: &[FaultKind]) -> bool {
        kinds.iter().any(|kind| self.faults.contains(kind))
    }

    /// Returns the number of hosts with disks, which have the lowest IDs.
    pub(crate) fn data_hosts(&self) -> u16 {
        (self.hosts - u16::from(self.tie_breaker)).max(1)
    }

    /// Returns true if writes may fail with "no space".
    pub fn may_lack_space(&self) -> bool {
        self.small_disks || self.wide || self.faults.contains(&FaultKind::NoSpace)
    }

    /// Derives the cluster, the workload and the faults from the seed. Small random sets of faults find
    /// more than all faults together, which rarely let the cluster reach a deep state (Groce et al., "Swarm
    /// Testing", 2012).
    pub fn mixed(seed: u64) -> Self {
        if seed < FIRST_SMALL_SEED { Self::large(seed) } else { Self::small(seed) }
    }

    /// Returns the options for a short run with frequent faults and no floods. Nearly full disks, the full space check and
    /// the comparison of copies are expensive, so only some of these runs have them.
    fn small(seed: u64) -> Self {
        let mut rng = Rng(seed.rotate_left(16));
        let mut large = Self::large(seed);
        large.faults.remove(&FaultKind::Flood);
        // A disk with errors may leave the in-sync set, so no other copy may be destroyed.
        let has_errors = !large.has_any(&DESTRUCTIVE.concat()) && !large.one_checksum && seed % 7 < 3;
        if has_errors {
            large.faults.insert(FaultKind::Errors);
        }

        let nearly_full = large.nearly_full && rng.one_in(4);
        // Make wide runs rarer, because their requests seldom hit the same cell.
        let wide = nearly_full || large.wide && rng.one_in(2);
        // Many bugs need only a few requests, but a rare combination of faults.
        let is_tiny = !nearly_full && rng.one_in(3);

        Self {
            steps: if is_tiny { 20 + rng.below(40) } else { 60 + rng.below(160) },
            fault_seconds: 8,
            fault_interval_ms: 150 << rng.below(3),
            fault_duration_ms: 1500 << rng.below(3),
            think_ms: 100 << rng.below(3),
            burst_requests: 150,
            wide,
            nearly_full,
            samples_space: !rng.one_in(8),
            skips_comparisons: !rng.one_in(4),
            ..large
        }
    }

    /// Returns the options for a long run with all checks, which often has floods or full disks.
    fn large(seed: u64) -> Self {
        let mut options = Self::mixed_without_shards(seed);

        // Two generators keep the draws for further faults apart from those for shards and disks.
        let mut rng = Rng(!seed);
        let mut fault_rng = Rng(seed.rotate_left(32));

        let may_lose_data = options.has_any(&[FaultKind::Blackout, FaultKind::LastCopy]);
        let takes_flood = !options.may_lack_space() && !options.one_checksum && !may_lose_data;
        if takes_flood && fault_rng.one_in(2) {
            options.faults.insert(FaultKind::Flood);
        }
        let is_damaged = options.faults.contains(&FaultKind::BitFlip) && !options.one_checksum;
        if is_damaged && fault_rng.one_in(2) {
            options.faults.insert(FaultKind::DroppedWrite);
        }
        let loses_a_disk = options.has_any(&[FaultKind::Gone, FaultKind::Lost, FaultKind::Fail]);
        if !may_lose_data && !loses_a_disk && fault_rng.one_in(3) {
            options.faults.insert(FaultKind::Copies);
        }

        // Only seeds with these remainders get a shared volume. No seed in failed_seeds.txt with room for a further volume
        // has them, so those seeds keep their runs.
        let shares = takes_flood && [0, 2, 3].contains(&(seed % 5));
        if shares {
            options.faults.insert(FaultKind::Reservations);
        }

        // A fifth of the runs keep a single shard.
        if rng.one_in(5) {
            return options;
        }

        options.shards = MAX_SHARDS;
        // Further disks would relieve those that are meant to fill up.
        if !(options.nearly_full || options.small_disks) || rng.one_in(3) {
            options.disks = 2 + rng.below(2) as u16;
            if !rng.one_in(3) {
                options.faults.insert(FaultKind::Evacuate);
            }
        }

        options.faults.extend([FaultKind::ShardPause, FaultKind::Link].into_iter().filter(|_| rng.one_in(2)));
        options
    }

    /// Returns the part of [`Options::mixed`] with which the older seeds in failed_seeds.txt have failed.
    pub fn mixed_without_shards(seed: u64) -> Self {
        use FaultKind::{Crash, Fail, Rollbacks, Snapshots};
        let mut rng = Rng(seed);
        let harmless =
            FaultKind::value_variants().iter().copied().filter(|kind| !DESTRUCTIVE.concat().contains(kind));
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
            FaultKind::Reservations,
            FaultKind::Errors,
            FaultKind::Rooms,
        ];
        let harmless = harmless.filter(|kind| !undrawn.contains(kind));

        // Enable a quarter of the harmless faults, and one group of destructive ones. A draw beyond the groups means
        // crashes.
        let mut faults: BTreeSet<FaultKind> = harmless.filter(|_| rng.one_in(4)).collect();
        faults.extend(DESTRUCTIVE.get(rng.below(9) as usize).copied().unwrap_or(&[Crash]));
        // Decide this without a draw, so that the seeds in failed_seeds.txt keep their runs.
        if seed.is_multiple_of(4) {
            faults.insert(FaultKind::Evacuate);
        }

        // A good third of all seeds have these remainders. The oldest seeds in failed_seeds.txt do not, so they keep their
        // runs.
        let nearly_full = [0, 6, 7, 9, 13, 15].contains(&(seed % 17));
        let wide = rng.one_in(3) || nearly_full;
        if seed.is_multiple_of(8) {
            faults.insert(Snapshots);
        }
        if seed.is_multiple_of(32) {
            faults.insert(Rollbacks);
        }
        if nearly_full {
            // A restart makes a store execute its log again, when other data may have taken the space.
            faults.extend([Snapshots, Crash]);
            if seed.is_multiple_of(2) {
                faults.insert(Rollbacks);
            }
        }

        // A failed write may leave a batch with old data, which only a checksum reveals.
        let one_checksum =
            seed.is_multiple_of(16) && !faults.contains(&FaultKind::NoSpace) && !faults.contains(&Fail);
        Self {
            seed,
            one_checksum,
            // No other choice depends on this remainder.
            format: match seed % 11 {
                0 | 1 => FormatPlan::Previous,
                2 | 3 => FormatPlan::Raised,
                _ => FormatPlan::Newest,
            },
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
            fault_seconds: 120,
            fault_interval_ms: 1500,
            fault_duration_ms: 6000,
            think_ms: 200,
            burst_requests: 1200,
            hosts: 3,
            tie_breaker: false,
            disks: 1,
            shards: 1,
            format: FormatPlan::Newest,
            faults,
            disks_lie: false,
            skips_fences: false,
            quorum_reads: false,
            small_disks: false,
            discards: false,
            wide: false,
            nearly_full: false,
            one_checksum: false,
            samples_space: false,
            skips_comparisons: false,
            disk_bytes: None,
            journal_bytes: None,
            verbose: false,
        }
    }
}

/// Runs the simulator. The exit status is 1 if a run failed, and 2 for an invalid command line.
#[derive(Debug, Parser)]
pub struct CommandLine {
    #[command(flatten)]
    options: Options,
    /// The seeds to run, without the end of the range.
    #[arg(long, value_name = "A..B", value_parser = seed_range, conflicts_with = "seed")]
    seeds: Option<Range<u64>>,
    /// The kinds of faults to inject; none if no kind follows.
    #[arg(long, value_enum, value_delimiter = ',', num_args = 0..)]
    faults: Option<Vec<FaultKind>>,
    /// Derives the cluster, the workload and the faults from each seed. Seeds from 10^18 have small worlds.
    #[arg(long)]
    pub mixed: bool,
    /// Runs consecutive seeds for this long, on all cores. With --mixed, small worlds get half of the time.
    #[arg(long, conflicts_with_all = ["seeds", "verbose"])]
    pub seconds: Option<u64>,
}

impl CommandLine {
    pub fn seeds(&self) -> Range<u64> {
        let first = self.options.seed;
        self.seeds.clone().unwrap_or(first..first.saturating_add(1))
    }

    pub fn options(&self, seed: u64) -> Options {
        let given = self.options.clone();
        if self.mixed {
            return Options { verbose: given.verbose, ..Options::mixed(seed) };
        }
        let faults = self.faults.clone().map_or(given.faults, BTreeSet::from_iter);
        Options { seed, faults, wide: given.wide || given.nearly_full, ..given }
    }
}

fn seed_range(text: &str) -> Result<Range<u64>, &'static str> {
    let range =
        text.split_once("..").and_then(|(first, end)| Some(first.parse::<u64>().ok()?..end.parse().ok()?));
    range.filter(|range| !range.is_empty()).ok_or("use a range like 0..100")
}

fn host_count(text: &str) -> Result<u16, &'static str> {
    text.parse().ok().filter(|count| [1, 3, 5].contains(count)).ok_or("use 1, 3 or 5")
}

#[cfg(test)]
mod tests {
    use super::*;

    fn read(line: &str) -> Result<CommandLine, clap::Error> {
        CommandLine::try_parse_from(["sim"].into_iter().chain(line.split_whitespace()))
    }

    #[test]
    fn options_select_the_seeds_and_faults() {
        let line =
            read("--seeds 5..9 --hosts 5 --disks 2 --faults crash,bitflip --steps 7").expect("it is valid");
        let options = line.options(5);
        assert_eq!((line.seeds(), options.hosts, options.disks, options.steps), (5..9, 5, 2, 7));
        assert_eq!(options.faults, BTreeSet::from([FaultKind::Crash, FaultKind::BitFlip]));
        assert_eq!(read("--seed 3").expect("it is valid").seeds(), 3..4);
        assert_eq!(read("").expect("it is valid").options(1), Options::default());
        assert!(read("--faults").expect("it is valid").options(1).faults.is_empty());
    }

    #[test]
    fn a_third_of_the_mixed_seeds_have_snapshots_on_nearly_full_disks() {
        let is_full = |options: &Options| options.nearly_full && options.has_any(&[FaultKind::Snapshots]);
        assert!((0..300).map(Options::mixed).filter(is_full).count() >= 100);
    }

    #[test]
    fn all_large_seeds_and_some_small_ones_have_every_check() {
        let is_complete = |options: &Options| !options.samples_space && !options.skips_comparisons;
        let count = |first: u64| (first..first + 1000).map(Options::mixed).filter(is_complete).count();
        assert_eq!(count(0), 1000);
        assert!(count(FIRST_SMALL_SEED) > 0);
    }

    #[test]
    fn small_seeds_have_nearly_full_disks_and_every_fault_but_floods() {
        let all: Vec<Options> = (FIRST_SMALL_SEED..FIRST_SMALL_SEED + 1000).map(Options::mixed).collect();
        assert!(all.iter().any(|options| options.nearly_full));

        let in_large = (0..1000).flat_map(|seed| Options::mixed(seed).faults);
        let mut expected: BTreeSet<FaultKind> = in_large.filter(|kind| *kind != FaultKind::Flood).collect();
        expected.insert(FaultKind::Errors);
        assert_eq!(all.into_iter().flat_map(|options| options.faults).collect::<BTreeSet<_>>(), expected);
    }

    #[test]
    fn invalid_options_are_refused() {
        for bad in
            ["--what", "--seed", "--hosts 2", "--disks 0", "--seeds 4..4", "--faults storm", "--steps x"]
        {
            assert!(read(bad).is_err(), "{bad}");
        }
    }
}
