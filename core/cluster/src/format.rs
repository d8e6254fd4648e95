//! Format versions, which define the commands and map fields that a build of Holdfast supports.
//!
//! Hosts are upgraded one at a time, so the control plane temporarily runs two builds. Whatever needs a new
//! format waits until every host supports it and an operator has confirmed it. The map then records the agreed
//! format, and an older build rejects the map with an explicit error (docs/decisions/0036 and 0143).

use core::fmt;
use serde::{Deserialize, Serialize};

/// A format version of the control plane's commands and map. Each version is a superset of the earlier ones.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct Format(pub u8);

impl Format {
    /// The format of version 0.1. Lower numbers are refused.
    pub const FIRST: Format = Format(54);
    /// The format of version 0.2.
    pub const V0_2: Format = Format(55);
    /// The latest format that this build supports. A new cluster begins in it.
    pub const KNOWN: Format = Format::V0_2;

    /// Returns true if this build can read the format.
    pub fn is_supported(self) -> bool {
        (Format::FIRST..=Format::KNOWN).contains(&self)
    }

    /// Returns the abilities that a cluster in this format gains with the format `later`.
    pub fn gains_with(self, later: Format) -> impl Iterator<Item = &'static str> {
        let is_gained = move |format: Format| self < format && format <= later;
        ABILITIES.iter().filter(move |(format, _)| is_gained(*format)).map(|(_, ability)| *ability)
    }
}

/// The abilities that wait for each format, as an operator reads them in a list.
const ABILITIES: &[(Format, &str)] = &[];

/// The rules for proposing a command.
///
/// Each enum of commands has one table, `handling`, that names all of its variants. It must have no default arm, so
/// that a new variant does not compile until its author has chosen.
#[derive(Clone, Copy)]
pub(crate) struct Handling {
    /// The first format that has the command's variant, and every field that the command sets.
    pub format: Format,
    pub is_idempotent: bool,
}

impl Handling {
    /// Returns the handling of a command whose repeat is harmless, so that it is retried after a lost response.
    pub fn idempotent(format: Format) -> Self {
        Self { format, is_idempotent: true }
    }

    /// Returns the handling of a command whose repeat would fail, or would take effect again.
    pub fn once(format: Format) -> Self {
        Self { format, is_idempotent: false }
    }
}

impl Default for Format {
    fn default() -> Self {
        Format::FIRST
    }
}

impl fmt::Display for Format {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.0.fmt(f)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::HostCommand;
    use crate::{Command, SingleCommand, UnixSeconds};
    use alloc::{vec, vec::Vec};
    use holdfast_alarm::{AlarmChange, AlarmRegistry, Code, Problem, Subject};
    use holdfast_types::HostId;

    #[test]
    fn an_alarm_with_an_unknown_code_is_applied_and_stored_under_its_name() {
        let problem = Problem::new(Code::HostDown, Subject::cluster(), "a".into());
        let change = AlarmChange::Evaluated {
            raised: vec![problem.clone(), problem],
            changed: vec![],
            ended: vec![],
            now: UnixSeconds(1),
        };
        // Renaming the code in the encoded bytes gives what a later build would write.
        let renamed = |mut bytes: Vec<u8>| {
            while let Some(at) = bytes.windows(9).position(|name| name == b"host-down") {
                bytes[at..at + 9].copy_from_slice(b"fans-dead");
            }
            bytes
        };
        let stored_after = |change: &[u8]| {
            let mut registry = AlarmRegistry::default();
            assert_eq!(registry.apply(postcard::from_bytes(change).expect("it is read")), Ok(true));
            postcard::to_allocvec(&registry).expect("it can be written")
        };
        let change = postcard::to_allocvec(&change).expect("it can be written");
        let (known, unknown) = (stored_after(&change), stored_after(&renamed(change)));
        assert_ne!(unknown, known);
        assert_eq!(unknown, renamed(known));
    }

    #[test]
    fn raising_the_format_locks_out_builds_that_lack_it() {
        let (to, other) =
            (Format(Format::KNOWN.0 + 1), SingleCommand::Host(HostCommand::Remove { host: HostId(1) }));
        assert_eq!(Command::Batch(vec![other.clone()]).format(), Format::FIRST);
        let raising = Command::Batch(vec![other, SingleCommand::RaiseFormat { to }]);
        assert_eq!(raising.format(), to);
        assert!(raising.is_allowed_in(Format::FIRST));
        assert!(!raising.is_allowed_in(Format(Format::FIRST.0 - 1)), "the other command is too new");
    }
}
