//! Keeps the credentials of this host current: API tokens, login links and the certificate authority.
#![forbid(unsafe_code)]

pub mod attempts;
pub mod clients;
pub mod handlers;
pub mod login_links;
pub mod oidc;
pub mod session;
pub mod token_sync;
mod totp;
pub mod trust;
