//! The services of volumes: sessions, reservations, checks, scrubs, and the proposals of segment owners.

pub mod check;
pub mod losses;
pub mod proposals;
pub mod reservations;
pub mod scrub;
pub mod sessions;
