//! `holdfast domain`.

use crate::failure::Failure;
use crate::global::Context;
use crate::output;
use clap::Subcommand;
use holdfast_api::domains::{CHANGE_DOMAINS, ChangeDomains};

/// Survive the failure of a whole rack or room
#[derive(Subcommand)]
pub enum Domain {
    /// Place copies, votes and spare memory such that any one failure domain may fail
    #[command(after_help = "Examples:
  holdfast domain spread on
  holdfast domain spread off")]
    Spread {
        /// With off, no copy moves back
        #[arg(value_parser = ["on", "off"])]
        state: String,
    },
}

impl Domain {
    pub fn run(self, context: &Context) -> Result<(), Failure> {
        let Domain::Spread { state } = self;
        let done = context.send(&CHANGE_DOMAINS, (), &ChangeDomains { spread: state == "on" })?;
        output::done(context.json(), &done, &format!("The spreading over failure domains is {state}."))
    }
}
