//! Explains what happened to a VM, a volume, a node or the cluster, and why. The input is the records of all
//! hosts, and the output is a report called an account.
//!
//! Every claim cites its evidence, with host and time. If the evidence is inconclusive, the account states
//! this and lists the missing evidence. This crate does not collect the records (see shell/control) or read the
//! logs of other systems (see tools/diagnose).
//!
//! The `fate` module determines what happened to a host. The `vm`, `node` and `volume` modules explain the
//! effect on each type of object. The `cluster` module chooses among the faults of all objects.
#![no_std]
#![forbid(unsafe_code)]
extern crate alloc;

mod alarms;
mod answer;
mod cluster;
mod facts;
mod fate;
mod node;
mod outages;
mod vm;
mod volume;

pub use alarms::KnownProblem;
pub use answer::{Claim, Evidence, Explanation, MissingEvidence, Source, Verdict, format_utc};
pub use facts::{
    AccountFacts, HostRecords, KernelFault, KernelMessage, LinkChange, NodeNow, Object, Period, Record,
    RecordedPeriod, RecorderHistory, Silence, StuckDisk, VmNow, VolumeNow,
};

/// Returns the time of the incident that the account will explain, or `None` if none is recorded. Needs only
/// events, not flight recorder data.
pub fn incident_time(facts: &AccountFacts) -> Option<u64> {
    match &facts.object {
        Object::Cluster(period) => cluster::incident_time(facts, *period),
        Object::Vm(vm) => vm::incident_time(facts, vm),
        Object::Node(node) => node::incident_time(facts, node),
        Object::Volume(volume) => volume::incident_time(facts, volume),
    }
}

/// Builds the account of what happened to `facts.object`, and why.
pub fn account(facts: &AccountFacts) -> Explanation {
    let mut account = match &facts.object {
        Object::Cluster(period) => cluster::account(facts, *period),
        Object::Vm(vm) => vm::account(facts, vm),
        Object::Node(node) => node::account(facts, node),
        Object::Volume(volume) => volume::account(facts, volume),
    };
    alarms::add(facts, &mut account);
    account.finalise(facts);
    account
}
