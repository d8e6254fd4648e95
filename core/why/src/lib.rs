//! Explains what happened to a VM, a volume, a host or the cluster, and why. The input is the records of all
//! hosts, and the output is a report called an account.
//!
//! Every claim cites its evidence, with host and time. If the evidence is inconclusive, the account states
//! this and lists the missing evidence. This crate does not collect the records (see shell/control) or read the
//! logs of other systems (see tools/diagnose).
//!
//! The `fate` module determines what happened to a host. The `vm`, `host` and `volume` modules explain the
//! effect on each type of object. The `cluster` module chooses among the faults of all objects.
#![no_std]
#![forbid(unsafe_code)]
extern crate alloc;

mod alarms;
mod answer;
mod cluster;
mod facts;
mod fate;
mod host;
mod outages;
mod vm;
mod volume;

pub use alarms::KnownProblem;
pub use answer::{Claim, Evidence, Explanation, MissingEvidence, Source, Verdict, format_utc};
pub use facts::{
    AccountFacts, HostNow, HostRecords, KernelFault, KernelMessage, LinkChange, Object, Period, Record,
    RecordedPeriod, RecorderHistory, Silence, StuckDisk, VmNow, VolumeNow,
};

/// Returns the time of the incident that the account will explain, or `None` if none is recorded. Needs only
/// events, not flight recorder data.
pub fn incident_time(facts: &AccountFacts) -> Option<u64> {
    match &facts.object {
        Object::Cluster(period) => cluster::incident_time(facts, *period),
        Object::Vm(vm) => vm::incident_time(facts, vm),
        Object::Host(host) => host::incident_time(facts, host),
        Object::Volume(volume) => volume::incident_time(facts, volume),
    }
}

/// Builds the account of what happened to `facts.object`, and why.
pub fn account(facts: &AccountFacts) -> Explanation {
    let mut account = match &facts.object {
        Object::Cluster(period) => cluster::account(facts, *period),
        Object::Vm(vm) => vm::account(facts, vm),
        Object::Host(host) => host::account(facts, host),
        Object::Volume(volume) => volume::account(facts, volume),
    };
    alarms::add(facts, &mut account);
    account.finalise(facts);
    account
}
