//! A cluster whose hosts have guest networks, for tests of the network checks. Use it inside [`namespaces::isolated`].

use crate::cluster::{Cluster, Options};
use crate::diagnosis::{faults_of, leads_with};
use crate::ovs::OpenVswitch;
use crate::wait::{LIMIT, wait_for};
use crate::{namespaces, record_measurement, succeed, until};
use serde_json::Value;
use std::time::{Duration, Instant};

/// The time within which an alarm should name a network fault.
const GOAL: Duration = Duration::from_secs(60);

/// Runs a shell script on a host.
pub fn on_host(host: usize, script: &str) -> String {
    succeed("ip", &["netns", "exec", &namespaces::name(host), "sh", "-ec", script])
}

/// Runs a shell script on the switch. A host's ports there are `port1` for the storage, and `DEVICE-1`.
pub fn on_switch(script: &str) {
    succeed("ip", &["netns", "exec", "switch", "sh", "-ec", script]);
}

/// Makes a port of the switch drop the frames from its host that match an nftables expression.
pub fn drop_from(port: &str, frames: &str) {
    on_switch(&format!(
        "nft 'table netdev faults {{ chain {port} {{ type filter hook ingress device \"{port}\" priority 0; {frames} drop; }}; }}'"
    ));
}

/// Starts three hosts with only the storage network.
pub fn three_hosts() -> Cluster {
    Cluster::with(Options { namespaces: true, ..Options::new(3) })
}

impl Cluster {
    /// Adds the network `lan` on a Linux bridge over `eth1`. Adds `dmz` (VLAN 20) and `edge` (VLANs 30 to 33) on the
    /// Open vSwitch bridge `vs0` over `eth2`. Waits until they are tested.
    pub fn add_guest_networks(&self) -> Vec<OpenVswitch> {
        let all = Vec::from_iter(1..=self.size());
        ["eth1", "eth2"].iter().for_each(|device| self.namespaces().plug(&all, device));
        let switches = Vec::from_iter(all.iter().map(|host| OpenVswitch::start(*host, self.folder())));
        switches.iter().for_each(|switch| switch.add_bridge("vs0", "eth2"));
        self.cli(1, &["network", "add", "lan", "--uplink", "eth1"]);
        self.cli(1, &["network", "add", "dmz", "--bridge", "vs0", "--vlan", "20"]);
        self.cli(1, &["network", "add", "edge", "--bridge", "vs0", "--trunk", "30-33"]);
        self.wait_networks_ok();
        switches
    }

    /// Returns the last results of the network checks, from the first host that has them.
    pub fn network_check(&self) -> Value {
        let ask = |host| crate::socket::request(self.dir(host), "GET", "/v1/network-check", "");
        wait_for("the results of the network checks", LIMIT, || (1..=self.size()).find_map(ask))
    }

    /// Waits until every network is tested on every host, without a fault.
    pub fn wait_networks_ok(&self) {
        let mut last = Value::Null;
        until("every network is ok", LIMIT, || {
            let mut check = self.network_check();
            check["round"].take();
            if std::mem::replace(&mut last, check) != last {
                println!("{last}");
            }
            let text = last.to_string();
            last["faults"][0].is_null()
                && text.matches(r#""state":"#).count() == text.matches(r#""state":"ok""#).count()
        });
    }

    /// Waits until the checks have made further rounds.
    pub fn wait_network_rounds(&self, count: usize) {
        for _ in 0..count {
            let round = self.network_check()["round"].take();
            until("another round of the network checks", LIMIT, || self.network_check()["round"] != round);
        }
    }

    /// Returns the code and subject of every network alarm so far, sorted.
    pub fn network_alarms(&self) -> Vec<String> {
        let all = self.query_any(&["alarm", "ls", "--all"]);
        let name = |alarm: &Value| {
            let code = alarm["code"].as_str()?;
            holdfast_alarm::Code::named(code)?
                .is_network_fault()
                .then_some(format!("{code} {}", alarm["subject"]["id"].as_str()?))
        };
        let mut names = Vec::from_iter(all.as_array().expect("a list").iter().filter_map(name));
        names.sort();
        names
    }

    /// Waits for an alarm with `words`, and records the time since the fault `began`. Checks that `holdfast why` begins
    /// with the same, for the cluster and for `host`.
    pub fn wait_named(&self, began: Instant, host: usize, code: &str, words: &str) {
        let mut seen = Vec::new();
        until(&format!("the alarm {code} says {words:?}"), LIMIT, || {
            let all = self.query_any(&["alarm", "ls"]);
            for alarm in all.as_array().expect("a list").iter().filter(|alarm| alarm["code"] == code) {
                let summary = alarm["summary"].to_string();
                if !seen.contains(&summary) {
                    println!("{code}: {summary}");
                    seen.push(summary);
                }
            }
            seen.iter().any(|summary| summary.contains(words))
        });
        record_measurement(format!("until the alarm {code} says {words:?}"), began.elapsed(), GOAL);
        self.wait_leading(&["why"], &[words]);
        self.wait_leading(&["why", &format!("host:{host}")], &[words]);
    }

    /// Waits until a question leads with all of `words`, and returns the answer. Only the other network alarms of the
    /// test, and the faults of a busy machine, may come before.
    pub fn wait_leading(&self, question: &[&str], words: &[&str]) -> Value {
        let mut last = Vec::new();
        wait_for(&format!("{question:?} begins with {words:?}"), LIMIT, || {
            let alarms = self.query_any(&["alarm", "ls", "--all"]);
            let others = alarms.as_array().expect("a list").iter().filter_map(|alarm| {
                let is_of_network = holdfast_alarm::Code::named(alarm["code"].as_str()?)?.is_network_fault();
                alarm["summary"].as_str().filter(|summary| is_of_network && !summary.contains(words[0]))
            });

            let answer = self.query_any(question);
            let mut faults = faults_of(&answer);
            if faults != last {
                println!("{question:?}: {faults:?}");
                last.clone_from(&faults);
            }
            faults.retain(|fault| {
                fault.contains(words[0]) || !others.clone().any(|other| fault.contains(other))
            });
            leads_with(&faults, words).then_some(answer)
        })
    }
}
