//! `holdfast network show user` and `holdfast network set user`.

use crate::failure::Failure;
use crate::global::Context;
use crate::{output, value};
use clap::Args;
use holdfast_api::networks::{CHANGE_USER_NETWORK, ChangeUserNetwork, USER_NETWORK, UserNetwork};

/// The options of `network set` that only the built-in network has.
#[derive(Args)]
#[group(skip)]
#[command(next_help_heading = "The built-in network `user`")]
pub struct ReachFlags {
    /// Private ranges that guests reach, such as 10.20.0.0/16,10.30.0.7; they replace the present ones
    #[arg(long, value_name = "RANGES", value_delimiter = ',', group = "change")]
    ranges: Option<Vec<String>>,
    /// Add these ranges
    #[arg(long, value_name = "RANGES", value_delimiter = ',', group = "change")]
    add_ranges: Vec<String>,
    /// Remove these ranges
    #[arg(long, value_name = "RANGES", value_delimiter = ',', group = "change")]
    remove_ranges: Vec<String>,
    /// Remove all ranges
    #[arg(long, group = "change", conflicts_with_all = ["ranges", "add_ranges", "remove_ranges"])]
    no_ranges: bool,
    /// End the wide reach that these virtual machines have kept from version 0.2
    #[arg(long, value_name = "VMS", value_delimiter = ',', value_parser = value::name, group = "change")]
    narrow: Vec<String>,
    /// End it for all virtual machines
    #[arg(long, group = "change", conflicts_with = "narrow")]
    narrow_all: bool,
}

impl ReachFlags {
    pub fn into_request(self) -> ChangeUserNetwork {
        let Self { ranges, add_ranges, remove_ranges, no_ranges, narrow, narrow_all } = self;
        let ranges = ranges.or(no_ranges.then(Vec::new));
        ChangeUserNetwork { ranges, add_ranges, remove_ranges, narrow, narrow_all }
    }
}

pub fn show(context: &Context) -> Result<(), Failure> {
    let network = context.ask(&USER_NETWORK, ())?;
    output::done(context.json(), &network, &text(&network))
}

pub fn set(context: &Context, request: &ChangeUserNetwork, dry_run: bool) -> Result<(), Failure> {
    let network = context.dry_run(dry_run).send(&CHANGE_USER_NETWORK, (), request)?;
    let end = if dry_run { "Nothing was changed." } else { "Running guests follow within seconds." };
    output::done(context.json(), &network, &format!("{}\n{end}", text(&network)))
}

fn text(network: &UserNetwork) -> String {
    let mut rows = vec![
        ("name", holdfast_settings::USER_NETWORK.to_owned()),
        ("reaches", "public addresses, and DNS at the host's name servers".to_owned()),
    ];
    rows.extend(network.ranges.iter().map(|range| ("range", range.clone())));
    rows.extend(network.wide_vms.iter().map(|vm| ("wide reach", vm.clone())));

    let mut text = output::fields(12, &rows);
    if !network.wide_vms.is_empty() {
        text += "\nA VM with the wide reach also gets to all other private ranges, and to all ports of the name servers.\n\
                 List the ranges that it needs, and end that with `holdfast network set user --narrow VM`.";
    }
    text
}
