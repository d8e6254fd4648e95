//! What happened to a virtual machine, a volume or a node, and why: facts of all hosts in, an account out.
//!
//! Promises: every claim has the evidence that carries it, with its host and time; where nothing decides, the account says so and names
//! what would. It does not: ask hosts for their facts (shell/node does), or read logs of others (tools/diagnose does).
//!
//! The rules are plain: `fate` says what became of a host, and `vm`, `node` and `volume` what that did to each of them.
#![no_std]
#![forbid(unsafe_code)]
extern crate alloc;

mod answer;
mod facts;
mod fate;
mod node;
mod vm;
mod volume;

pub use answer::{Account, Claim, Evidence, Missing, Source, Verdict, format_utc};
pub use facts::{
    AccountFacts, Event, HostRecords, KernelMessage, LinkChange, NodeNow, Object, RecordedPeriod,
    RecorderHistory, Silence, StuckDisk, VmNow, VolumeNow,
};

/// When that of importance happened to the object which the account is about. None: nothing is on record. It takes no more than events.
pub fn incident_time(facts: &AccountFacts) -> Option<u64> {
    match &facts.object {
        Object::Vm(vm) => vm::incident_time(facts, vm),
        Object::Node(node) => node::incident_time(facts, node),
        Object::Volume(volume) => volume::incident_time(facts, volume),
    }
}

/// What happened, and why.
pub fn account(facts: &AccountFacts) -> Account {
    let mut account = match &facts.object {
        Object::Vm(vm) => vm::account(facts, vm),
        Object::Node(node) => node::account(facts, node),
        Object::Volume(volume) => volume::account(facts, volume),
    };
    account.finalise(facts);
    account
}
