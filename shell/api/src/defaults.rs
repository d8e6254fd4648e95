//! The values that the server gives to omitted fields while it parses a request (docs/design/api.md#defaults-and-dangers).
//!
//! A client leaves such a field at zero or empty, and [`is_unset`] then keeps it out of the request.

pub(crate) fn is_unset<T: Default + PartialEq>(value: &T) -> bool {
    *value == T::default()
}

pub const fn mute_seconds() -> u64 {
    4 * 3600
}

pub const fn freeze_seconds() -> u64 {
    10
}

pub const fn schedule_seconds() -> u64 {
    24 * 3600
}

pub fn backup_target() -> String {
    "default".into()
}

pub fn network() -> String {
    holdfast_settings::USER_NETWORK.into()
}
