//! `apply`, the pure function that changes the cluster map. This file dispatches to one module per command
//! family.
//!
//! Commands are atomic: each handler does all its checks before it changes anything. Debug builds and the
//! property tests assert the invariants in `invariants.rs` after every command.

#[cfg(debug_assertions)]
pub(crate) mod invariants;

use crate::access::apply::tokens;
use crate::disks::apply::wear;
use crate::segments::apply::damage;
use crate::segments::apply::lost;
use crate::segments::apply::members;
use crate::vms::apply::devices;
use crate::vms::apply::migration;
use crate::volumes::apply::space;
use crate::{
    ClusterMap, CommandError, CommandOf, CommandResult, FenceTarget, MAX_BATCH, MAX_NAME_CHARS,
    MAX_TEXT_BYTES, NameFault, SessionKey, SingleCommand, SingleResult,
};
use crate::{
    access, backups, disks, images, networks, nodes, pools, segments, sessions, snapshots, tasks, vms,
    volumes,
};
use alloc::{string::ToString, vec::Vec};
use holdfast_types::ClusterId;

/// A handler's result, and whether the handler changed the map.
pub(crate) type Outcome = Result<(SingleResult, Changed), CommandError>;

/// Whether a handler changed the map.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Changed {
    Yes,
    No,
}

/// Applies one command. A refused command leaves the map as it was.
pub fn apply<B: Into<Vec<SingleCommand>>>(
    map: &mut ClusterMap,
    command: CommandOf<B>,
) -> Result<CommandResult, CommandError> {
    let answer = match command {
        CommandOf::Batch(commands) => apply_batch(map, commands.into()),
        CommandOf::AtVersion { version, commands } => {
            access::check_version(map, version).and_then(|()| apply_batch(map, commands.into()))
        }
        single => apply_single(map, single).map(CommandResult::from),
    };
    #[cfg(debug_assertions)]
    invariants::check(map);
    answer
}

fn apply_batch(map: &mut ClusterMap, commands: Vec<SingleCommand>) -> Result<CommandResult, CommandError> {
    if commands.len() > MAX_BATCH {
        return Err(CommandError::LimitReached { what: "commands to a batch".into(), limit: MAX_BATCH });
    }
    Ok(CommandResult::Batch(commands.into_iter().map(|single| apply_single(map, single)).collect()))
}

fn apply_single<B>(map: &mut ClusterMap, command: CommandOf<B>) -> Result<SingleResult, CommandError> {
    let first = matches!(command, CommandOf::Bootstrap { .. });
    if !first && map.cluster == ClusterId::default() {
        return Err(CommandError::NotBootstrapped);
    }
    let (result, changed) = route(map, command)?;
    if changed == Changed::Yes {
        map.version += 1;
    }
    Ok(result)
}

fn route<B>(map: &mut ClusterMap, command: CommandOf<B>) -> Outcome {
    match command {
        CommandOf::Bootstrap { cluster, name, first } => nodes::bootstrap(map, cluster, name, first),
        CommandOf::AddNode(node) => nodes::add(map, node),
        CommandOf::NodeStarted { node, boot_nonce, address } => {
            nodes::started(map, node, boot_nonce, address)
        }
        CommandOf::GatewayRenewed { node, incarnation } => nodes::gateway_renewed(map, node, incarnation),
        CommandOf::NodeDown { node, incarnation } => nodes::down(map, node, incarnation),
        CommandOf::NodeUp { node, incarnation } => nodes::up(map, node, incarnation),
        CommandOf::NodeStopping { node, incarnation } => nodes::stopping(map, node, incarnation),
        CommandOf::RemoveNode { node } => nodes::remove(map, node),
        CommandOf::AddDisk { disk, node, size, path, pool, boot_nonce } => {
            disks::add(map, disks::NewDisk { disk, node, size, path, pool, boot_nonce })
        }
        CommandOf::DiskOpened { disk, expect_nonce, new_nonce } => {
            disks::opened(map, disk, expect_nonce, new_nonce)
        }
        CommandOf::DiskFailed { disk, incarnation } => disks::failed(map, disk, incarnation),
        CommandOf::DiskMissing { disk, incarnation } => disks::missing(map, disk, incarnation),
        CommandOf::NewDiskIncarnation { disk, expect, boot_nonce } => {
            disks::new_incarnation(map, disk, expect, boot_nonce)
        }
        CommandOf::DiskSilent { disk, incarnation, silent } => disks::silent(map, disk, incarnation, silent),
        CommandOf::DiskSlow { disk, incarnation, slow } => disks::slow(map, disk, incarnation, slow),
        CommandOf::DiskFree { disk, size, free } => disks::free(map, disk, size, free),
        CommandOf::RemoveDisk { disk } => disks::remove(map, disk),
        CommandOf::CreatePool { name } => pools::create_pool(map, name),
        CommandOf::CreateVolume { name, size, copies, pool, created } => {
            volumes::create(map, volumes::NewVolume { name, size, copies, pool, created, origin: None })
        }
        CommandOf::ResizeVolume { volume, size } => volumes::resize(map, volume, size),
        CommandOf::DeleteVolume { volume } => volumes::delete(map, volume),
        CommandOf::SegmentFreed { segment, disk } => volumes::segment_freed(map, segment, disk),
        CommandOf::Segment(command) => Ok(segments::apply(map, command)),
        CommandOf::CreateToken { hash, expires } => tokens::create(map, hash, expires),
        CommandOf::UseToken { hash, now, node } => tokens::spend(map, hash, now, node),
        CommandOf::RegisterSession { nexus, gateway, session, volume, seen } => {
            sessions::register(map, SessionKey { nexus, volume }, FenceTarget { gateway, session }, seen)
        }
        CommandOf::SessionFenced { nexus, gateway, session, volume } => {
            sessions::fenced(map, nexus, gateway, session, volume)
        }
        CommandOf::EndSession { nexus, gateway, session, volume } => {
            sessions::end(map, nexus, gateway, session, volume)
        }
        CommandOf::RotateAdminToken { hash } => tokens::rotate_admin(map, hash),
        CommandOf::SetChap { chap } => sessions::set_chap(map, chap),
        CommandOf::SetConsoleCertificate { certificate } => access::set_certificate(map, certificate),
        CommandOf::Batch(_) | CommandOf::AtVersion { .. } => Err(CommandError::NestedBatch),
        CommandOf::RenewSession { nexus, gateway, session, volume, was } => {
            sessions::renew(map, SessionKey { nexus, volume }, FenceTarget { gateway, session }, was)
        }
        CommandOf::ReplaceCopy { segment, expect, from, to } => {
            Ok(members::replace(map, segment, expect, from, to))
        }
        CommandOf::NodeLost { node, accept_loss } => lost::node(map, node, accept_loss),
        CommandOf::Salvage { volume } => lost::salvage(map, volume),
        CommandOf::DiskLost { disk, accept_loss } => lost::disk(map, disk, accept_loss),
        CommandOf::RaiseFormat { to } => Ok(nodes::raise_format(map, to)),
        CommandOf::SetHostCapabilities { node, facts } => vms::host_facts(map, node, facts),
        CommandOf::CreateVm(new) => vms::create(map, &new),
        CommandOf::DeleteVm { vm } => vms::delete(map, vm),
        CommandOf::SetVmDesiredState { vm, wanted, now } => vms::set_desired_state(map, vm, wanted, now),
        CommandOf::StartVm { vm, expect, node, now } => vms::start(map, vm, expect, node, now),
        CommandOf::VmEnded { vm, process, ended } => vms::ended(map, vm, process, &ended),
        CommandOf::CreateImage(new) => images::create_image(map, &new),
        CommandOf::DeleteImage { name } => images::delete_image(map, &name),
        CommandOf::EndTask { task, error, now } => tasks::end(map, task, error, now),
        CommandOf::MigrateVm { vm, expect, node, task, now } => {
            migration::begin(map, vm, expect, (node, &task), now)
        }
        CommandOf::SwitchVm { vm, process } => migration::switch(map, vm, process),
        CommandOf::VmLoaded { vm, process, now } => migration::loaded(map, vm, process, now),
        CommandOf::SetNodeService { node, incarnation, service } => {
            nodes::set_service(map, node, incarnation, service)
        }
        CommandOf::SetFailureDomain { node, name } => nodes::set_failure_domain(map, node, name),
        CommandOf::SetMaintenance { node, on, now } => nodes::maintain(map, node, on, now),
        CommandOf::DisarmHa { until } => Ok(vms::disarm(map, until)),
        CommandOf::CreateNetwork(new) => networks::create(map, new),
        CommandOf::DeleteNetwork { name } => networks::delete(map, &name),
        CommandOf::ChangeVm { vm, change } => devices::change(map, vm, &change),
        CommandOf::AddVmDisk { vm, disk } => devices::add_disk(map, vm, &disk),
        CommandOf::ChangeVmInterface { vm, change } => devices::change_interface(map, vm, &change),
        CommandOf::AddVmInterface { vm, interface } => devices::add_interface(map, vm, interface),
        CommandOf::RemoveVmDevice { vm, device } => devices::remove(map, vm, device),
        CommandOf::VmDeviceGone { vm, device, process } => devices::unplugged(map, vm, device, process),
        CommandOf::CreateApiToken(token) => access::create_token(map, token),
        CommandOf::DeleteApiToken { name } => access::delete_token(map, &name),
        CommandOf::ApiTokenUsed { name, at } => access::token_used(map, &name, at),
        CommandOf::BeginTask { task, now } => {
            tasks::begin(map, &task, now).map(|id| (SingleResult::Task(id), Changed::Yes))
        }
        CommandOf::TaskDone { task, result, now } => tasks::done(map, task, result, now),
        CommandOf::BeginRequest { key, request } => access::begin_request(map, key, request),
        CommandOf::EndRequest { key, answer } => access::end_request(map, key, &answer),
        CommandOf::ForgetRequest { key, attempt } => access::forget_request(map, key, attempt),
        CommandOf::Alarm(change) => access::alarm(map, &change),
        CommandOf::ReportCopy { segment, epoch, copy, report } => {
            damage::report_copy(map, segment, epoch, copy, report)
        }
        CommandOf::ReportUnreadable { segment, unreadable } => {
            damage::report_unreadable(map, segment, unreadable)
        }
        CommandOf::EvacuateDisk { disk, on } => disks::evacuate(map, disk, on),
        CommandOf::MoveCopy { segment, expect, from, to } => {
            Ok(members::start_move(map, segment, expect, from, to))
        }
        CommandOf::RemoveCopy { segment, expect, copy } => Ok(members::remove(map, segment, expect, copy)),
        CommandOf::BalanceCopy { segment, expect, from, to } => {
            Ok(members::start_balancing(map, segment, expect, from, to))
        }
        CommandOf::PauseBalancing { pool, paused } => pools::pause_balancing(map, pool, paused),
        CommandOf::ReportDamage { disk, segment, extent, now } => {
            wear::report_damage(map, disk, (segment, extent), now)
        }
        CommandOf::EvacuateFailingDisk { disk } => wear::evacuate(map, disk),
        CommandOf::Snapshot(command) => snapshots::apply(map, command),
        CommandOf::Backup(command) => backups::apply(map, command),
        CommandOf::VmStalled { vm, process, stall } => Ok(vms::stalled(map, vm, process, stall)),
        CommandOf::ReportSizes(sizes) => space::report_sizes(map, sizes),
        CommandOf::ClaimSpace { task, need } => space::claim(map, task, need),
        CommandOf::ReportGuard { node, summary } => nodes::report_guard(map, node, summary),
        CommandOf::ReportWitness { node, report } => nodes::report_witness(map, node, report),
    }
}

/// Checks that a name has 1 to 63 characters from a-z, 0-9 and '-'. Names appear in iSCSI names (RFC 3722)
/// and in URLs.
pub(crate) fn check_name(what: &str, name: &str) -> Result<(), CommandError> {
    let chars = name.chars().count();
    let bad = name.chars().find(|c| !matches!(c, 'a'..='z' | '0'..='9' | '-'));
    let fault = match (chars, bad) {
        (0, _) => NameFault::Empty,
        (n, _) if n > MAX_NAME_CHARS => NameFault::TooLong { chars: n },
        (_, Some(bad)) => NameFault::BadCharacter { bad },
        _ => return Ok(()),
    };
    // Truncate an overlong name for the error message.
    let shown = name.chars().take(MAX_NAME_CHARS + 1).collect();
    Err(CommandError::BadName { what: what.to_string(), name: shown, fault })
}

pub(crate) fn check_text(what: &str, text: &str, max: usize) -> Result<(), CommandError> {
    if text.len() > max {
        return Err(CommandError::TooLong { what: what.to_string(), bytes: text.len(), max });
    }
    Ok(())
}

pub(crate) fn check_path(what: &str, text: &str) -> Result<(), CommandError> {
    check_text(what, text, MAX_TEXT_BYTES)
}

pub(crate) fn check_limit(what: &str, have: usize, limit: usize) -> Result<(), CommandError> {
    if have >= limit {
        return Err(CommandError::LimitReached { what: what.to_string(), limit });
    }
    Ok(())
}

#[cfg(test)]
mod tests;
