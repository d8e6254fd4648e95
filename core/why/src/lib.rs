//! Explains what happened to a VM, a volume, a host or the cluster, and why. The input is the records of all
//! hosts, and the output is a report called an account.
//!
//! Every claim cites its evidence, with host and time. If the evidence is inconclusive, the account states
//! this and lists the missing evidence. This crate does not collect the records (see shell/observe) or read the
//! logs of other systems (see tools/diagnose).
//!
//! The `fate` module determines what happened to a host. The `vm`, `host` and `volume` modules explain the
//! effect on each type of object. The `cluster` module chooses among the faults of the cluster or of one host.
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

use alloc::vec::Vec;
use cluster::Scope;

pub use alarms::KnownProblem;
pub use answer::{Claim, Evidence, Explanation, MissingEvidence, Source, Verdict, format_utc};
pub use cluster::is_stall;
pub use facts::{
    AccountFacts, HostNow, HostRecords, KernelFault, KernelMessage, LinkChange, Object, Period, Record,
    RecordedPeriod, RecorderHistory, Silence, StuckDisk, VmNow, VolumeNow,
};

/// Returns the time of the incident that the account will explain, or `None` if none is recorded. Needs only
/// events, not flight recorder data.
pub fn incident_time(facts: &AccountFacts) -> Option<u64> {
    match &facts.object {
        Object::Cluster(period) => cluster::incident_time(facts, Scope::Cluster(*period)),
        Object::Vm(vm) => vm::incident_time(facts, vm),
        Object::Host(host) => host::incident_time(facts, host),
        Object::Volume(volume) => volume::incident_time(facts, volume),
    }
}

/// Builds the account of what happened to `facts.object`, and why.
pub fn account(facts: &AccountFacts) -> Explanation {
    let (mut account, covered) = match &facts.object {
        Object::Cluster(period) => (cluster::account(facts, *period), Vec::new()),
        Object::Vm(vm) => (vm::account(facts, vm), Vec::new()),
        Object::Host(host) => host::account(facts, host),
        Object::Volume(volume) => volume::account(facts, volume),
    };
    alarms::add(facts, &mut account, &covered);
    account.finalise(facts);
    account
}
