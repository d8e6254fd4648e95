//! Groups findings by the person or the process behind them, and ranks them by what that author did in all.

use crate::{Accepted, Finding, FindingCode, Level, Process};
use alloc::format;
use alloc::vec::Vec;
use core::fmt;
use holdfast_alarm::Login;

/// Time within which an author's new access and new code count as one intrusion.
const ONE_DEED_SECONDS: u64 = 3600;

/// The person or the process behind a finding.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Actor {
    /// A person. All connections of one account with one key from one address count as one.
    Login(Login),
    /// The first process of a service, of a scheduled job, or of a login about which nothing is known.
    Process(Process),
}

impl Actor {
    /// Returns true if both actors may be the same person. Two logins from one address may be, because an intruder
    /// returns with the key that they planted.
    fn may_be(&self, other: &Actor) -> bool {
        self == other || matches!((self, other), (Actor::Login(a), Actor::Login(b)) if a.address == b.address)
    }
}

impl fmt::Display for Actor {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Actor::Login(login) => write!(f, "the login of {login}"),
            Actor::Process(Process { name, pid, .. }) => write!(f, "{name} (process {pid}) and its children"),
        }
    }
}

/// Groups findings by their actors. The stories keep the order of their first findings, and each story is in the order
/// of time. The findings without an actor are one group, which keeps its order.
pub fn stories(findings: &[Finding]) -> Vec<(Option<Actor>, Vec<&Finding>)> {
    let mut stories: Vec<(Option<Actor>, Vec<&Finding>)> = Vec::new();
    for (actor, finding) in findings.iter().map(|finding| (finding.actor(), finding)) {
        match stories.iter_mut().find(|(known, _)| *known == actor) {
            Some((_, story)) => story.push(finding),
            None => stories.push((actor, [finding].into())),
        }
    }
    for (_, story) in stories.iter_mut().filter(|(actor, _)| actor.is_some()) {
        story.sort_by_key(|finding| finding.since);
    }
    stories
}

/// Raises findings to critical if one stranger has added both a way to log in and code that runs. A login is not a
/// stranger if earlier work with its key was accepted on this host. A deed is a finding's index with its author and time.
pub(crate) fn rank_stories(findings: &mut [Finding], accepted: &Accepted) {
    use FindingCode::{
        AccessUnexplained, AutostartUnexplained, ListenerUnexplained, ProcessUnexplained, ProgramChanged,
    };
    let is_colleague = |actor: &Actor| match actor {
        Actor::Login(login) => {
            login.key.is_some()
                && accepted.values().any(|acceptance| acceptance.login.as_ref() == Some(login))
        }
        Actor::Process(_) => false,
    };

    let deeds = |codes: &[FindingCode]| {
        let chosen = findings
            .iter()
            .enumerate()
            .filter(|(_, finding)| finding.fact.level > Level::Note && codes.contains(&finding.fact.code));
        let deeds = chosen.filter_map(|(index, finding)| Some((index, finding.actor()?, finding.since?)));
        Vec::from_iter(deeds.filter(|(_, actor, _)| !is_colleague(actor)))
    };
    let access = deeds(&[AccessUnexplained]);
    let code = deeds(&[AutostartUnexplained, ProgramChanged, ListenerUnexplained, ProcessUnexplained]);

    // Raise each deed for which the same author has a deed of the other kind at about the same time.
    for (deeds, others, what) in [(&access, &code, "code that runs"), (&code, &access, "a way in")] {
        for (index, actor, since) in deeds {
            let other = others
                .iter()
                .find(|(_, by, then)| by.may_be(actor) && then.0.abs_diff(since.0) <= ONE_DEED_SECONDS);
            if let Some((other, ..)) = other {
                let detail = format!("the same author also added {what}, in {}", findings[*other].path);
                findings[*index].fact.level = Level::Critical;
                findings[*index].details.push(detail);
            }
        }
    }
}
