//! Chooses how the owners on this host confirm a read (replication.md H10).
//!
//! A lease is only as good as the clock of the owner that holds it, and the clock of a paused virtual machine stops.
//! The clocks of the other copies do not matter, so each host chooses for itself.

use holdfast_replication::ReadCheck;
use std::fmt;

/// The method that is in effect, with the facts from which it follows. It displays as a sentence.
#[derive(Clone, Copy, Debug)]
pub struct Reads {
    configured: Option<ReadCheck>,
    is_virtual_machine: bool,
}

impl Reads {
    /// Returns the method of this host, given the value in its `holdfast.toml`.
    pub fn here(configured: Option<ReadCheck>) -> Self {
        Self { configured, is_virtual_machine: holdfast_qemu::is_virtual_machine() }
    }

    pub fn check(self) -> ReadCheck {
        self.configured.unwrap_or(if self.is_virtual_machine { ReadCheck::Quorum } else { ReadCheck::Lease })
    }
}

impl fmt::Display for Reads {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let reason = match (self.configured, self.is_virtual_machine) {
            (None, true) => {
                "by default, because it is a virtual machine: its processor has the flag `hypervisor`"
            }
            (None, false) => "by default, because its processor lacks the flag `hypervisor`",
            (Some(ReadCheck::Lease), true) => {
                "as configured, although it is a virtual machine: after a pause it can return stale data"
            }
            (Some(_), _) => "as configured",
        };
        write!(f, "This host uses reads = \"{}\" {reason}.", word(self.check()))
    }
}

/// Returns the value of `reads` that selects this method.
pub(super) fn word(check: ReadCheck) -> &'static str {
    match check {
        ReadCheck::Lease => "lease",
        ReadCheck::Quorum => "quorum",
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use ReadCheck::{Lease, Quorum};

    #[test]
    fn a_virtual_machine_relies_on_leases_only_if_its_operator_says_so() {
        for (configured, is_virtual_machine, expected, reason) in [
            (None, true, Quorum, "because it is a virtual machine"),
            (None, false, Lease, "lacks the flag"),
            (Some(Lease), true, Lease, "stale data"),
            (Some(Quorum), false, Quorum, "as configured."),
        ] {
            let reads = Reads { configured, is_virtual_machine };
            assert_eq!(reads.check(), expected);
            assert!(reads.to_string().contains(reason), "{reads}");
        }
    }
}
