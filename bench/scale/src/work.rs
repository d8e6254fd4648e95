//! Measures the work that a daemon does on a map, by calling the same functions as the daemon. The times include no
//! waiting for other hosts or for disks.

use crate::cluster::{Cluster, new_vm};
use crate::median_time;
use holdfast_agent::{HostFeatures, launch};
use holdfast_alarm::{AlarmRegistry, Debouncer, Problem};
use holdfast_api::watch::Objects;
use holdfast_cluster::{SingleCommand, VmCommand};
use holdfast_director::fit::{Demand, check_fit};
use holdfast_health::{HealthFacts, SegmentHealth, problems};
use holdfast_host::reports::{Plugged, ProcessReport, ProcessState, Reports};
use holdfast_host::view;
use holdfast_observe::handlers::watch::WatchedState;
use holdfast_types::HostId;
use std::collections::BTreeMap;
use std::time::Duration;

const ME: HostId = HostId(1);

fn health(cluster: &Cluster) -> (SegmentHealth, Vec<Problem>) {
    let facts = HealthFacts { now: cluster.clock(), ..HealthFacts::from_map(&cluster.map, ME) };
    let problems = problems(&facts);
    (facts.segments.into_owned(), problems)
}

pub fn decision(cluster: &Cluster) -> Duration {
    let mut cluster = cluster.clone();
    median_time(|| cluster.decide())
}

/// Measures the search for a VM to move, which the leader adds to a decision every few seconds.
pub fn next_move(cluster: &Cluster) -> Duration {
    median_time(|| holdfast_director::moves::Plan::new(&cluster.map, true).next())
}

pub fn alarm_check(cluster: &Cluster) -> Duration {
    median_time(|| {
        Debouncer::default().evaluate(cluster.clock(), &health(cluster).1, &AlarmRegistry::default())
    })
}

/// Measures building the state of an open console, and finding out what to send.
pub fn console_update(cluster: &Cluster) -> Duration {
    let map = &cluster.map;
    let mut reports = Reports::new();
    for (vm, run) in map.vms.values().filter_map(|vm| Some((vm, vm.run?))) {
        let report = ProcessReport {
            plugged: Plugged::of(&launch(map, &HostFeatures::default(), vm, run.process)),
            process: run.process.0,
            state: ProcessState::Running,
            interfaces: Vec::new(),
            drops: Vec::new(),
        };
        reports.entry(run.host).or_default().push(report);
    }

    let objects = || -> Objects {
        let (segments, problems) = health(cluster);
        let leader = Some(ME);
        let summary = view::cluster_summary(map, &segments, leader, None, ME, problems);
        let segments = &segments;
        let reports = &reports;
        let progress = BTreeMap::new();
        let clock = cluster.clock();
        WatchedState { map, segments, summary, leader, voters: Vec::new(), reports, progress, clock }
            .objects()
    };

    let before = objects();
    median_time(|| objects().changed_since(&before))
}

/// Measures building the answer to `GET /v1/status`, including its JSON text.
pub fn status(cluster: &Cluster) -> Duration {
    median_time(|| {
        let (segments, problems) = health(cluster);
        serde_json::to_vec(&view::status(&cluster.map, &segments, Some(ME), &[], None, ME, problems))
    })
}

/// Measures choosing a host for a new VM, checking the failover capacity, and creating the VM.
pub fn vm_run(cluster: &Cluster) -> Duration {
    let mut new = new_vm(cluster.map.vms.len());
    median_time(|| {
        new.hosts = holdfast_director::new_vm::expected_hosts(&cluster.map, &new);
        let fits = check_fit(&cluster.map, Demand::New(&new), cluster.clock()).is_ok();
        cluster.clone().commit([SingleCommand::Vm(VmCommand::Create(new.clone().into()))]);
        fits
    })
}
