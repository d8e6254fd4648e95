//! Follows the approvals of this host and of its cluster, and accepts the findings that they cover.

use super::Watch;
use crate::host::now;
use crate::sensors::writers::WriterSensor;
use crate::{output, proc};
use holdfast_alarm::{Approval, ApprovedCommand, GuardSummary};
use holdfast_guard_core::{Author, Fingerprint, SharedApprovals, Window};
use holdfast_types::UnixSeconds;
use std::collections::BTreeSet;
use std::io;

const APPROVALS_LIMIT: &str = "the approvals of planned work";
const ACCEPTANCES_LIMIT: &str = "the acceptance of approved changes";
const WRITERS_LIMIT: &str = "the authors of new scripts (fanotify)";

/// The approvals that the guard applies.
pub struct Approvals {
    own: Vec<Approval>,
    shared: SharedApprovals,
    /// The findings that approvals have accepted. An operator's undo must last, so a finding is accepted once for each
    /// version that brings it, and only by the guard that has recorded this version.
    used: BTreeSet<(Fingerprint, u32)>,
    started: UnixSeconds,
}

impl Approvals {
    pub fn new() -> Approvals {
        Approvals {
            own: Vec::new(),
            shared: SharedApprovals::default(),
            used: BTreeSet::new(),
            started: now(),
        }
    }

    /// Returns the approvals that are in force.
    pub fn windows(&self) -> Vec<Window<'_>> {
        let own = self.own.iter().map(|approval| Window { approval, is_own: true });
        let foreign = self.shared.foreign.iter().map(|approval| Window { approval, is_own: false });
        own.chain(foreign).filter(|window| window.is_in_force(now())).collect()
    }

    /// Notes in an author whether an approval expected it to be at work at this time.
    pub fn classify(&self, at: UnixSeconds, author: Author) -> Author {
        let is_approved = self.windows().iter().any(|window| window.expects(at, &author));
        Author { is_approved: Some(is_approved), ..author }
    }

    pub fn add_to(&self, summary: GuardSummary) -> GuardSummary {
        GuardSummary { approvals: self.own.clone(), confirmed_approvals: self.shared.confirmed(), ..summary }
    }
}

/// Returns true if the `expect` of an approval was killed before it could end that approval.
fn is_abandoned(approval: &Approval) -> bool {
    let runs = |it: ApprovedCommand| {
        proc::stat(it.pid).is_some_and(|stat| stat.process().started_ms == it.started_ms)
    };
    approval.ended.is_none() && !approval.command.is_none_or(runs)
}

impl Watch {
    /// Reloads the approvals, with which operators announce changes on this host or in the cluster. `available` notes a
    /// failure as a limit of the guard, or clears that note. `is_stale` causes the findings to be judged again.
    pub(super) fn refresh_approvals(&mut self) {
        // End the approvals whose `expect` command was killed.
        let own = self.state.approvals().and_then(|own| match own.iter().any(is_abandoned) {
            false => Ok(own),
            true => self.state.change_approvals(|own| {
                own.iter_mut()
                    .filter(|approval| is_abandoned(approval))
                    .for_each(|approval| approval.ended = Some(now()));
                own.clone()
            }),
        });
        let own = self.available(APPROVALS_LIMIT, own).unwrap_or_default();

        let shared = self.published.shared_approvals();
        self.is_stale |= own != self.approvals.own || shared.foreign != self.approvals.shared.foreign;
        self.is_stale |= self.limits.contains_key(ACCEPTANCES_LIMIT);

        // The clock may have been set back.
        self.approvals.started = self.approvals.started.min(now());
        self.journal.add_approvals(&own);
        self.approvals.own = own;
        self.approvals.shared = shared;

        // The sensor for all writers runs only while there is an approval.
        if self.approvals.windows().is_empty() {
            self.writers = None;
            self.approvals.used = BTreeSet::new();
            self.available(ACCEPTANCES_LIMIT, Ok(()));
        } else if self.writers.is_none() {
            self.writers = self.available(WRITERS_LIMIT, WriterSensor::open(self.host.tree()));
        }
    }

    /// Accepts the covered findings before anybody sees them. The caller holds the state's lock.
    pub(super) fn accept_approved(&mut self) {
        let Approvals { used, started, .. } = &self.approvals;
        let approved = self.host.approved(&self.approvals.windows()).into_iter();
        let (new, uses): (Vec<_>, Vec<_>) = approved
            .filter(|(fact, _, origin)| {
                origin.at >= *started && !used.contains(&(fact.clone(), origin.number))
            })
            .map(|(fact, acceptance, origin)| ((fact.clone(), acceptance), (fact, origin.number)))
            .unzip();
        if new.is_empty() {
            return;
        }
        let stored: io::Result<()> = self.state.accepted().and_then(|mut accepted| {
            accepted.extend(new.clone());
            self.state.set_accepted(&accepted)
        });
        if self.available(ACCEPTANCES_LIMIT, stored).is_some() {
            new.iter().for_each(|(fact, it)| output::log(format!("{}: {}", it.path, it.describe(fact))));
            self.approvals.used.extend(uses);
            self.refresh_accepted();
        }
    }
}
