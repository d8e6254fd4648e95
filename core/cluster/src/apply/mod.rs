//! `apply`, the pure function that changes the cluster map. This file dispatches to the folder of the
//! command's object.
//!
//! Commands are atomic: each handler does all its checks before it changes anything. Debug builds and the
//! property tests assert the invariants in `invariants.rs` after every command.

#[cfg(debug_assertions)]
pub(crate) mod invariants;

use crate::{
    ClusterMap, CommandError, CommandOf, CommandResult, MAX_BATCH, MAX_NAME_CHARS, MAX_TEXT_BYTES, NameFault,
    SingleCommand, SingleResult,
};
use crate::{access, backups, hosts, segments, snapshots};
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
    // These commands come by the thousand, and create no named object.
    let is_frequent = matches!(command, CommandOf::Segment(_) | CommandOf::Copy(_) | CommandOf::Session(_));
    let (result, changed) = route(map, command)?;
    if changed == Changed::Yes {
        map.version += 1;
        if !is_frequent {
            crate::identity::assign(map);
            crate::volumes::clients::close_taken(map);
        }
    }
    Ok(result)
}

pub(crate) fn route<B>(map: &mut ClusterMap, command: CommandOf<B>) -> Outcome {
    match command {
        CommandOf::Bootstrap { cluster, name, first } => hosts::bootstrap(map, cluster, name, first),
        CommandOf::Segment(command) => Ok(segments::apply(map, command)),
        CommandOf::Batch(_) | CommandOf::AtVersion { .. } => Err(CommandError::NestedBatch),
        CommandOf::RaiseFormat { to } => Ok(hosts::raise_format(map, to)),
        CommandOf::Alarm(change) => access::alarm(map, &change),
        CommandOf::Host(command) => command.apply(map),
        CommandOf::Disk(command) => command.apply(map),
        CommandOf::Placement(command) => command.apply(map),
        CommandOf::Pool(command) => command.apply(map),
        CommandOf::Volume(command) => command.apply(map),
        CommandOf::Copy(command) => command.apply(map),
        CommandOf::Session(command) => command.apply(map),
        CommandOf::Reservation(command) => command.apply(map),
        CommandOf::Vm(command) => command.apply(map),
        CommandOf::Image(command) => command.apply(map),
        CommandOf::Network(command) => command.apply(map),
        CommandOf::Task(command) => command.apply(map),
        CommandOf::Shutdown(command) => command.apply(map),
        CommandOf::Update(command) => command.apply(map),
        CommandOf::Bin(command) => command.apply(map),
        CommandOf::Access(command) => command.apply(map),
        CommandOf::CountUptime { to } => {
            let highest = to.max(map.uptime);
            let outcome = set(&mut map.uptime, highest);
            map.forget_old_boots();
            outcome
        }
        CommandOf::Snapshot(command) => snapshots::apply(map, command),
        CommandOf::Backup(command) => backups::apply(map, command),
    }
}

/// Sets a field of the map, and reports whether its value has changed.
pub(crate) fn set<T: PartialEq>(field: &mut T, value: T) -> Outcome {
    let changed = if *field == value { Changed::No } else { Changed::Yes };
    *field = value;
    Ok((SingleResult::Done, changed))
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
