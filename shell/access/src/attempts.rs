//! Slows down the guessing of passwords and codes on this host, and reports it (docs/design/security.md#sessions).
//!
//! An attempt is charged before it is checked, and refunded if it was right, so parallel attempts gain nothing.
//! Wrong passwords count only against their source address. A stranger elsewhere therefore cannot lock a user out.

use holdfast_cluster::UserId;
use holdfast_net::pin::sha256;
use std::collections::{BTreeMap, VecDeque};
use std::net::IpAddr;
use std::time::{Duration, Instant};

/// Maximum number of budgets in use. It exceeds the number of users, whose budgets for codes are never evicted.
const MAX_BUDGETS: usize = 4 * holdfast_cluster::MAX_USERS;
/// Number of failures within [`ALARM_PERIOD`] that raise the alarm.
const ALARM_FAILURES: usize = 10;
const ALARM_PERIOD: Duration = Duration::from_secs(15 * 60);
/// The period in which the wrong codes of one user are counted. The budget for codes allows too few attempts within
/// [`ALARM_PERIOD`] to raise the alarm.
const CODES_PERIOD: Duration = Duration::from_secs(24 * 3600);

/// A group of attempts that share a limit.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum Budget {
    Source(Option<IpAddr>),
    /// The hash of a name, whether or not such a user exists.
    NameAtSource([u8; 32], Option<IpAddr>),
    /// The codes of an authenticator app. Only somebody who knows the password can spend this budget.
    Codes(UserId),
}

impl Budget {
    pub fn for_password(name: &str, from: Option<IpAddr>) -> [Self; 2] {
        let network = from.map(holdfast_host::callers::network_of);
        [Self::Source(network), Self::NameAtSource(sha256(name.as_bytes()), network)]
    }

    /// Returns the number of attempts that need not wait, and the time in which one of them is regained.
    fn limit(self) -> (u32, Duration) {
        match self {
            Self::Source(_) => (20, Duration::from_secs(5)),
            Self::NameAtSource(..) => (5, Duration::from_secs(30)),
            Self::Codes(_) => (5, Duration::from_secs(300)),
        }
    }
}

/// The recent login attempts on this host.
#[derive(Default)]
pub struct Attempts {
    /// The time when each budget is full again.
    full_at: BTreeMap<Budget, Instant>,
    /// The latest failures, oldest first, each with its user and source in words.
    failures: VecDeque<(Instant, String)>,
    /// The times of each user's latest wrong codes, newest first.
    wrong_codes: BTreeMap<String, VecDeque<Instant>>,
    /// The last wrong code of a user who has too many.
    guessed_code: Option<(Instant, String)>,
    /// The last use of a spent or revoked join token, with its ID and source in words.
    misused_token: Option<(Instant, String)>,
}

/// The attempts as the handlers and the reports share them.
pub type LoginAttempts = parking_lot::Mutex<Attempts>;

fn source(from: Option<IpAddr>) -> String {
    from.map_or_else(|| "the local socket".into(), |from| from.to_string())
}

fn describe(user: Option<&str>, from: Option<IpAddr>) -> String {
    format!("as {} from {}", user.unwrap_or("an unknown user"), source(from))
}

impl Attempts {
    /// Charges an attempt to all `budgets`, or returns the time to wait. A refusal does not extend that time.
    pub fn charge(&mut self, now: Instant, budgets: &[Budget]) -> Result<(), Duration> {
        let wait = |budget: &Budget| {
            let (burst, interval) = budget.limit();
            Some(self.full_at.get(budget)?.duration_since(now).saturating_sub(interval * (burst - 1)))
        };
        if let Some(wait) = budgets.iter().filter_map(wait).max().filter(|wait| !wait.is_zero()) {
            return Err(wait);
        }
        while self.full_at.len() + budgets.len() > MAX_BUDGETS {
            let rank = |(budget, at): (&Budget, &Instant)| {
                (*at > now && matches!(budget, Budget::Codes(_)), *at, *budget)
            };
            let Some((_, _, fullest)) = self.full_at.iter().map(rank).min() else { break };
            self.full_at.remove(&fullest);
        }
        for budget in budgets {
            let at = self.full_at.entry(*budget).or_insert(now);
            *at = now.max(*at) + budget.limit().1;
        }
        Ok(())
    }

    /// Takes back the charge of one attempt. Earlier failures stay, so that a valid login does not hide guesses.
    pub fn refund(&mut self, budgets: &[Budget]) {
        for budget in budgets {
            self.full_at.entry(*budget).and_modify(|at| *at -= budget.limit().1);
        }
    }

    /// Counts a failed or refused login. `user` must be the name of an existing user, and never the typed text.
    pub fn note_failure(&mut self, now: Instant, user: Option<&str>, from: Option<IpAddr>) {
        if self.failures.len() == ALARM_FAILURES {
            self.failures.pop_front();
        }
        self.failures.push_back((now, describe(user, from)));
    }

    /// Counts a wrong code that followed the right password.
    pub fn note_wrong_code(&mut self, now: Instant, user: &str, from: Option<IpAddr>) {
        let is_recent = |at: &Instant| now.duration_since(*at) < CODES_PERIOD;
        self.wrong_codes.retain(|_, times| times.front().is_some_and(is_recent));
        let times = self.wrong_codes.entry(user.into()).or_default();
        times.push_front(now);
        times.truncate(ALARM_FAILURES);
        if times.get(ALARM_FAILURES - 1).is_some_and(is_recent) {
            let text = format!("{}, with the right password but a wrong code", describe(Some(user), from));
            self.guessed_code = Some((now, text));
        }
    }

    /// Notes the use of a spent or revoked join token. A single use raises the alarm.
    pub fn note_misused_token(&mut self, now: Instant, id: &str, from: Option<IpAddr>) {
        self.misused_token = Some((now, format!("{id} from {}", source(from))));
    }

    /// Returns the ID and source of the last misused join token, while it is recent.
    pub fn misused_token(&self, now: Instant) -> Option<String> {
        let recent = self.misused_token.as_ref().filter(|(at, _)| now.duration_since(*at) < ALARM_PERIOD);
        recent.map(|(_, text)| text.clone())
    }

    /// Returns the user and source of the last failure, while there are enough failures for the alarm.
    pub fn alarming_failure(&self, now: Instant) -> Option<String> {
        let is_recent = |it: &&(Instant, String)| now.duration_since(it.0) < ALARM_PERIOD;
        let many = self.failures.iter().filter(is_recent).nth(ALARM_FAILURES - 1);
        self.guessed_code.as_ref().filter(is_recent).or(many).map(|(_, text)| text.clone())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn at(name: &str, address: &str) -> [Budget; 2] {
        Budget::for_password(name, Some(address.parse().unwrap()))
    }

    #[test]
    fn guesses_wait_but_other_addresses_and_other_users_do_not() {
        let mut attempts = Attempts::default();
        let start = Instant::now();
        let mut guesses = 0;
        for second in 0..=3600 {
            let now = start + Duration::from_secs(second);
            guesses += u32::from(attempts.charge(now, &at("alice", &format!("2001:db8::{second}"))).is_ok());
            for right in [at("alice", "192.0.2.7"), at("bob", "2001:db8::1")] {
                assert_eq!(attempts.charge(now, &right), Ok(()));
                attempts.refund(&right);
            }
        }
        assert_eq!(guesses, 5 + 120);
    }

    #[test]
    fn a_flood_of_names_or_addresses_is_bounded_and_renews_no_budget_for_codes() {
        let mut attempts = Attempts::default();
        let now = Instant::now();
        let codes = [Budget::Codes(UserId(1))];
        assert_eq!((0..99).filter(|n| attempts.charge(now, &at(&n.to_string(), "::1")).is_ok()).count(), 20);
        assert_eq!((0..99).filter(|_| attempts.charge(now, &codes).is_ok()).count(), 5);
        for network in 1..MAX_BUDGETS / 2 + 50 {
            assert_eq!(attempts.charge(now, &at("alice", &format!("2001:{network}::1"))), Ok(()));
        }
        assert_eq!(attempts.full_at.len(), MAX_BUDGETS);
        assert_eq!(attempts.charge(now, &codes), Err(Duration::from_secs(300)));
    }

    #[test]
    fn patient_guessing_of_codes_raises_the_alarm_but_rare_mistakes_do_not() {
        let first_alarm = |pause: Duration, users: u32| {
            let mut attempts = Attempts::default();
            let start = Instant::now();
            (1..50u32).find(|&n| {
                attempts.note_wrong_code(start + pause * n, &format!("user-{}", n % users), None);
                attempts.alarming_failure(start + pause * n).is_some()
            })
        };
        let (_, allowed) = Budget::Codes(UserId(1)).limit();
        assert_eq!((first_alarm(allowed, 1), first_alarm(CODES_PERIOD / 12, 1)), (Some(10), Some(10)));
        assert_eq!((first_alarm(allowed, 20), first_alarm(CODES_PERIOD / 4, 1)), (None, None));
    }

    #[test]
    fn the_alarm_needs_many_recent_failures() {
        let mut attempts = Attempts::default();
        let now = Instant::now();
        (1..ALARM_FAILURES).for_each(|_| attempts.note_failure(now, None, None));
        assert_eq!(attempts.alarming_failure(now), None);
        attempts.note_failure(now, Some("alice"), Some([192, 0, 2, 9].into()));
        assert_eq!(attempts.alarming_failure(now).as_deref(), Some("as alice from 192.0.2.9"));
        assert_eq!(attempts.alarming_failure(now + ALARM_PERIOD), None);
    }
}
