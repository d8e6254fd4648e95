//! Finds the times when one host took another for dead, and tells false deaths from a lack of CPU time.

use crate::process::CpuWaits;
use crate::wait::{LIMIT, assert_in_time};
use crate::{Cluster, wait_for};
use serde_json::Value;
use std::collections::BTreeMap;
use std::time::{Duration, SystemTime, UNIX_EPOCH};

/// Silence after which a host is declared dead.
const DEAD_AFTER: Duration = Duration::from_secs(1);

/// A period in which a failure detector took a host for dead.
#[derive(Clone, Copy, Debug)]
pub struct Death {
    pub host: usize,
    /// The time at which the host was declared dead.
    pub declared: SystemTime,
    /// The time when the host was heard again. `None` if it is still taken for dead.
    pub ended: Option<SystemTime>,
}

impl Death {
    /// Returns the start and the end of the host's silence.
    pub fn silence(&self) -> (SystemTime, SystemTime) {
        (self.declared - DEAD_AFTER, self.ended.unwrap_or_else(SystemTime::now))
    }

    /// Returns true if a lack of CPU time explains the death: without the time `waited` for a CPU, the silence would have
    /// been too short.
    pub fn is_explained_by(&self, waited: Duration) -> bool {
        let (from, to) = self.silence();
        to.duration_since(from).unwrap_or_default().saturating_sub(waited) < DEAD_AFTER
    }
}

/// Returns the time of an event from `holdfast events`.
pub fn time_of(event: &Value) -> SystemTime {
    UNIX_EPOCH + Duration::from_millis(event["time_ms"].as_u64().expect("a time"))
}

impl Cluster {
    /// Returns the deaths that the failure detector of `observer` has logged, oldest first.
    pub fn deaths_seen_by(&self, observer: usize) -> Vec<Death> {
        let events =
            self.json(observer, &["events", "--last", "1000", "--recorded-by", &observer.to_string()]);
        let mut deaths = Vec::<Death>::new();
        let mut open = BTreeMap::new();
        for event in events.as_array().expect("a list").iter().filter(|event| event["kind"] == "liveness") {
            let host = event["subjects"]["host"].as_str().and_then(|host| host.parse().ok()).expect("a host");
            if event["subjects"]["liveness"] == "dead" {
                open.insert(host, deaths.len());
                deaths.push(Death { host, declared: time_of(event), ended: None });
            } else if let Some(at) = open.remove(&host) {
                deaths[at].ended = Some(time_of(event));
            }
        }
        deaths
    }

    /// Asserts that `observer` has not declared `host` dead since `waits` began.
    ///
    /// A busy host also delays heartbeats. The time that the daemons waited for a CPU is therefore subtracted
    /// from each silence. Other delays, such as paging, are not measured, so a failure permits a retry.
    pub fn assert_not_declared_dead(&self, observer: usize, host: usize, waits: &CpuWaits) {
        let deaths = wait_for(&format!("host {observer} takes host {host} for alive"), LIMIT, || {
            let mut deaths = self.deaths_seen_by(observer);
            deaths.retain(|death| death.host == host && death.declared >= waits.began());
            deaths.iter().all(|death| death.ended.is_some()).then_some(deaths)
        });
        for death in deaths {
            let (from, to) = death.silence();
            let silent = to.duration_since(from).unwrap_or_default();
            let waited = waits.between(from, to);
            let what =
                format!("host {observer} did not hear host {host} for {silent:?}; CPU waits were {waited:?}");
            println!("{what}");
            assert_in_time(death.is_explained_by(waited), what);
        }
    }
}
