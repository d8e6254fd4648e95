//! Access to the cluster: users, join tokens, API tokens, the certificate, and retried requests.

pub(crate) mod apply;
pub(crate) mod chain;
pub(crate) mod command;
pub(crate) mod creators;
pub(crate) mod logouts;
pub(crate) mod people;
pub(crate) mod providers;
pub(crate) mod reach;
pub(crate) mod record;
pub(crate) mod rights;

pub(crate) use apply::*;
