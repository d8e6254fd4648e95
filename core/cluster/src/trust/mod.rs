//! The trust reset, which replaces every host key, the certificate authority and all tokens (docs/design/security.md#trust-reset).

pub(crate) mod apply;
pub(crate) mod command;
pub(crate) mod record;
pub(crate) mod steps;
