//! Tests of the cluster map.

mod balance;
mod commands;
mod common;
mod copies;
mod damage;
mod differences;
mod disk_errors;
mod evacuate;
mod exchange;
mod headroom;
mod locality;
mod lost;
mod pair;
mod random;
mod recover;
mod replace;
mod salvage;
mod scrub;
mod space;
mod spreading;
mod takeover;
mod trust;
