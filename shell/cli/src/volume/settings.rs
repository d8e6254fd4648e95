//! `holdfast volume set`.

use super::{changed_copies_text, set_copies};
use crate::failure::Failure;
use crate::global::Context;
use crate::{output, value};
use clap::{ArgGroup, Args};
use holdfast_api::snapshots::SubjectType;
use holdfast_api::volumes::{CHANGE_CLIENTS, ChangeClients, VOLUME, Volume};

/// The options of `volume set`.
#[derive(Args)]
#[command(group = ArgGroup::new("change").required(true).multiple(true))]
pub struct Set {
    /// Volume name
    #[arg(value_parser = value::stored_volume)]
    name: String,
    /// Number of copies, on separate hosts
    #[arg(long, group = "change", value_parser = clap::value_parser!(u8).range(1..=5))]
    #[arg(conflicts_with_all = ["clients", "add_clients", "remove_clients"])]
    copies: Option<u8>,
    /// Replace the clients that may open the volume; '' removes all
    #[arg(long, value_name = "CLIENTS", value_delimiter = ',', group = "change")]
    clients: Option<Vec<String>>,
    /// Add these clients
    #[arg(long, value_name = "CLIENTS", value_delimiter = ',', group = "change")]
    add_clients: Vec<String>,
    /// Remove these clients; their sessions end at once
    #[arg(long, value_name = "CLIENTS", value_delimiter = ',', group = "change")]
    remove_clients: Vec<String>,
}

impl Set {
    pub fn run(self, context: &Context) -> Result<(), Failure> {
        let Set { name, copies, clients, add_clients, remove_clients } = self;
        if let Some(copies) = copies {
            let changed = set_copies(context, SubjectType::Volume, &name, copies)?;
            return output::done(context.json(), &changed, &changed_copies_text(&changed, copies));
        }

        let old = context.ask(&VOLUME, &name)?.volume.clients;
        let volume =
            context.send(&CHANGE_CLIENTS, &name, &ChangeClients { clients, add_clients, remove_clients })?;
        let removed = crate::lists::removed_text("clients", &old, &volume.clients);
        let text =
            format!("The clients of volume {} are now: {}.{removed}", volume.name, clients_text(&volume));
        output::done(context.json(), &volume, &text)
    }
}

pub fn clients_text(volume: &Volume) -> String {
    if volume.clients.is_empty() {
        "none but root on a host".into()
    } else {
        output::printable(&volume.clients.join(", "))
    }
}
