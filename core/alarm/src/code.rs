//! The columns of the table of problem codes, and the methods that look up a code's properties.

use crate::{Code, ObjectType, Severity, Subject};
use holdfast_types::HostId;

/// The overall health of a cluster or volume.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Default)]
pub enum Health {
    /// Everything works, with full redundancy.
    #[default]
    Healthy,
    /// All data is available, but redundancy or performance is reduced, or another problem is critical.
    Degraded,
    /// Some I/O is blocked, or a guest stands still.
    Stalled,
}

/// The description and defaults of a problem code.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct CodeInfo<'a> {
    /// The code as text, such as `host-down`.
    pub word: &'a str,
    /// Default severity.
    pub severity: Severity,
    /// Short heading.
    pub title: &'static str,
    /// The effect on VMs and data.
    pub impact: &'static str,
    /// Recommended action. Empty if there is none.
    pub advice: &'static str,
    /// Time that the problem must last before it becomes an alarm. A problem that ends sooner causes no
    /// notification.
    pub hold_seconds: u64,
    /// The best health that a cluster with this problem can have.
    pub health: Health,
    /// True if only the leader detects the problem. Other hosts take it from the active alarms.
    pub is_leader_only: bool,
    pub(crate) family: Option<Family>,
    /// True if this fault can silence a running host, provided that it hits the storage network.
    pub(crate) may_cut_off: bool,
    /// Lists of the codes that this problem alone can cause. They must form no cycle.
    pub(crate) explains: &'static [&'static [Code]],
}

/// A group of codes that share a rule.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Family {
    /// Hosts are absent, or do not serve.
    Presence,
    /// The heartbeats reveal a network fault.
    Path,
    /// The leader's network checks have confirmed a fault, so a short hold time is enough.
    NetworkCheck,
    /// A host's guard or its witnesses have a finding.
    Guard,
}

/// Defines `Code`, `Code::ALL` and `Code::entry` from the rows of the table.
macro_rules! codes {
    ($($code:ident = $word:literal, $severity:ident after $hold:literal s, $health:ident {
        title: $title:literal,
        impact: $impact:literal,
        advice: $advice:expr,
        $(is_leader_only: $leader:literal,)?
        $(family: $family:ident,)?
        $(may_cut_off: $cuts:literal,)?
        $(explains: [$($effects:expr),+],)?
    })*) => {
        /// The type of a problem. Scripts, mutes and rules can rely on these codes: new codes may be added, but
        /// existing ones never change their meaning.
        #[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
        #[cfg_attr(feature = "schema", derive(schemars::JsonSchema), schemars(rename_all = "kebab-case"))]
        pub enum Code {
            /// A code of a later version.
            #[cfg_attr(feature = "schema", schemars(skip))]
            Unknown(UnknownCode),
            $($code,)*
        }

        impl Code {
            pub const ALL: [Code; [$($word),*].len()] = [$(Code::$code),*];

            /// Returns the description and defaults of this code.
            pub fn entry(&self) -> CodeInfo<'_> {
                match self {
                    Code::Unknown(unknown) => CodeInfo::unknown(unknown.name()),
                    $(Code::$code => CodeInfo {
                        word: $word,
                        severity: Severity::$severity,
                        title: $title,
                        impact: $impact,
                        advice: $advice,
                        hold_seconds: $hold,
                        health: Health::$health,
                        is_leader_only: false $(|| $leader)?,
                        family: None$(.or(Some(Family::$family)))?,
                        may_cut_off: false $(|| $cuts)?,
                        explains: &[$($($effects),+)?],
                    },)*
                }
            }
        }
    };
}
pub(crate) use codes;

impl<'a> CodeInfo<'a> {
    pub(crate) fn unknown(word: &'a str) -> Self {
        Self {
            word,
            severity: Severity::Warning,
            title: "A later version of Holdfast found a problem",
            impact: "This version of Holdfast does not know the problem. Ask an upgraded host.",
            advice: "",
            hold_seconds: 0,
            health: Health::Healthy,
            is_leader_only: true,
            family: None,
            may_cut_off: false,
            explains: &[],
        }
    }
}

impl Code {
    /// Looks up a code by its text form.
    pub fn named(word: &str) -> Option<Self> {
        Self::ALL.into_iter().find(|code| code.entry().word == word)
    }

    /// Returns true if the leader's network checks raise this alarm.
    pub fn is_from_network_check(self) -> bool {
        self.entry().family == Some(Family::NetworkCheck)
    }

    /// Returns true for every fault of a network, including those that the heartbeats reveal.
    pub fn is_network_fault(self) -> bool {
        matches!(self.entry().family, Some(Family::NetworkCheck | Family::Path))
    }

    /// Returns true if this fault of `subject` lies on the paths between the hosts, and can thus silence a running host.
    /// `storage_device` returns the device that has a host's address.
    pub fn cuts_storage_paths<'a>(
        self,
        subject: &Subject,
        storage_device: impl Fn(HostId) -> Option<&'a str>,
    ) -> bool {
        // The other faults of a link concern the guest networks on it.
        let is_storage_link = self == Code::LinkFlapping
            && subject.hosts().any(|host| storage_device(host) == subject.link_name());
        let is_on_storage = match subject.object_type {
            ObjectType::Link => is_storage_link,
            ObjectType::Network => false,
            _ => true,
        };
        self.entry().may_cut_off && is_on_storage
    }

    /// Returns true for the faults of hosts and links, which often return soon after they have ended.
    pub(crate) fn may_flap(self) -> bool {
        self.is_network_fault() || self.entry().family == Some(Family::Presence)
    }

    /// Returns true if the findings of a host's guard or of its witnesses raise this alarm.
    pub fn is_from_guard(self) -> bool {
        self.entry().family == Some(Family::Guard)
    }

    /// Returns true if a problem with this code can be the sole cause of `effect`, also through other problems.
    pub fn explains(self, effect: Code) -> bool {
        self.entry().explains.iter().copied().flatten().any(|code| *code == effect || code.explains(effect))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_code_has_a_unique_name_and_no_critical_one_is_healthy() {
        for code in Code::ALL {
            // The API's schema derives its names from the variants, so they must match the table.
            assert_eq!(code.entry().word.replace('-', ""), std::format!("{code:?}").to_lowercase());
            assert!(
                code.entry().severity < Severity::Critical || code.entry().health > Health::Healthy,
                "{code:?}"
            );
            assert_eq!(Code::named(code.entry().word), Some(code));
        }
    }
}
