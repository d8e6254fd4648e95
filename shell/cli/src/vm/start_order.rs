//! The start order on the command line: the flags of `vm set`, and the rows of `vm show`.

use crate::value;
use clap::{Args, ValueEnum};
use holdfast_api::start_order::{ChangeStartOrder, Readiness, StartOrder};
use std::time::Duration;

/// The sign by which a virtual machine counts as ready.
#[derive(Clone, Copy, ValueEnum)]
enum Sign {
    /// Its QEMU runs the guest
    Running,
    /// Its guest agent has answered
    Agent,
}

/// The flags for the fields of [`ChangeStartOrder`].
#[derive(Args)]
pub struct StartOrderFlags {
    /// Start only when these virtual machines are ready or switched off; replaces the current list
    #[arg(long, value_name = "VM,...", value_delimiter = ',', value_parser = value::name)]
    after: Vec<String>,
    /// Also start after these virtual machines
    #[arg(long, value_name = "VM,...", value_delimiter = ',', value_parser = value::name)]
    add_after: Vec<String>,
    /// No longer start after these virtual machines
    #[arg(long, value_name = "VM,...", value_delimiter = ',', value_parser = value::name)]
    remove_after: Vec<String>,
    /// Start without waiting for other virtual machines
    #[arg(long, conflicts_with = "after")]
    no_after: bool,
    /// Start after this time even if the virtual machines of --after are not ready; initially $start_wait
    #[arg(long, value_name = "TIME", value_parser = value::duration)]
    wait: Option<Duration>,
    /// Sign by which this virtual machine counts as ready, for those that start after it; initially $readiness
    #[arg(long, value_name = "SIGN")]
    ready: Option<Sign>,
    /// Time that must pass after that sign, so that the guest's programs can start
    #[arg(long, value_name = "TIME", value_parser = value::duration)]
    ready_delay: Option<Duration>,
    /// Count as ready as soon as that sign appears
    #[arg(long, conflicts_with = "ready_delay")]
    no_ready_delay: bool,
}

impl StartOrderFlags {
    pub(super) fn change(self) -> ChangeStartOrder {
        let seconds = |time: Duration| u32::try_from(time.as_secs()).unwrap_or(u32::MAX);
        ChangeStartOrder {
            after: (self.no_after || !self.after.is_empty()).then_some(self.after),
            add_after: self.add_after,
            remove_after: self.remove_after,
            wait_seconds: self.wait.map(seconds),
            ready: self.ready.map(|sign| match sign {
                Sign::Running => Readiness::Running,
                Sign::Agent => Readiness::Agent,
            }),
            ready_delay_seconds: self.ready_delay.map(seconds).or(self.no_ready_delay.then_some(0)),
        }
    }
}

/// Returns the rows of `vm show`.
pub(super) fn rows(order: &StartOrder) -> Vec<(&'static str, String)> {
    let time = |seconds: u32| value::duration_text(seconds.into());
    let mut rows = Vec::new();
    if !order.after.is_empty() {
        rows.push((
            "starts",
            format!("after {}, with a limit of {}", order.after.join(", "), time(order.wait_seconds)),
        ));
    }
    let when = match (order.ready, order.ready_delay_seconds) {
        (Readiness::Running, 0) if order.is_ready.is_none() => return rows,
        (Readiness::Running, 0) => "when it runs".into(),
        (Readiness::Running, delay) => format!("{} after its start", time(delay)),
        (Readiness::Agent, 0) => "when its guest agent answers".into(),
        (Readiness::Agent, delay) => format!("{} after its guest agent answers", time(delay)),
    };
    let state =
        order.is_ready.map_or("nothing starts after it", |it| if it { "ready now" } else { "not ready now" });
    rows.push(("ready", format!("{when} ({state})")));
    rows
}
