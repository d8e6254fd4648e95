//! A model of one segment. It has three copies, the control plane's granted and active epochs, and any number
//! of owners. All owners but one have been replaced and may not know it. The network loses, delays, reorders
//! and duplicates messages. Daemons crash, disks are wiped and read leases expire or are released.
//! Two copies may share a host. Their engines crash together, but learn of grants independently.
//!
//! The model explores the rules of `docs/replication.md` §1 and checks the invariants of §2. Omitting any
//! rule yields a history that loses or invents a write.
//!
//! Not modelled: the journal's bytes, extents and their resync, copy counts other than three, and control
//! plane faults. The simulator covers these with the real code.

pub mod checks;
mod failed_disks;
pub mod history;
pub mod mutants;
pub mod rules;
pub mod search;
pub mod state;
pub mod steps;
#[cfg(test)]
mod tests;
