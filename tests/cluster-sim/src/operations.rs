//! The operator's repertoire, in the words of the command line, and what each command asks of a guest.
//!
//! `history/blanks.rs` fills the blanks, such as `{vm}`. A new endpoint needs a row here, or a reason in `endpoints.rs`.

use crate::witness::Wish;

/// A group of operations. A history uses few groups, so that their operations meet often.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Theme {
    Power,
    Snapshots,
    Placement,
    Hosts,
    Objects,
    Storage,
    Backups,
}

/// A command, with those that belong to it.
#[derive(Clone, Copy)]
pub struct Operation {
    pub name: &'static str,
    /// The commands that prepare it. They run before any fault of their round.
    pub before: &'static [&'static str],
    pub command: &'static str,
    /// The command with which the operator may change his mind at any moment.
    pub regret: Option<&'static str>,
    /// The commands that end its lasting effects, after all faults of their round.
    pub after: &'static [&'static str],
}

const fn play(name: &'static str, command: &'static str) -> Operation {
    Operation { name, before: &[], command, regret: None, after: &[] }
}

impl Operation {
    const fn before(self, before: &'static [&'static str]) -> Self {
        Self { before, ..self }
    }

    const fn regret(self, command: &'static str) -> Self {
        Self { regret: Some(command), ..self }
    }

    const fn after(self, after: &'static [&'static str]) -> Self {
        Self { after, ..self }
    }
}

const CANCEL: &str = "task cancel {task}";
const START: &str = "vm start {vm}";
const RESIZE: &str = "vm set {vm} --memory {memory} --overcommit";
const SNAPSHOT: &str = "vm snapshot create {vm} {new}";
const BACKUP: &str = "backup create {vm}";
const IMAGE: &str = "image add {new} /run/blank.raw";
const IMAGE_BACKUP: &str = "backup create image:{new}";
const VOLUME: &str = "volume create {new} --size 8M";
const VOLUME_SNAPSHOT: &str = "volume snapshot create {new} {new}";
const SPARE_VM: &str = "vm run blank {new} --memory 512M --overcommit";
const STOPPED_VM: &str = "vm create blank {new} --memory 512M --overcommit";
const END_MAINTENANCE: &str = "host maintenance off {host} --return-vms";
pub(crate) const MIGRATE: Operation = play("migrate", "vm migrate {vm}").regret(CANCEL);
const RESTART: Operation = play("restart", "vm restart {vm}").regret(START);
const MAINTAIN: Operation =
    play("maintenance", "host maintenance on {host}").regret(END_MAINTENANCE).after(&[END_MAINTENANCE]);

#[rustfmt::skip]
pub const THEMES: [(Theme, &[Operation]); 7] = [
    (Theme::Power, &[
        RESTART,
        MIGRATE,
        play("start", START).before(&["vm stop {vm}"]),
        play("stop", "vm stop {vm}").regret(START),
        play("shutdown", "vm shutdown {vm}").regret(START),
        play("reset", "vm reset {vm}"),
        play("restart-all", "vm restart --tag all"),
        play("memory", "vm set {vm} --memory {memory}"),
        play("cluster-shutdown", "cluster shutdown --deadline 60s").regret("cluster resume"),
    ]),
    (Theme::Snapshots, &[
        MIGRATE,
        play("snapshot", SNAPSHOT),
        play("snapshot-rm", "vm snapshot rm {vm} {new}").before(&[SNAPSHOT]),
        play("rollback", "vm rollback {vm} base --restart").regret(START),
        play("rollback-stopped", "vm rollback {vm} base").before(&["vm stop {vm}"]).regret(START),
        play("freeze", "vm freeze {vm} --for 10s").regret("vm thaw {vm}"),
        play("clone", "vm clone {vm} {new}").regret(CANCEL),
        play("schedule", "vm snapshot-schedule set {vm} --every 1m --keep 1").after(&["vm snapshot-schedule rm {vm}"]),
    ]),
    (Theme::Placement, &[
        RESTART,
        MAINTAIN,
        play("migrate-to", "vm migrate {vm} --to {next-host}").regret(CANCEL),
        play("run", "vm run blank {new} --memory {memory} --overcommit"),
        play("resize-and-start", START).before(&["vm stop {vm}", RESIZE]),
        play("resize-and-restart", "vm restart {vm}").before(&[RESIZE]),
        play("pin", "vm set {vm} --no-ha").regret("vm set {vm} --ha"),
        play("order", "vm set {vm} --after {other} --wait 20s").after(&["vm set {vm} --no-after"]),
        play("apart", "rule add {new} --apart {vm},{other}").regret("rule set {new} --strict").after(&["rule rm {new}"]),
        play("migrate-group", "vm migrate {vm}").before(&["rule add {new} --together {vm},{other}"]).after(&["rule rm {new}"]),
        play("rate", "cluster set --migration-rate 100mbit"),
        play("rebalance", "vm rebalance").regret("vm rebalance --cancel"),
        play("automatic", "vm rebalance --automatic").after(&["vm rebalance --no-automatic"]),
    ]),
    (Theme::Hosts, &[
        MAINTAIN,
        play("update", "cluster update --host {host} --reboot always")
            .regret("cluster update --resume").after(&["cluster update --cancel", END_MAINTENANCE]),
        play("host-stop", "host stop {host}"),
        play("disarm", "ha disarm --for 1m").after(&["ha arm"]),
        play("takeover", "ha set --takeover 30s").regret("ha set --takeover 10s"),
        play("domain", "host set {host} --failure-domain {new}"),
        play("ignore domains", "domain spread off"),
        play("cpus", "cpu update").regret("host end-quarantine {host}"),
        play("trust-reset", "trust reset"),
        play("cluster-test", "cluster test blank").regret(CANCEL),
    ]),
    (Theme::Objects, &[
        play("create", "vm create blank {new} --memory 512M --full-copy --overcommit").regret(CANCEL),
        play("import", "vm import /run/old.xml --name {new} --new-identity --overcommit").regret(CANCEL),
        play("image", IMAGE).regret("image rm {new}"),
        play("template", "image add {new} --from-vm {new}").before(&[STOPPED_VM]).regret(CANCEL),
        play("image-rm", "image rm {new}").before(&[IMAGE]).regret("bin restore {new}"),
        play("cloud-init", "vm cloud-init set {new} --name-servers 192.0.2.53").before(&[STOPPED_VM]),
        play("rename", "vm rename {vm} {new}"),
        play("rm", "vm rm {new} --force").before(&[SPARE_VM]).regret("bin restore {new}"),
        play("purge", "bin rm {new}").before(&[SPARE_VM, "vm rm {new} --force"]),
        play("disk-add", "vm disk add {vm} --size 8M").regret("vm disk set {vm} {last-disk} --bus virtio-scsi"),
        play("disk-rm", "vm disk rm {vm} {last-disk} --delete").before(&["vm disk add {vm} --size 8M"]),
        play("interface-add", "vm interface add {vm} user").regret("vm interface rm {vm} {mac}"),
        play("interface-down", "vm interface set {vm} {mac} --down").before(&["vm interface add {vm} user"]),
    ]),
    (Theme::Storage, &[
        play("copies", "vm set {other} --copies 2 --priority 1").after(&["vm set {other} --copies 3"]),
        play("balance", "pool rebalance --pause").after(&["pool rebalance --resume"]),
        play("grow", "volume resize {first-disk} --size {size}"),
        play("check", "volume check {first-disk}").regret(CANCEL),
        play("flatten", "volume flatten {new}").before(&[SPARE_VM]).regret(CANCEL),
        play("evacuate", "disk evacuate {disk}").after(&["disk evacuate {disk} --cancel"]),
        play("volume", VOLUME).regret("volume rm {new}"),
        play("volume-copies", "volume set {new} --copies 2").before(&[VOLUME]),
        play("volume-snapshot", VOLUME_SNAPSHOT).before(&[VOLUME]).regret("volume snapshot rm {new} {new}"),
        play("volume-clone", "volume clone {first-disk} {new}"),
        play("volume-rollback", "volume rollback {new} {new}").before(&[VOLUME, VOLUME_SNAPSHOT]),
    ]),
    (Theme::Backups, &[
        play("backup", BACKUP).regret(CANCEL),
        play("restore", "backup restore {vm} --as {new} --new-identity").before(&[BACKUP]).regret(CANCEL),
        play("restore-in-place", "backup restore {vm} --in-place").before(&[BACKUP, "vm stop {vm}"]).regret(START),
        play("image-backup", IMAGE_BACKUP).before(&[IMAGE]).regret("image rm {new}"),
        play("image-restore", "backup restore {new}").before(&[IMAGE, IMAGE_BACKUP, "image rm {new} --now"]).regret(CANCEL),
        play("rehearse", "backup rehearse {vm} --wait 10s").before(&[BACKUP]).regret(CANCEL),
        play("verify", "backup verify {vm}").before(&[BACKUP]),
        play("verify-all", "backup verify --all").before(&[BACKUP]),
        play("describe", "backup describe"),
        play("prune", "backup prune").before(&[BACKUP]),
        play("policy", "backup policy add {new} --vms {vm} --every 1h --keep 2").regret("backup policy set {new} --keep 20")
            .after(&["backup policy rm {new}"]),
    ]),
];

/// Returns each operation once, with its first theme.
pub fn all() -> Vec<(Theme, Operation)> {
    let mut seen = std::collections::BTreeSet::new();
    let all =
        THEMES.iter().flat_map(|(theme, operations)| operations.iter().map(|operation| (*theme, *operation)));
    all.filter(|(_, operation)| seen.insert(operation.name)).collect()
}

/// The meaning of a command for the guests that it concerns.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Effect {
    None,
    Starts,
    Stops,
    Reboots,
    Rewinds,
    Deletes,
    StopsDaemons,
    StopsCluster,
}

impl Effect {
    pub fn of(line: &str) -> Self {
        match Vec::from_iter(line.split(' '))[..] {
            ["vm", "start", ..] => Self::Starts,
            ["vm", "stop" | "shutdown", ..] | ["bin", "restore", ..] => Self::Stops,
            ["vm", "restart" | "reset", ..] => Self::Reboots,
            ["vm", "rollback", ..] | ["backup", "restore", _, "--in-place"] => Self::Rewinds,
            ["vm", "rm", ..] => Self::Deletes,
            ["host", "stop", ..] | ["cluster", "update", ..] => Self::StopsDaemons,
            ["cluster", "shutdown", ..] => Self::StopsCluster,
            _ => Self::None,
        }
    }

    pub fn stops(self) -> bool {
        matches!(self, Self::Stops | Self::Deletes)
    }

    /// Returns true if a command may concern the VM that has had these names.
    pub fn concerns(line: &str, names: &[String]) -> bool {
        line.split(' ')
            .any(|word| word == "cluster" || word == "--tag" || names.iter().any(|name| name == word))
    }

    /// Changes a wish when the command begins, because even a command that fails may have its effect.
    pub fn apply(self, wish: &mut Wish, is_undisturbed: bool) {
        let is_reboot = matches!(self, Self::Reboots | Self::Rewinds);
        wish.may_boot |= is_reboot || self == Self::StopsCluster || self == Self::Starts && !wish.should_run;
        wish.has_reserved_room = is_reboot && is_undisturbed;
        wish.may_lose_writes |= self == Self::Rewinds;
        wish.should_exist &= self != Self::Deletes;
        wish.should_run &= self != Self::Stops;
    }
}
