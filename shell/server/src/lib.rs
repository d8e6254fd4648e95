//! The HTTP server of a host: its connections, the login pages, the web console and the metrics page.
//!
//! shell/api declares the endpoints, and each feature binds its own to functions. Every request gets a response
//! within its limits, or is rejected with a typed error.
#![forbid(unsafe_code)]

mod connections;
pub mod http;
mod login_pages;
pub mod metrics;
pub mod openapi;
mod pages;
mod provider_login;
mod web;
