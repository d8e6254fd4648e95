//! The HTTP server of a host: the API, the login, the web console and the metrics page.
//!
//! shell/api declares the endpoints, and `handlers` binds each of them to a function. Every request gets a response
//! within its limits, or is rejected with a typed error.
#![forbid(unsafe_code)]

mod audit;
mod connections;
mod console;
mod context;
mod delegation;
mod deletions;
mod find;
pub mod handlers;
mod host_metrics;
pub mod http;
mod idempotency;
mod lifetime;
pub mod listen;
mod locations;
mod login_pages;
mod metrics;
pub mod openapi;
mod operation;
mod pages;
mod passwords;
mod provider_login;
mod quotas;
mod routes;
mod scope;
mod session;
mod sizes;
mod target;
mod totp;
mod unknown_fields;
mod web;
