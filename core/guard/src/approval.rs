//! Decides which changes an approval of planned work covers, and how the hosts share approvals (docs/design/guard.md#approvals).

use crate::{Author, Fingerprint, Process, Version};
use alloc::string::String;
use alloc::vec::Vec;
use holdfast_alarm::{Approval, GuardSummary, Login};
use holdfast_types::{HostId, UnixSeconds};
use serde::{Deserialize, Serialize};

/// Time after an approval's end within which a guard still accepts the changes that it recorded before that end.
const GUARD_GRACE_SECONDS: u64 = 60;
/// Time after an approval's end within which a witness sends no notice for an acceptance that cites the approval.
const WITNESS_GRACE_SECONDS: u64 = 120;

/// Returns the identity of an approval. It depends on all terms, so an announced approval cannot be widened or renewed.
pub fn approval_key(approval: &Approval) -> Fingerprint {
    let Approval { reason, approver, login, command, from, seconds, ended: _ } = approval;
    let of_command = command.iter().flat_map(|it| [it.pid.into(), it.started_ms]);
    let numbers = Vec::from_iter([from.0, *seconds].into_iter().chain(of_command).flat_map(u64::to_le_bytes));
    let of_login = login.iter().flat_map(|Login { account, address, key }| {
        [account.as_str(), address.as_deref().unwrap_or_default(), key.as_deref().unwrap_or_default()]
    });
    let texts = [reason.as_str(), approver].into_iter().chain(of_login).map(str::as_bytes);
    Fingerprint::of(&Vec::from_iter(texts.chain([&numbers[..]])))
}

/// Returns true while a guard or a witness may still need the approval.
pub fn is_needed(approval: &Approval, now: UnixSeconds) -> bool {
    // The clock of the approving host may be a little ahead.
    let start = approval.from.0.saturating_sub(WITNESS_GRACE_SECONDS);
    approval.is_valid() && (start..=approval.until().0.saturating_add(WITNESS_GRACE_SECONDS)).contains(&now.0)
}

/// An approval as one host's guard applies it.
#[derive(Clone, Copy, Debug)]
pub struct Window<'a> {
    pub approval: &'a Approval,
    /// True if the approval was given on this host. An approved command counts only on the host that runs it.
    pub is_own: bool,
}

impl Window<'_> {
    /// Returns true while the guard may accept findings under this approval.
    pub fn is_in_force(&self, now: UnixSeconds) -> bool {
        is_needed(self.approval, now) && now.0 <= self.approval.until().0.saturating_add(GUARD_GRACE_SECONDS)
    }

    pub(crate) fn covers_version(&self, Version { at, authors, is_indirect, .. }: &Version) -> bool {
        !is_indirect && !authors.is_empty() && authors.iter().all(|author| self.covers(*at, author))
    }

    /// Returns true if the approval covers a change that this author made at this time.
    pub fn covers(&self, at: UnixSeconds, author: &Author) -> bool {
        self.includes(at) && author.can_be_approved() && self.names(author.direct_login(), author.waiting())
    }

    /// Returns true if the approved work may have brought this author about, also through a daemon, tmux or the init
    /// process. Such an author is no stranger, but only [`Window::covers`] lets the guard accept a change.
    pub fn expects(&self, at: UnixSeconds, author: &Author) -> bool {
        let is_named = author.can_be_approved() && self.names(author.login.as_ref(), author.session().iter());
        self.includes(at) && (is_named || author.is_init())
    }

    fn includes(&self, at: UnixSeconds) -> bool {
        (self.approval.from..=self.approval.until()).contains(&at)
    }

    /// Returns true if the approval is for this login, or for a command among these processes.
    fn names<'a>(&self, login: Option<&Login>, mut processes: impl Iterator<Item = &'a Process>) -> bool {
        let is_login = login.is_some() && login == self.approval.login.as_ref();
        let is_command = self.approval.command.filter(|_| self.is_own).is_some_and(|command| {
            processes.any(|it| it.pid == command.pid && it.started_ms >= command.started_ms)
        });
        is_login || is_command
    }
}

/// The approvals of a cluster, as a host's daemon sends them to its guard.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct SharedApprovals {
    /// The approvals of other hosts that apply here.
    pub foreign: Vec<Approval>,
    /// This host's approvals as the cluster has them, each with the names of the hosts that have not confirmed it.
    pub own: Vec<(Approval, Vec<String>)>,
}

impl SharedApprovals {
    /// Collects the approvals for `host`. Each guard comes with its host, and a flag that is true if that host is up.
    pub fn collect(
        now: UnixSeconds,
        host_id: HostId,
        guards: &[(HostId, bool, &GuardSummary)],
        name_of: impl Fn(HostId) -> String,
    ) -> SharedApprovals {
        let mut shared = SharedApprovals::default();
        for (host, _, summary) in guards {
            for approval in summary.approvals.iter().filter(|it| it.login.is_some() && is_needed(it, now)) {
                if *host != host_id {
                    // A guard whose clock is behind must not confirm an approval that it does not apply yet.
                    shared.foreign.extend((approval.from <= now).then(|| approval.clone()));
                    continue;
                }
                let id = String::from(approval_key(approval).id());
                let running = guards
                    .iter()
                    .filter(|(other, is_up, guard)| *other != host_id && *is_up && guard.is_running);
                let behind = running
                    .filter(|(.., it)| it.confirmed_approvals.contains(&id) != approval.ended.is_none());
                shared.own.push((approval.clone(), behind.map(|(other, ..)| name_of(*other)).collect()));
            }
        }
        shared
    }

    /// Returns the value of [`GuardSummary::confirmed_approvals`].
    pub fn confirmed(&self) -> Vec<String> {
        self.foreign.iter().filter(|it| it.ended.is_none()).map(|it| approval_key(it).id().into()).collect()
    }
}

/// Returns the host that offers the approval under which `host` claims to have accepted findings. Returns `None` if
/// no such approval applies to `host` now.
pub fn approving_host<'a>(
    now: UnixSeconds,
    key: &Fingerprint,
    host: HostId,
    mut guards: impl Iterator<Item = (HostId, &'a GuardSummary)>,
) -> Option<HostId> {
    let offers = |(origin, summary): &(HostId, &GuardSummary)| {
        let mut applicable = summary.approvals.iter().filter(|it| *origin == host || it.login.is_some());
        applicable.any(|it| is_needed(it, now) && approval_key(it) == *key)
    };
    guards.find(offers).map(|(origin, _)| origin)
}
