//! Decides when and where a backup is rehearsed, when the rehearsal gives way, and what it has proved
//! (docs/design/backups.md#rehearsals). All intervals count the cluster's uptime, so a wrong clock changes nothing.

use crate::HostIndex;
use crate::host_index::HostLoad;
use crate::vms::PlannedStart;
use alloc::{format, string::String, vec::Vec};
use holdfast_cluster::{
    BackupCommand, BackupWork, BootVerdict, ClusterMap, DesiredState, NewTask, RehearsalCommand,
    RehearsalPlan, Rehearsals, Rehearsing, SingleCommand, SpaceNeed, Subject, Task, TaskId, UnixSeconds, Vm,
    VmCommand, VmExitKind, needed_mib,
};
use holdfast_types::{Duration, HostId, Size, Time};

/// Number of bytes that a guest reads at least when it loads an operating system. Firmware that finds no system reads far
/// less.
pub const BOOT_BYTES: u64 = 4 << 20;
const DAY_SECONDS: u64 = 24 * 3600;
/// Pause before a postponed rehearsal is tried again.
const RETRY_SECONDS: u64 = 3600;
const SEARCH_INTERVAL: Duration = Duration::from_secs(5);
/// Pause after a rehearsal, in which the disks free its space.
const PAUSE: Duration = Duration::from_secs(30);

/// A VM whose last backup in a target waits for its rehearsal.
pub struct Due<'a> {
    pub vm: &'a Vm,
    pub target: &'a str,
    pub records: &'a Rehearsals,
    plan: RehearsalPlan,
    /// The cluster's uptime at which the rehearsal became due.
    since: u64,
}

impl Due<'_> {
    /// Returns true if the rehearsal has been due for a whole interval. All VMs become due at once, and may need that long
    /// to take their turns.
    pub fn is_overdue(&self, map: &ClusterMap) -> bool {
        self.waited_seconds(map) >= self.plan.every_seconds.max(DAY_SECONDS)
    }

    pub(crate) fn waited_seconds(&self, map: &ClusterMap) -> u64 {
        map.uptime.0.saturating_sub(self.since)
    }

    /// Returns the uptime from which the rehearsal may begin. A postponed rehearsal goes to the end of the queue.
    pub(crate) fn turn(&self) -> u64 {
        self.records.postponed.as_ref().map_or(0, |(at, _)| at.0 + RETRY_SECONDS).max(self.since)
    }
}

/// Returns the rehearsals that are due. A failed one is repeated daily.
pub fn due(map: &ClusterMap) -> impl Iterator<Item = Due<'_>> {
    map.backups.iter().filter_map(|((subject, target), state)| {
        let (Subject::Vm(id), records) = (subject, &*state.rehearsals) else { return None };
        let planned = records.planned_since.filter(|_| state.last.is_some())?;
        let plan = map.rehearsal_plan(*subject, target)?;
        let next = records.last.as_ref().map_or(0, |last| {
            last.ended.uptime.0 + plan.every_seconds.min(last.error().map_or(u64::MAX, |_| DAY_SECONDS))
        });
        let since = next.max(planned.0);
        (since <= map.uptime.0).then_some(Due { vm: map.vms.get(id)?, target, records, plan, since })
    })
}

impl HostIndex<'_> {
    /// Returns the host with the most free memory that can run a copy of the VM, or says why there is none.
    pub fn rehearsal_host(&self, original: &Vm) -> Result<HostId, String> {
        let mut copy = original.clone();
        copy.spec.make_mut().interfaces.clear();
        // A licence that ties the VM to some hosts also holds for its copy.
        let wishes = self.wishes(original);
        let fitting = self.usable().filter(|host| self.fits(&copy, host));
        let best = fitting.max_by_key(|host| (wishes.excludes(host.host).is_none(), host.free_mib()));
        let host = best.ok_or_else(|| self.why_no_host(&copy).describe(self.map))?.host;
        wishes
            .excludes(host)
            .map_or(Ok(host), |rule| Err(format!("no host of the strict rule {rule} can run a copy")))
    }

    fn fits(&self, copy: &Vm, host: &HostLoad) -> bool {
        host.free_mib() >= needed_mib(self.map.memory_at_start(copy))
            && self.obstacle_to_start(copy, host).is_none()
    }
}

/// Returns the command that starts a rehearsal. `asker` identifies the user who requested it, if any. If `wait_seconds` is
/// `None`, the wait comes from the VM's policies.
pub fn begin(
    hosts: &HostIndex,
    (vm, target): (&Vm, &str),
    wait_seconds: Option<u64>,
    asker: NewTask,
    now: UnixSeconds,
) -> Result<BackupCommand, String> {
    let map = hosts.map;
    let host = hosts.rehearsal_host(vm)?;
    let planned = map.rehearsal_plan(Subject::Vm(vm.id), target).map(|plan| plan.wait_seconds);
    let wait_seconds = wait_seconds.or(planned).unwrap_or(RehearsalPlan::DEFAULT_WAIT_SECONDS);
    let description = format!("rehearse the backup of virtual machine {} in target {target}", vm.name);
    let task = NewTask { description, host, run: map.hosts[&host].incarnation, ..asker }.into();
    Ok(BackupCommand::Rehearsal(RehearsalCommand::Begin {
        vm: vm.id,
        target: target.into(),
        wait_seconds,
        task,
        now,
    }))
}

/// The leader's timer for rehearsals.
#[derive(Clone, Debug, Default)]
pub(crate) struct Rehearser {
    next_search: Time,
}

impl Rehearser {
    /// Returns the command that postpones the running rehearsal, or begins the next one. `starts` are in the same batch.
    pub fn plan(
        &mut self,
        now: Time,
        clock: UnixSeconds,
        map: &ClusterMap,
        starts: &[PlannedStart],
    ) -> Option<SingleCommand> {
        // A running rehearsal is postponed only if there is an obstacle. Otherwise `?` returns no command.
        if let Some(task) = map.running_rehearsal() {
            self.next_search = now + PAUSE;
            let command = RehearsalCommand::Postpone {
                task: task.id,
                reason: obstacle(map, task, starts)?,
                now: clock,
            };
            return Some(SingleCommand::Backup(BackupCommand::Rehearsal(command)));
        }

        if now < self.next_search || !starts.is_empty() {
            return None;
        }
        self.next_search = now + SEARCH_INTERVAL;

        // Skip the targets that an operator is pruning. A rehearsal's turn is the uptime from which it may begin.
        let prunings = Vec::from_iter(map.backup_jobs().filter(|(_, job)| job.work == BackupWork::PruneNow));
        let may_begin =
            |it: &Due| it.turn() <= map.uptime.0 && prunings.iter().all(|(_, job)| job.target != it.target);
        let mut queue = Vec::from_iter(due(map).filter(may_begin));
        queue.sort_by_key(Due::turn);

        if queue.is_empty() {
            return None;
        }

        // Begin the first rehearsal in the queue that is not refused.
        let hosts = HostIndex::new(map);
        let first = queue
            .iter()
            .find_map(|it| begin(&hosts, (it.vm, it.target), None, NewTask::default(), clock).ok());
        first.map(SingleCommand::Backup)
    }
}

/// Returns the reason why a rehearsal must end now.
fn obstacle(map: &ClusterMap, task: &Task, starts: &[PlannedStart]) -> Option<String> {
    if starts.iter().any(|start| start.failed_host.is_some()) {
        return Some("the virtual machines of a failed host are restarting".into());
    }
    if !map.vms.contains_key(&task.work.rehearsal()?.original) {
        return Some("the original was deleted".into());
    }
    let copy = map.rehearsal_copy(task.id)?;
    let mut hosts = HostIndex::new(map);
    let name = map.host_name(task.host);
    for start in starts {
        if let SingleCommand::Vm(VmCommand::Start { vm, .. }) = &start.command {
            hosts.start(&map.vms[vm], start.host);
        }
    }
    match hosts.usable().find(|host| host.host == task.host) {
        None => Some(format!("{name} is down, stopping or in maintenance")),
        Some(host) if !hosts.fits(copy, host) => Some(format!("{name} has no room for the copy")),
        Some(_) => map.rehearsal_shortage(task.id, &SpaceNeed::default()),
    }
}

/// The observations of a copy's guest so far.
#[derive(Clone, Copy, Debug, Default)]
pub struct BootFacts {
    /// Time for which the guest ran and its QEMU answered.
    pub run_seconds: u64,
    /// The largest number of bytes that the guest has read from any one disk.
    pub read_bytes: u64,
    pub agent_answers: bool,
    pub original_agent_answers: bool,
}

/// Returns the verdict on a booting copy, or `None` while the copy still has time to boot. An error says why no verdict is
/// possible.
///
/// The copy is the temporary VM of a test restore. Only an answer of its guest agent proves that it has booted.
pub fn judge(
    order: &Rehearsing,
    copy: Option<&Vm>,
    facts: BootFacts,
) -> Result<Option<BootVerdict>, &'static str> {
    use VmExitKind::{Crashed, Panicked, Refused, ShutDown};
    let BootFacts { run_seconds, read_bytes, agent_answers, original_agent_answers } = facts;
    let copy = copy.ok_or("somebody deleted the copy")?;
    let failed = |error| Ok(Some(BootVerdict::Failed(error)));

    if agent_answers {
        return Ok(Some(BootVerdict::Booted));
    }
    if let Some(exit) = &copy.ended
        && matches!(exit.ending, Crashed | Panicked | Refused | ShutDown)
    {
        return failed(format!("the guest ended after {run_seconds} s: {}", exit.reason));
    }
    if copy.ended.is_some() || copy.wanted != DesiredState::Running {
        return Err("the copy was stopped");
    }

    if run_seconds < order.wait_seconds {
        return Ok(None);
    }

    // The time is over. Without a sign of failure, the boot is merely unconfirmed.
    let mut faults = Vec::new();
    if read_bytes < BOOT_BYTES {
        faults.push(format!("the guest read only {} and loaded no system", Size(read_bytes)));
    }
    if order.had_agent || original_agent_answers {
        faults.push("no guest agent answered, although the original has one".into());
    }

    if faults.is_empty() {
        return Ok(Some(BootVerdict::Unconfirmed));
    }
    failed(format!("within {run_seconds} s, {}", faults.join("; ")))
}

/// Returns the command that ends the running rehearsal, if another task lacks space.
pub fn give_way(
    map: &ClusterMap,
    task: TaskId,
    need: &SpaceNeed,
    now: UnixSeconds,
) -> Option<RehearsalCommand> {
    let rehearsal = map.running_rehearsal().filter(|it| it.id != task && map.check_space(need).is_err())?;
    Some(RehearsalCommand::Postpone {
        task: rehearsal.id,
        reason: format!("task {} needs its space", task.0),
        now,
    })
}
