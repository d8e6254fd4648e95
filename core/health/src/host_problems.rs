//! Problems that the cluster map alone does not show: clock skew, expiring certificates, and disks that are
//! filling up.

use crate::disk_problems;
use crate::rehearsal_problems::lasting_free;
use alloc::collections::VecDeque;
use alloc::format;
use alloc::string::String;
use alloc::vec::Vec;
use holdfast_alarm::{Code, ObjectType, Problem, Subject};
use holdfast_cluster::{ClusterMap, ConsoleCertificate};
use holdfast_types::{DiskId, HostId, UnixSeconds};

/// Maximum tolerated offset of a host's clock from the median of all hosts' clocks.
const MAX_CLOCK_SKEW_MS: u64 = 2000;
/// Remaining certificate lifetime below which a problem is reported. Renewal normally happens much earlier.
const CERTIFICATE_WARNING_SECONDS: u64 = 14 * DAY_SECONDS;
/// Remaining lifetime of the console's certificate below which a problem is reported. ACME clients renew 30 days ahead,
/// and must get their turn first.
const CONSOLE_WARNING_SECONDS: u64 = 21 * DAY_SECONDS;
/// Forecast horizon. A disk is reported if it is expected to be full within this time.
const FULL_WITHIN_SECONDS: u64 = 7 * DAY_SECONDS;
/// Minimum history of free space needed to forecast a full disk, so that one large burst of writes does not
/// look like a trend.
const OBSERVED_SECONDS: u64 = 6 * 3600;
const DAY_SECONDS: u64 = 86_400;

/// The state of a host, as its daemon reports it on request.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct HostFacts {
    pub host: HostId,
    /// Offset of the host's clock from the querying host's clock. Positive if the host is ahead.
    pub clock_ms: i64,
    /// Expiry time of the host's certificate.
    pub certificate_ends: UnixSeconds,
    /// The addresses on which the host cannot listen, with the reasons.
    pub listen_error: Option<String>,
    /// True if the host's clock should follow a time server, but does not.
    pub lacks_time_server: bool,
    /// Number of data threads that a restart of the daemon would add.
    pub missing_shards: u8,
    /// The user and source of the last failed login, if many have failed recently.
    pub failed_login: Option<String>,
    /// The ID and source of a spent or revoked join token that was used recently.
    pub misused_token: Option<String>,
}

/// Returns the problems that follow from the hosts' reports.
pub fn hosts(map: &ClusterMap, hosts: &[HostFacts], now: UnixSeconds) -> Vec<Problem> {
    let subject = |host_id| Subject::new(ObjectType::Host, host_id);

    let median = median_clock(hosts);
    let clocks = hosts.iter().filter(|host| host.clock_ms.abs_diff(median) > MAX_CLOCK_SKEW_MS).map(|host| {
        let where_to = if host.clock_ms > median { "ahead of" } else { "behind" };
        let seconds = host.clock_ms.abs_diff(median) / 1000;
        let what =
            format!("the clock of {} is {seconds} s {where_to} that of the others", map.host_name(host.host));
        Problem::new(Code::ClockSkew, subject(host.host), what)
    });

    let certificates = hosts
        .iter()
        .filter(|host| host.certificate_ends.0 < now.0 + CERTIFICATE_WARNING_SECONDS)
        .map(|host| {
            let what = match host.certificate_ends.0.checked_sub(now.0) {
                Some(left) => {
                    format!("the certificate of {} expires {}", map.host_name(host.host), in_days(left))
                }
                None => format!("the certificate of {} has expired", map.host_name(host.host)),
            };
            Problem::new(Code::CertificateExpiring, subject(host.host), what)
        });

    let listeners = hosts.iter().filter_map(|host| {
        let what = format!("{} cannot listen on {}", map.host_name(host.host), host.listen_error.as_ref()?);
        Some(Problem::new(Code::AddressUnusable, subject(host.host), what))
    });

    let drifting =
        hosts.iter().filter(|host| host.lacks_time_server).map(|HostFacts { host: host_id, .. }| {
            Problem::new(
                Code::ClockUnsynchronised,
                subject(*host_id),
                format!("the clock of {} follows no time server", map.host_name(*host_id)),
            )
        });

    let threads = hosts.iter().filter(|host| host.missing_shards > 0).map(
        |HostFacts { host: host_id, missing_shards, .. }| {
            let what = format!(
                "{} lacks {missing_shards} of the data threads that its disks could use",
                map.host_name(*host_id)
            );
            Problem::new(Code::DataThreadsMissing, subject(*host_id), what)
        },
    );

    let logins = hosts.iter().filter_map(|host| {
        let name = map.host_name(host.host);
        let join = |token| format!("{name} has refused the spent or revoked join token {token}");
        let login = |last| format!("many logins have failed on {name}, the last {last}");
        let all =
            Vec::from_iter(host.misused_token.iter().map(join).chain(host.failed_login.iter().map(login)));
        (!all.is_empty()).then(|| Problem::new(Code::LoginsFailing, subject(host.host), all.join("; ")))
    });

    clocks.chain(logins).chain(drifting).chain(threads).chain(certificates).chain(listeners).collect()
}

/// Reports a certificate that expires soon. A short-lived certificate is reported in the last quarter of its life.
pub(crate) fn console_certificate(certificate: &ConsoleCertificate, now: UnixSeconds) -> Option<Problem> {
    let ConsoleCertificate { name, valid_from, expires, .. } = certificate;
    let notice = CONSOLE_WARNING_SECONDS.min(expires.0.saturating_sub(valid_from.0) / 4);
    let what = match expires.0.checked_sub(now.0) {
        Some(left) if left >= notice => return None,
        Some(left) => format!("the certificate for {name} expires {}", in_days(left)),
        None => format!("the certificate for {name} has expired"),
    };
    Some(Problem::new(Code::ConsoleCertificateExpiring, Subject::cluster(), what))
}

fn in_days(seconds: u64) -> String {
    match seconds / DAY_SECONDS {
        0 => "within a day".into(),
        1 => "in 1 day".into(),
        days => format!("in {days} days"),
    }
}

/// Returns the median of the hosts' clock offsets. It serves as the reference, because this host's own clock
/// may be wrong. With two middle values, picks the value closer to zero.
fn median_clock(hosts: &[HostFacts]) -> i64 {
    let mut clocks: Vec<i64> = hosts.iter().map(|host| host.clock_ms).collect();
    clocks.sort_unstable();
    let middle = clocks.len().saturating_sub(1) / 2..clocks.len() / 2 + 1;
    let middle = clocks.get(middle).unwrap_or_default();
    middle.iter().copied().min_by_key(|clock_ms| clock_ms.unsigned_abs()).unwrap_or_default()
}

/// Hourly samples of the free space on each disk, for the last day.
#[derive(Clone, Debug, Default)]
pub struct SpaceHistory {
    hours: VecDeque<(UnixSeconds, Vec<(DiskId, u64)>)>,
}

impl SpaceHistory {
    /// A history without samples.
    pub const EMPTY: SpaceHistory = SpaceHistory { hours: VecDeque::new() };

    /// Samples the current free space, at most once per hour. Call this periodically.
    pub fn sample(&mut self, now: UnixSeconds, map: &ClusterMap) {
        // Drop samples from the future, which were taken with a wrong clock.
        self.hours.retain(|(at, _)| *at <= now);
        if self.hours.back().is_some_and(|(last, _)| now.0 < last.0 + 3600) {
            return;
        }
        self.hours.push_back((now, lasting_free(map).into_iter().collect()));
        while self.hours.front().is_some_and(|(first, _)| first.0 + DAY_SECONDS < now.0) {
            self.hours.pop_front();
        }
    }

    /// Returns the time when a pool will be full at the last day's rate. `None` if it is not filling up, or has not
    /// been observed for long enough.
    pub fn pool_full_at(&self, now: UnixSeconds, map: &ClusterMap, pool: &str) -> Option<UnixSeconds> {
        let (first, then) = self.hours.front().filter(|(first, _)| now.0 >= first.0 + OBSERVED_SECONDS)?;
        let lasting = lasting_free(map);
        let counts =
            |id: &DiskId| map.disks.get(id).is_some_and(|disk| disk.pool == pool && disk.is_present());
        let free_now = |id: &DiskId| counts(id).then(|| lasting[id]);
        let taken =
            then.iter().filter_map(|(id, before)| Some(i128::from(*before) - i128::from(free_now(id)?)));
        let taken = u128::try_from(taken.sum::<i128>()).ok()?;
        let free: u128 = map.disks.keys().filter_map(free_now).map(u128::from).sum();
        let left = u64::try_from((free * u128::from(now.0 - first.0)).checked_div(taken)?).ok()?;
        (left < 3650 * DAY_SECONDS).then_some(UnixSeconds(now.0 + left))
    }

    /// Returns a problem for each disk that will be full within a week at the last day's rate.
    pub(crate) fn problems(&self, now: UnixSeconds, map: &ClusterMap) -> Vec<Problem> {
        let Some((first, then)) = self.hours.front().filter(|(first, _)| now.0 >= first.0 + OBSERVED_SECONDS)
        else {
            return Vec::new();
        };
        let lasting = lasting_free(map);
        let fills_up = |(id, before): &(DiskId, u64)| {
            let disk = map.disks.get(id).filter(|disk| disk.serves() && disk.free > 0)?;
            let taken = before.checked_sub(lasting[id]).filter(|taken| *taken > 0)?;
            let left = u128::from(lasting[id]) * u128::from(now.0 - first.0) / u128::from(taken);
            let left = u64::try_from(left).ok().filter(|left| *left < FULL_WITHIN_SECONDS)?;
            let what = format!("will be full {} at the current rate", in_days(left));
            Some(disk_problems::problem(map, Code::DiskFilling, disk, what))
        };
        then.iter().filter_map(fills_up).collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use holdfast_cluster::{Disk, DiskState, Host, NewHost};
    use holdfast_types::DiskIncarnation;

    /// The helper `host` takes a host's ID, its clock offset in milliseconds, and the days until its certificate expires.
    /// A clock is wrong if it is far from the median of all clocks.
    #[test]
    fn a_wrong_clock_and_an_expiring_certificate_are_reported() {
        let host = |host_id, clock_ms, days| HostFacts {
            listen_error: None,
            lacks_time_server: false,
            failed_login: None,
            misused_token: None,
            missing_shards: 0,
            host: HostId(host_id),
            clock_ms,
            certificate_ends: UnixSeconds(days * DAY_SECONDS),
        };

        let mut map = ClusterMap::default();
        for id in [1, 2, 3].map(HostId) {
            let new = NewHost { name: format!("n{id}"), address: String::new(), key: Default::default() };
            map.hosts.insert(id, Host::new(id, new));
        }
        let summaries = |facts: &[HostFacts]| -> Vec<String> {
            hosts(&map, facts, UnixSeconds(0)).into_iter().map(|problem| problem.summary).collect()
        };

        assert_eq!(
            summaries(&[host(1, 900, 300), host(2, -3100, 300), host(3, 0, 9)]),
            ["the clock of n2 is 3 s behind that of the others", "the certificate of n3 expires in 9 days"]
        );

        // Host 1 measures the offsets, and its own clock is wrong. With three hosts, host 1 must be reported.
        // With only two, host 1 trusts its own clock and reports host 2.
        let asked = [host(1, 0, 300), host(2, -60_000, 300), host(3, -60_010, 300)];
        assert_eq!(summaries(&asked), ["the clock of n1 is 60 s ahead of that of the others"]);
        assert_eq!(summaries(&asked[..2]), ["the clock of n2 is 60 s behind that of the others"]);
        assert_eq!(summaries(&asked[..1]), Vec::<String>::new());

        assert_eq!(
            summaries(&[HostFacts { lacks_time_server: true, missing_shards: 2, ..host(1, 0, 300) }]),
            [
                "the clock of n1 follows no time server",
                "n1 lacks 2 of the data threads that its disks could use"
            ]
        );

        let ends = ["the certificate of n1 expires within a day", "the certificate of n2 expires in 1 day"];
        assert_eq!(summaries(&[host(1, 0, 0), host(2, 0, 1)]), ends);
    }

    /// A disk of 1000 GiB has 600 GiB left and fills steadily. It must be reported only after six hours of samples, so
    /// that a short burst, such as one large copy, raises no alarm.
    #[test]
    fn a_filling_disk_is_reported_a_week_ahead_but_one_large_copy_is_not() {
        let disk = |free| Disk {
            id: DiskId(1),
            host: HostId(1),
            incarnation: DiskIncarnation(1),
            state: DiskState::Ok,
            size: 1000 << 30,
            free,
            path: "/dev/sdb".into(),
            boot_nonce: 0,
            pool: "default".into(),
            slow: false,
            is_evacuating: false,
            wear: Default::default(),
            reclaimable: Default::default(),
            journal: None,
            errors: Default::default(),
            encryption: None,
        };

        let mut map = ClusterMap::default();
        let mut history = SpaceHistory::default();
        let mut problems_by_hour = Vec::new();
        for hour in 0..24 {
            // The disk fills at 5 GiB per hour.
            map.disks.insert(DiskId(1), disk((600 - 5 * hour) << 30));
            let now = UnixSeconds(hour * 3600);
            history.sample(now, &map);
            problems_by_hour.push(history.problems(now, &map).len());
        }

        let first_reported_hour = problems_by_hour.iter().position(|count| *count > 0);
        assert_eq!(first_reported_hour, Some(6), "{problems_by_hour:?}");

        // After 23 hours, 485 GiB are left, which last for 97 more hours.
        let what = &history.problems(UnixSeconds(23 * 3600), &map)[0].summary;
        assert!(what.contains("will be full in 4 days"), "{what}");

        // The free space of a failed disk does not postpone the pool's date.
        map.disks.insert(DiskId(2), Disk { id: DiskId(2), state: DiskState::Failed, ..disk(900 << 30) });
        let full_at = history.pool_full_at(UnixSeconds(23 * 3600), &map, "default");
        assert_eq!(full_at, Some(UnixSeconds((23 + 97) * 3600)));

        // The clock jumps a year ahead and back, which discards the history. Sampling must resume at once, so
        // that the disk is reported again seven hours later.
        history.sample(UnixSeconds(365 * DAY_SECONDS), &map);
        history.sample(UnixSeconds(24 * 3600), &map);
        map.disks.insert(DiskId(1), disk(400 << 30));
        assert_eq!(history.problems(UnixSeconds(31 * 3600), &map).len(), 1);
    }

    #[test]
    fn the_notice_for_the_consoles_certificate_depends_on_its_lifetime() {
        for (lifetime, day, is_reported) in [
            (365, 344, false),
            (365, 345, true),
            (365, 400, true),
            (90, 61, false),
            (6, 4, false),
            (6, 5, true),
        ] {
            let certificate = ConsoleCertificate {
                name: "hf.example.org".into(),
                chain: Vec::new(),
                key: Vec::new(),
                valid_from: UnixSeconds(0),
                expires: UnixSeconds(lifetime * DAY_SECONDS),
            };
            let problem = console_certificate(&certificate, UnixSeconds(day * DAY_SECONDS));
            assert_eq!(problem.is_some(), is_reported, "day {day} of {lifetime}");
        }
    }
}
