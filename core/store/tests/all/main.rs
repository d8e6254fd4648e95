//! Tests of the store on a simulated disk.

mod bulk;
mod common;
mod damage;
mod discards;
mod dropped_copies;
mod errors;
mod exhaustion;
mod journal;
mod one_checksum;
mod pages;
mod power;
mod sharing;
mod snapshots;
mod space;
mod store;
