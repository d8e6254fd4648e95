//! Tests of the threat model in docs/manual/security.md, with real daemons.

mod api;
mod audit;
mod clients;
mod expel;
mod local_accounts;
mod objects;
mod paths;
mod people;
mod tags;
mod trust;
