//! The long scenarios of the suites. `./x help` says which suite runs each, and after which changes.

mod alarm_faults;
mod conformance;
mod console_rules;
mod disasters;
mod first_format;
mod guard_soak;
mod guest_preparation;
mod network_faults;
mod snapshot_figures;
mod soak;
mod upgrade;
