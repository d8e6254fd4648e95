//! The way of an API request to its handler: its routes, its caller, its checks and its audit trail.

mod audit;
mod console;
pub mod context;
pub mod delegation;
pub mod deletions;
pub mod find;
mod idempotency;
pub mod lifetime;
mod locations;
pub mod operation;
pub mod passwords;
mod quotas;
pub mod races;
pub mod routes;
pub mod scope;
mod sizes;
pub mod target;
pub mod tasks;
pub mod unknown_fields;

pub use context::Context;
pub use routes::Routes;
