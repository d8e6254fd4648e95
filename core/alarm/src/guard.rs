//! The summary that a host's guard gives to its daemon, and that the daemon stores in the cluster map.
//!
//! A summary holds no file content, because a command line may contain a secret.

use crate::{Approval, Code, MAX_APPROVALS, Severity};
use alloc::string::String;
use alloc::vec::Vec;
use holdfast_types::{HostId, UnixSeconds};
use serde::{Deserialize, Serialize};

/// Maximum number of findings in a summary.
pub const MAX_GUARD_FINDINGS: usize = 12;
/// Maximum number of further findings whose IDs a summary holds.
pub const MAX_UNLISTED_FINDINGS: usize = 500;
/// Maximum number of other hosts' approvals that a summary confirms.
const MAX_CONFIRMED_APPROVALS: usize = 128;
const MAX_ID_BYTES: usize = 16;
const MAX_LIMITS: usize = 8;
/// Maximum length of each text in a summary.
const MAX_TEXT_BYTES: usize = 600;

/// The state of a host's guard.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct GuardSummary {
    /// False if the guard does not answer any more. The findings are then the last ones that it reported.
    pub is_running: bool,
    /// The most severe and the newest findings.
    pub findings: Vec<GuardFinding>,
    /// Number of all open findings, including those that are not listed.
    pub total: u32,
    /// The IDs of the open findings that are not listed. Their alarms must not end.
    pub unlisted: Vec<String>,
    /// The things that the guard cannot see, each with the reason.
    pub not_checked: Vec<String>,
    /// The approvals that were given on this host, including those that have just ended.
    pub approvals: Vec<Approval>,
    /// The IDs of the other hosts' approvals that this guard applies, and that nobody has ended.
    pub confirmed_approvals: Vec<String>,
}

/// An open finding on a host.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct GuardFinding {
    /// The ID. Equal findings have the same ID on every host.
    pub id: String,
    /// The code of the alarm that the finding raises.
    pub alarm: Code,
    pub severity: Severity,
    /// A one-line description, with the place and the author.
    pub text: String,
    pub advice: String,
    /// The time when the guard first saw the cause, by the host's clock.
    pub since: Option<UnixSeconds>,
}

/// A witness's findings about the guards of other hosts, each with that host.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct WitnessReport {
    /// The guards that do not answer. Only a running witness can keep this current.
    pub stopped: Vec<(HostId, GuardFinding)>,
    /// The journals that were rewritten, or that the witness cannot keep.
    pub journals: Vec<(HostId, GuardFinding)>,
}

impl GuardSummary {
    /// Returns the IDs of the open findings, whether they are listed or not.
    pub fn ids(&self) -> impl Iterator<Item = &String> {
        self.findings.iter().map(|finding| &finding.id).chain(&self.unlisted)
    }

    /// Cuts the summary to its limits, and drops findings that claim an alarm which is not the guard's.
    #[must_use]
    pub fn bounded(mut self) -> Self {
        self.findings.retain(|finding| finding.alarm.is_from_guard());
        self.findings.truncate(MAX_GUARD_FINDINGS);
        self.unlisted.truncate(MAX_UNLISTED_FINDINGS);
        self.not_checked.truncate(MAX_LIMITS);
        self.approvals.retain(Approval::is_valid);
        self.approvals.truncate(MAX_APPROVALS);
        self.confirmed_approvals.truncate(MAX_CONFIRMED_APPROVALS);
        let cut = |text: &mut String, bytes| {
            text.retain(|c| !c.is_control());
            text.truncate(text.floor_char_boundary(bytes));
        };
        for GuardFinding { id, text, advice, .. } in &mut self.findings {
            cut(id, MAX_ID_BYTES);
            [text, advice].into_iter().for_each(|text| cut(text, MAX_TEXT_BYTES));
        }
        self.unlisted.iter_mut().chain(&mut self.confirmed_approvals).for_each(|id| cut(id, MAX_ID_BYTES));
        self.not_checked.iter_mut().for_each(|text| cut(text, MAX_TEXT_BYTES));
        self
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use alloc::vec;

    #[test]
    fn a_summary_is_bounded_and_raises_only_the_alarms_of_the_guard() {
        let finding = |alarm| GuardFinding {
            id: "7f3a\n".into(),
            alarm,
            severity: Severity::Warning,
            text: "\u{20ac}".repeat(1000),
            advice: String::new(),
            since: None,
        };
        let findings = [vec![finding(Code::DataLost)], vec![finding(Code::HostChanged); 100]].concat();
        let findings = GuardSummary { findings, ..GuardSummary::default() }.bounded().findings;
        assert_eq!(findings.len(), MAX_GUARD_FINDINGS);
        assert_eq!((findings[0].alarm, &*findings[0].id), (Code::HostChanged, "7f3a"));
        assert_eq!(findings[0].text.len(), MAX_TEXT_BYTES);
    }
}
