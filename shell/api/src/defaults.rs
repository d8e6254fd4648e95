//! The values that the server gives to omitted fields while it parses a request (docs/design/api.md#defaults-and-dangers).
//!
//! A client leaves such a field at zero or empty, and [`is_unset`] then keeps it out of the request. The module also
//! words all defaults, for `--help`, the OpenAPI document and the console's forms. A description names one as `$copies`.

use crate::cluster::Severity;
use crate::endpoint::Role;
use crate::size;
use crate::vms::{DiskBus, InterfaceModel, VmSettings};
use holdfast_settings::{DEFAULT_COPIES, DEFAULT_WAIT_SECONDS, REHEARSAL_WAIT_SECONDS, Readiness};
use serde::Serialize;

pub use holdfast_settings::DEFAULT_POOL;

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

/// Lowest severity that a new notification target receives.
pub const MIN_SEVERITY: Severity = Severity::Warning;
pub const GROUPS_CLAIM: &str = "groups";
pub const NAME_CLAIM: &str = "preferred_username";
/// Scopes that a login requests, as far as its provider offers them.
pub const LOGIN_SCOPES: [&str; 3] = ["profile", "email", "groups"];
/// Time within which the cluster shuts down.
pub const SHUTDOWN_DEADLINE_SECONDS: u64 = 300;
/// Time for which the start after a shutdown waits for missing hosts.
pub const SHUTDOWN_WAIT_SECONDS: u64 = 600;
/// Time that a host gets for its reboot in an update.
pub const REBOOT_SECONDS: u64 = 1800;
/// Period that a query for statistics covers.
pub const STATS_HOURS: u16 = 1;

/// Returns the name and the text of each default.
pub fn texts() -> Vec<(&'static str, String)> {
    let vm = VmSettings::default();
    vec![
        ("backup_target", backup_target()),
        ("boot_time", duration(REHEARSAL_WAIT_SECONDS)),
        ("bus", word(DiskBus::default())),
        ("chunk_size", size::show(holdfast_backup_core::DEFAULT_CHUNK_BYTES)),
        (
            "copies",
            format!(
                "{DEFAULT_COPIES}, or the number of hosts if that is smaller; a tie-breaker does not count"
            ),
        ),
        ("cpu_model", vm.cpu),
        ("cpus", vm.cpus.to_string()),
        ("freeze_time", duration(freeze_seconds())),
        ("groups_claim", GROUPS_CLAIM.into()),
        ("ha", if vm.high_availability { "on" } else { "off" }.into()),
        ("freezes", if vm.freeze { "on" } else { "off" }.into()),
        ("interval", duration(schedule_seconds())),
        ("login_scopes", format!("those that the provider offers of {}", LOGIN_SCOPES.join(", "))),
        ("memory", size::show(vm.memory)),
        ("min_severity", word(MIN_SEVERITY)),
        ("model", word(InterfaceModel::default())),
        ("mute_time", duration(mute_seconds())),
        ("name_claim", NAME_CLAIM.into()),
        ("network", network()),
        ("physical_block_size", vm.physical_block_size.to_string()),
        ("pool", DEFAULT_POOL.into()),
        ("reboot_time", duration(REBOOT_SECONDS)),
        ("reboots", word(crate::update::UpdateReboot::default())),
        ("role", word(Role::default())),
        ("readiness", word(Readiness::default())),
        ("start_wait", duration(DEFAULT_WAIT_SECONDS.into())),
        ("shutdown_deadline", duration(SHUTDOWN_DEADLINE_SECONDS)),
        ("shutdown_wait", duration(SHUTDOWN_WAIT_SECONDS)),
        ("stats_hours", STATS_HOURS.to_string()),
    ]
}

/// Replaces each `$name` in a description with the text of that default.
pub fn fill(description: &str) -> String {
    texts().iter().fold(description.to_owned(), |all, (name, text)| all.replace(&format!("${name}"), text))
}

fn word(value: impl Serialize) -> String {
    serde_json::json!(value).as_str().unwrap_or_default().into()
}

fn duration(seconds: u64) -> String {
    match (seconds % 3600, seconds % 60) {
        (0, _) => format!("{}h", seconds / 3600),
        (_, 0) => format!("{}m", seconds / 60),
        _ => format!("{seconds}s"),
    }
}
