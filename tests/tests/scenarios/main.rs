//! Long scenarios. `./x test` leaves them out, and each has its own command in `./x help`.

mod alarm_faults;
mod console_rules;
mod disasters;
mod guard_soak;
mod network_faults;
mod snapshot_figures;
mod soak;
mod upgrade;
