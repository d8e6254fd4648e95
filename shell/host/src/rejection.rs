//! Converts rejected commands into API errors. The message comes from the control plane; this module adds a kind
//! and a hint.

use holdfast_alarm::Code;
use holdfast_api::error::list_hint;
use holdfast_api::{ApiError, ErrorKind};
use holdfast_cluster::{
    CommandError, CommandResult, DEFAULT_POOL, ObjectType, RuleFault, SingleResult, TaskId, VmResource,
};
use holdfast_consensus::ProposeError;
use holdfast_types::text::name_some;
use holdfast_types::{HostId, VmId, VolumeId};

/// Number of VMs that a refusal names.
const MAX_NAMED_VMS: usize = 20;

/// Returns the API error for a command that the control plane has rejected.
pub fn rejected(error: CommandError) -> ApiError {
    let (kind, next) = kind_and_hint(&error);
    let said = ApiError::new(kind, error.to_string()).hint(next).code(&code(&error));
    match field(&error) {
        Some(field) => said.field(field),
        None => said,
    }
}

/// Returns the name of the error's variant, such as `name-taken`.
fn code(error: &CommandError) -> String {
    let mut code = String::new();
    for letter in format!("{error:?}").chars().take_while(char::is_ascii_alphanumeric) {
        if letter.is_ascii_uppercase() && !code.is_empty() {
            code.push('-');
        }
        code.push(letter.to_ascii_lowercase());
    }
    code
}

/// Returns the request field that caused the error, if any.
fn field(error: &CommandError) -> Option<&'static str> {
    use CommandError as E;
    Some(match error {
        // Requests have these names in various fields, but never in `name`.
        E::BadName { what, .. } if what == "tag" || what == "failure domain" => return None,
        E::BadName { .. } | E::NameTaken { .. } => "name",
        E::BadSize { .. } | E::PoolTooSmall { .. } | E::DomainTooSmall { .. } | E::CannotShrink { .. } => {
            "size"
        }
        E::BadCopies { .. } | E::OriginHasFewerCopies { .. } | E::TooManyCopiesForTwoRooms { .. } => "copies",
        // The request is not at fault if the disks exist, and their hosts are down.
        E::NotEnoughDisks { have, copies, .. } | E::NotEnoughDomains { have, copies, .. }
            if *have < usize::from(*copies) =>
        {
            "copies"
        }
        E::WouldLower { .. } => "lower",
        E::WouldLose { .. } => "accept_loss",
        E::VmRuns { .. } | E::NetworkHasGuests { .. } => "force",
        E::NothingToResolve { .. } => "keep",
        E::BadChapSecret { .. } => "secret",
        E::BadDevice(_) | E::UplinkTaken { .. } => "uplink",
        E::BadRule { fault: RuleFault::NeedsHosts | RuleFault::TakesNoHosts, .. } => "hosts",
        E::BadRule { fault: RuleFault::VmCount { .. }, .. } => "vms",
        E::BadRule { fault: RuleFault::NoSuchDomain { .. } | RuleFault::TakesNoDomains, .. } => "domains",
        E::BadRule { fault: RuleFault::NotByDomain, .. } => "by_domain",
        E::BadVlan(_) => "vlan",
        E::ReservedBridge { .. } => "bridge",
        E::RateOnUserNetwork => "rate",
        E::MacTaken { .. } => "mac",
        E::UnevenSockets { .. } => "cores_per_socket",
        E::BadVm { what: VmResource::Processors, .. } => "cpus",
        E::BadVm { what: VmResource::Memory, .. } => "memory",
        E::BadVm { what: VmResource::Wait, .. } => "wait_seconds",
        E::BadVm { what: VmResource::ReadyDelay, .. } => "ready_delay_seconds",
        E::BadVm { what: VmResource::Predecessors, .. }
        | E::StartsAfterItself { .. }
        | E::StartCycle { .. } => "after",
        _ => return None,
    })
}

/// Returns the API's error kind for a command that the map has refused, and a hint that tells the operator what to do
/// next.
fn kind_and_hint(error: &CommandError) -> (ErrorKind, String) {
    use CommandError as E;
    use ErrorKind::{Conflict, Invalid, NotFound, Refused, TokenExpired, TokenUsed, Unauthorized};
    let another_token = "create a new token with `holdfast join-token create` on a host of the cluster";
    let (kind, next) = match error {
        E::BadName { .. } | E::BadSize { .. } | E::BadCopies { .. } | E::BadChapSecret { .. } => {
            (Invalid, "choose another value")
        }
        E::TooLong { .. } => (Invalid, "use a shorter value"),
        E::NameTaken { what: ObjectType::Host, .. } => {
            (Conflict, "choose another `name`; hosts cloned from one image often share a hostname")
        }
        E::NameTaken { .. } => (Conflict, "choose another name"),
        E::UuidTaken { .. } => (Conflict, "delete that virtual machine first"),
        E::DiskTaken { .. } => (Conflict, "use another disk"),
        E::NoSuchName { what, .. } => return (NotFound, list_hint(*what)),
        E::NoSuchHost(_) => return (NotFound, list_hint(ObjectType::Host)),
        E::NoSuchDisk(_) => return (NotFound, list_hint(ObjectType::Disk)),
        E::NoSuchVolume(_) => return (NotFound, list_hint(ObjectType::Volume)),
        E::NotEnoughDisks { pool, have, need, .. } if have < need && pool != DEFAULT_POOL => {
            return (
                Refused,
                format!("ask for fewer copies, or run `holdfast disk add --pool {pool}` on another host"),
            );
        }
        E::NotEnoughDisks { have, need, .. } if have < need => {
            (Refused, "ask for fewer copies, or add a disk on another host (`holdfast disk add` there)")
        }
        E::NotEnoughDomains { have, copies, .. } if *have < usize::from(*copies) => (
            Refused,
            "free space or add a disk in each failure domain that is full, and give every host a domain with \
             `holdfast host set HOST --failure-domain NAME`",
        ),
        E::DomainTooSmall { .. } => {
            (Refused, "choose a smaller size, or add disks in the smallest failure domain")
        }
        E::TooManyCopiesForTwoRooms { .. } => (Refused, "ask for 2 copies, which puts one in each room"),
        E::NotEnoughDisks { up: 0, .. } | E::NotEnoughDomains { up: 0, .. } => {
            (Refused, "start the hosts that are down; `holdfast host ls` lists them")
        }
        E::NotEnoughDisks { up, .. } | E::NotEnoughDomains { up, .. } => {
            return (
                Refused,
                format!(
                    "start the hosts that are down, which `holdfast host ls` lists; or create a new volume or VM with \
                     `copies` {up}, and raise its copies later with `holdfast volume set` or `holdfast vm set`"
                ),
            );
        }
        E::UserChanged => (Conflict, "try again"),
        E::CodeUsed => (Invalid, "wait for the app's next code"),
        E::TrustResetRuns => (Refused, "try again when `holdfast trust show` shows that it has finished"),
        E::TrustNeedsMajority => (Refused, "start the hosts that are down; `holdfast host ls` lists them"),
        E::RejoinNeedsMajority { .. } => {
            (Refused, "start the hosts that are down; a host that is not locked out needs no rejoin")
        }
        E::CannotRejoin { .. } => (Refused, "reinstall the host, and add it with `holdfast join`"),
        E::DefaultPool => (Refused, "leave it empty if you do not need it"),
        E::PoolHasVolume { .. } => (
            Conflict,
            "delete the pool's volumes, VMs and images first, also from the bin (`holdfast bin ls`)",
        ),
        E::PoolHasDisk { .. } => {
            (Conflict, "remove its disks first, with `holdfast disk evacuate` and `holdfast disk rm`")
        }
        E::PoolTooSmall { .. } => (Refused, "choose a smaller size, or add disks with `holdfast disk add`"),
        E::JournalFull { disk, .. } => {
            return (
                Refused,
                format!("{}; `holdfast disk show {disk}` has the figures", Code::JournalFull.entry().advice),
            );
        }
        E::MemoryFull { .. } => (Refused, Code::HostManyCopies.entry().advice),
        E::NoSpace(shortage) if shortage.needed + shortage.reserve <= shortage.free => (
            Refused,
            "try again when the other jobs have ended; see `holdfast task ls` and `holdfast status`",
        ),
        E::NoSpace(_) => (
            Refused,
            "delete snapshots, entries of the bin or volumes, or add a disk with `holdfast disk add`",
        ),
        E::CannotShrink { .. } => (Refused, "create a smaller volume and copy the data to it"),
        E::LimitReached { .. } => {
            (Refused, "remove those that you no longer need; unused join tokens expire within a day")
        }
        E::HostAnswers { host } => {
            return (Refused, format!("stop it first: `holdfast host stop {host}`"));
        }
        E::TieBreaker { .. } => (Refused, "use another host for disks, virtual machines and backups"),
        E::ClusterIsShutDown => (Refused, "wait, or run `holdfast cluster resume`"),
        E::UpdateIsOpen => (Refused, "`holdfast cluster update --status` shows it, and says how to go on"),
        E::ShutdownGoesOn => (Refused, "wait until the daemons have stopped, and start them again"),
        E::HostIsOn { .. } => {
            (Refused, "power the host off, and wait until `holdfast host ls` shows it as down")
        }
        E::MayHoldNewerCopy { disk, .. } => {
            return (
                Refused,
                format!(
                    "start that host and try again, or give the disk up with `holdfast disk lost {disk}`"
                ),
            );
        }
        E::GuestMayRun { host, .. } => {
            return (Refused, format!("power the host off, then run `holdfast host confirm-off {host}`"));
        }
        E::BadTakeoverTime { .. } => {
            (Invalid, "choose a time that is longer than your network takes to recover")
        }
        E::HostExpelled(_) => (Refused, "reinstall it, and join it as a new member"),
        E::HostInUse { .. } => (
            Refused,
            "its copies are rebuilt once it has been down for a while, if hosts without a copy have space; \
             a volume that has no other copy must be deleted first, also from the bin; see `holdfast status`",
        ),
        E::DiskInUse { .. } => (
            Refused,
            "its copies are rebuilt automatically if a suitable disk has space; see `holdfast status`",
        ),
        E::DiskServes { .. } => (
            Refused,
            "a working disk cannot be removed or declared lost; move its copies away first with `holdfast \
             disk evacuate`; unlock a locked disk for that; for a slow or silent disk, you can also run `holdfast \
             disk lost`",
        ),
        E::WouldLose { .. } => (
            Refused,
            "a failed disk returns by itself once it works; if possible, bring back an absent host, or move its disks \
             and data directory to another host; otherwise use `accept_loss`",
        ),
        E::NoDiskForLostSegments { .. } => {
            (Refused, "add a disk with `holdfast disk add`, then salvage again")
        }
        E::OriginHasFewerCopies { .. } => (
            Refused,
            "create the clone, then raise its copies with `holdfast volume set`; that raises the origin's too",
        ),
        E::NothingToSalvage { .. } => (
            Refused,
            "a volume waits for an absent host or a failed disk until you declare that lost; `holdfast status` has the steps",
        ),
        E::TooFewInSync { name, .. } => {
            return (Refused, format!("`holdfast volume show {name}` lists its copies"));
        }
        E::WouldLower { .. } => (Refused, "confirm that you want fewer copies"),
        // Only a deleted volume has this character in its name.
        E::CloneHasMoreCopies { clone, .. } if clone.contains('~') => (
            Refused,
            "that clone is in the bin, or only its own clones hold it; restore it with `holdfast bin restore` and lower \
             its copies first, or delete it with `holdfast bin rm`; if `holdfast bin held` lists it, flatten its clones",
        ),
        E::CloneHasMoreCopies { .. } => {
            (Refused, "lower the copies of the clone first, or flatten it and delete its older snapshots")
        }
        E::CopiesAreFreed { .. } => (Refused, "try again in a moment"),
        E::CopiesDiffer { name } => {
            return (Refused, format!("choose one first with `holdfast volume resolve {name} --keep HOST`"));
        }
        E::NothingToResolve { name, .. } | E::CopiesAreEqual { name } => {
            return (Refused, format!("`holdfast volume check {name}` compares them"));
        }
        E::NoSuchToken => (Unauthorized, another_token),
        E::TokenUsed { .. } => {
            let theft = "if a stranger may have used this one, see \"After a break-in\" in the manual";
            return (TokenUsed, format!("{another_token}; {theft}"));
        }
        E::TokenExpired => (TokenExpired, another_token),
        E::NotBootstrapped => {
            (Refused, "the first host is still initialising the cluster: retry in a moment")
        }
        E::StartsAfterItself { .. } => (Invalid, "name another virtual machine"),
        E::StartCycle { .. } => (
            Invalid,
            "the start order must have no cycle; `holdfast vm show VM` lists the predecessors of each",
        ),
        E::BadVm { .. } => (Invalid, "choose another number"),
        E::NoSuchVm(_) => return (NotFound, list_hint(ObjectType::Vm)),
        E::NoSuchTask(_) => return (NotFound, list_hint(ObjectType::Task)),
        E::Unbootable { .. } => {
            (Invalid, "use the bus sata or virtio for that disk, or boot from another disk first")
        }
        E::NotHotPluggable { .. } => {
            (Conflict, "stop the virtual machine first, or choose another bus or model")
        }
        E::UnevenSockets { .. } => {
            (Invalid, "set `cores_per_socket` to a divisor of the number of CPUs, or to 0 for one socket")
        }
        E::ReadOnlySata { .. } => (Invalid, "use the bus virtio for this disk"),
        E::VmRuns { name } => {
            return (Conflict, format!("stop it first, with `holdfast vm stop {name}`, or use `force`"));
        }
        E::VmMigrates { .. } => (Conflict, "`holdfast task ls` shows the progress"),
        E::VolumeReserved { name } => {
            let list = format!("stop the clients that `holdfast volume show {name}` lists");
            return (Conflict, format!("{list}, then run `holdfast volume unreserve {name}`"));
        }
        E::VolumeUsed { .. } => (
            Conflict,
            "detach a VM's disk first with `holdfast vm disk rm VM VOLUME`; an image keeps its volume until \
             `holdfast image rm`",
        ),
        E::BadDevice(_) => (Invalid, "`ip -brief link` lists a host's devices"),
        E::ReservedBridge { .. } => (Invalid, "name the device below it with `uplink`"),
        E::RateOnUserNetwork => (Invalid, "choose another network, or remove the limit"),
        E::BadRule {
            fault:
                RuleFault::VmCount { .. }
                | RuleFault::NeedsHosts
                | RuleFault::TakesNoHosts
                | RuleFault::TakesNoDomains
                | RuleFault::NotByDomain,
            ..
        } => (Invalid, "correct the list; `holdfast rule rm` removes a rule that is no longer needed"),
        E::FormatNotAgreed => {
            (Conflict, "upgrade all hosts, and then run `holdfast cluster confirm-upgrade`")
        }
        E::BreaksRule { .. } => {
            (Conflict, "another VM or the rule has just changed; see `holdfast vm ls`, and try again")
        }
        E::MemoryTaken { .. } => (
            Conflict,
            "another VM has just taken it; try again, and omit `host` to choose a host automatically",
        ),
        E::BadRule { fault: RuleFault::NoSuchDomain { .. } | RuleFault::TooFewDomains { .. }, .. } => (
            Conflict,
            "change the rule, or name a host's domain with `holdfast host set HOST --failure-domain NAME`",
        ),
        E::BadRule { .. } => {
            (Conflict, "choose other VMs or hosts, or change another rule; `holdfast rule ls` lists them")
        }
        E::BadVlan(_) => (Invalid, "choose another number"),
        E::UplinkTaken { .. } => (Conflict, "use that network, or another device or VLAN"),
        E::NetworkHasGuests { .. } => (
            Conflict,
            "shut the network's virtual machines down first, or move them while they run with `force`",
        ),
        E::NetworkUsed { vm, .. } => {
            return (
                Conflict,
                format!(
                    "detach the interface first: `holdfast vm interface rm {vm} MAC`; `holdfast vm show {vm}` \
                 lists the MAC addresses"
                ),
            );
        }
        E::MacTaken { mac, vm, .. } => {
            return (
                Conflict,
                format!("choose another address, or free it with `holdfast vm interface rm {vm} {mac}`"),
            );
        }
        E::NoSuchDevice { vm, .. } => {
            return (NotFound, format!("`holdfast vm show {vm}` lists its devices"));
        }
        E::IsoAsHardDisk { .. } => (
            Invalid,
            "install from it with `holdfast vm install NAME --cdrom IMAGE`; if it really holds a disk, \
             say so with `holdfast image set IMAGE --kind disk`",
        ),
        E::TemplateIsFixed { .. } => (
            Conflict,
            "create a VM from it, change that VM, and make another template with `holdfast image add NAME --from-vm VM`",
        ),
        E::ImageUsed { vm, .. } => {
            return (Conflict, format!("eject it first: `holdfast vm set {vm} --no-cdrom`"));
        }
        E::ImportUnfinished { .. } => (
            Conflict,
            "shut the original down, and repeat its `holdfast vm import`, but not as a warm run; that command also takes settings",
        ),
        E::VmUnfinished { .. } | E::ImageUnfinished { .. } => {
            (Conflict, "`holdfast task ls` shows the progress")
        }
        E::RequestKnown => {
            (Conflict, "the first attempt is still running: retry in a moment to get its result")
        }
        E::BadRehearsal => (Invalid, "rehearse every 1h to 366d, and let a guest boot for 1s to 1h"),
        E::NothingToRehearse { .. } => (NotFound, "only this cluster's own backups can be rehearsed"),
        E::VmIsRehearsal { .. } => (Refused, "`holdfast backup restore NAME --as NEW` gives a VM that stays"),
        E::SnapshotPending { .. } => (Conflict, "try again in a moment"),
        E::SnapshotGone => (NotFound, "try again; `holdfast status` shows whether the volume can be written"),
        E::RollbackRuns { .. } | E::TaskRuns(_) | E::BackupIsRead(_) | E::RehearsalRuns(_) => {
            (Conflict, "`holdfast task ls` shows the progress")
        }
        E::RollbackUnfinished { name } => {
            return (
                Conflict,
                format!(
                    "{}; a rollback needs a snapshot that includes this volume, see `holdfast volume snapshot ls {name}`",
                    Code::RollbackUnfinished.entry().advice
                ),
            );
        }
        E::ChainTooLong { .. } => {
            (Refused, "run `holdfast volume flatten` on the volume, and clone its current state")
        }
        E::NotAClone { .. } => {
            (Conflict, "`holdfast bin held` shows what still holds the space of an origin")
        }
        E::SalvagedMeanwhile { .. } => (Conflict, "flatten the volume again"),
        E::BadSchedule(_) => (Invalid, "choose another interval, or say how many to keep"),
        E::BackupTargetDamaged { .. } => (Conflict, "`holdfast backup verify --all` lists the damage"),
        E::RepositoryTaken { .. } => {
            (Conflict, "use that target, or remove it first with `holdfast backup target rm`")
        }
        E::BackupTargetUsed { .. } => (Conflict, "wait for the task, or use `holdfast backup policy rm`"),
        E::MapChanged => (ErrorKind::Changed, "check its current state before you retry"),
        // Give only a generic hint. These errors normally go to daemons that acted on stale information, not
        // to operators.
        E::AlreadyBootstrapped { .. }
        | E::StaleHost { .. }
        | E::StaleDisk { .. }
        | E::NoSuchTombstone(_)
        | E::StaleVm { .. }
        | E::NoSuchSession { .. }
        | E::NestedBatch => (Refused, "retry; if it fails again, see `holdfast events`"),
    };
    (kind, next.to_owned())
}

/// Names all `vms` in the refusal to delete an object that they use. The map names only the first.
pub fn naming_users(mut error: ApiError, vms: &[String]) -> ApiError {
    if let ("network-used" | "image-used", [first, _, ..]) = (&*error.code, vms) {
        let all = format!("virtual machines {}", name_some(vms, MAX_NAMED_VMS));
        error.message = error.message.replace(&format!("virtual machine {first}"), &all);
        error.hint = error.hint.map(|hint| format!("{hint}; do the same for the other VMs"));
    }
    error
}

pub fn unexpected_result() -> ApiError {
    ApiError::new(ErrorKind::Internal, "unexpected response from the control plane")
}

/// Accessors for the result that a command is known to have. Any other result is an [`unexpected_result`].
pub trait TypedResult {
    fn into_host(self) -> Result<HostId, ApiError>;
    fn into_task(self) -> Result<TaskId, ApiError>;
    fn into_vm(self) -> Result<VmId, ApiError>;
    fn into_volume(self) -> Result<VolumeId, ApiError>;
    fn into_batch(self) -> Result<Vec<Result<SingleResult, CommandError>>, ApiError>;
    /// Returns the result of the first command of a batch. Fails if that command was rejected.
    fn into_first_of_batch(self) -> Result<SingleResult, ApiError>;
}

impl TypedResult for CommandResult {
    fn into_host(self) -> Result<HostId, ApiError> {
        let Self::Host(host) = self else { return Err(unexpected_result()) };
        Ok(host)
    }

    fn into_task(self) -> Result<TaskId, ApiError> {
        let Self::Task(task) = self else { return Err(unexpected_result()) };
        Ok(task)
    }

    fn into_vm(self) -> Result<VmId, ApiError> {
        let Self::Vm(vm) = self else { return Err(unexpected_result()) };
        Ok(vm)
    }

    fn into_volume(self) -> Result<VolumeId, ApiError> {
        let Self::Volume(volume) = self else { return Err(unexpected_result()) };
        Ok(volume)
    }

    fn into_batch(self) -> Result<Vec<Result<SingleResult, CommandError>>, ApiError> {
        let Self::Batch(results) = self else { return Err(unexpected_result()) };
        Ok(results)
    }

    fn into_first_of_batch(self) -> Result<SingleResult, ApiError> {
        self.into_batch()?.into_iter().next().ok_or_else(unexpected_result)?.map_err(rejected)
    }
}

pub fn api_error(error: ProposeError) -> ApiError {
    let (kind, next) = match &error {
        ProposeError::Rejected(refused) => return rejected(refused.clone()),
        ProposeError::Unavailable => {
            (ErrorKind::Unavailable, "`holdfast status` shows which hosts are unreachable")
        }
        ProposeError::Unknown => {
            (ErrorKind::Unknown, "check whether the change was applied before you retry")
        }
        ProposeError::TooLong { .. } => (ErrorKind::Invalid, "reduce the size of the request"),
    };
    ApiError::new(kind, error.to_string()).hint(next)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn hosts_that_are_down_are_no_fault_of_the_request_and_leave_a_way_out() {
        let disks = |have, up| CommandError::NotEnoughDisks {
            pool: DEFAULT_POOL.into(),
            copies: 2,
            need: 2,
            have,
            up,
            need_up: 2,
        };
        let domains = |have, up| CommandError::NotEnoughDomains {
            pool: DEFAULT_POOL.into(),
            copies: 3,
            limit: 1,
            have,
            up,
        };
        for (error, field, advice) in [
            (disks(2, 1), None, "with `copies` 1, and raise"),
            (domains(3, 1), None, "with `copies` 1, and raise"),
            (disks(2, 0), None, "`holdfast host ls` lists them"),
            (disks(1, 1), Some("copies"), "ask for fewer copies"),
            (domains(2, 2), Some("copies"), "add a disk"),
        ] {
            let said = rejected(error);
            assert_eq!(said.field.as_deref(), field, "{said}");
            assert!(said.to_string().contains(advice), "{said}");
        }
    }

    #[test]
    fn a_refused_deletion_names_all_vms_that_use_the_object() {
        let network = || CommandError::NetworkUsed { name: "lan".into(), vm: "a".into() };
        let image = CommandError::ImageUsed { name: "cd".into(), vm: "a".into() };
        let vms = ["a", "b", "c"].map(String::from);
        for (error, users, expected) in [
            (network(), 1, "network lan is used by virtual machine a"),
            (network(), 3, "network lan is used by virtual machines a, b, c"),
            (image, 2, "image cd is a CD-ROM of virtual machines a, b"),
        ] {
            assert_eq!(naming_users(rejected(error), &vms[..users]).message, expected);
        }
    }
}
