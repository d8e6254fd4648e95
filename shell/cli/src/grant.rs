//! `holdfast grant`.

use crate::api_token::RoleArg;
use crate::credential::{creator_text, remove_and_report};
use crate::failure::Failure;
use crate::global::Context;
use crate::{output, value};
use clap::Subcommand;
use holdfast_api::cluster::ObjectType;
use holdfast_api::users::{self, ADD_GRANT, AddGrant, DELETE_GRANT, GRANTS};

/// Give roles to users, and to the groups of login providers
#[derive(Subcommand)]
pub enum Grant {
    /// Grant a role; a person has the rights of all their grants together
    #[command(after_help = "Examples:
  holdfast grant add --user bob --role viewer
  holdfast grant add --provider corp --group helpdesk --role operator --tag office")]
    Add {
        /// A local user, or a person's subject ID at the provider
        #[arg(long, required_unless_present = "group", conflicts_with = "group")]
        user: Option<String>,
        /// A group of the provider
        #[arg(long, requires = "provider")]
        group: Option<String>,
        /// The login provider that knows the user or group
        #[arg(long, value_parser = value::name)]
        provider: Option<String>,
        /// The role to grant
        #[arg(long, value_enum)]
        role: RoleArg,
        /// Limit the role to the virtual machines with this tag
        #[arg(long, value_parser = value::name)]
        tag: Option<String>,
    },
    /// List the grants
    #[command(after_help = "Examples:\n  holdfast grant ls")]
    Ls,
    /// Show one grant
    #[command(after_help = "Examples:\n  holdfast grant show 3")]
    Show {
        /// ID of the grant
        id: u64,
    },
    /// Remove a grant, and end the sessions of its holders
    #[command(after_help = "Examples:\n  holdfast grant rm 3")]
    Rm {
        /// ID of the grant
        id: u64,
    },
}

impl Grant {
    pub fn run(self, context: &Context) -> Result<(), Failure> {
        let find =
            |id: u64| context.find(&GRANTS, ObjectType::Grant, &id.to_string(), |it| it.id.to_string());

        match self {
            Self::Add { user, group, provider, role, tag } => {
                let request = AddGrant { provider, user, group, role: role.into(), tag };
                let grant = context.send(&ADD_GRANT, (), &request)?;
                output::done(context.json(), &grant, &sentence(&grant))
            }

            Self::Ls => {
                let all = context.all_pages(&GRANTS, ())?;
                if context.json() {
                    return output::json(&all);
                }
                output::table(
                    COLUMNS,
                    all.iter().map(row).collect(),
                    "No grants; `holdfast grant add` adds one.",
                )
            }

            Self::Show { id } => {
                let grant = find(id)?;
                let more = [
                    ("created", output::time(grant.created_ms)),
                    ("creator", creator_text(&grant.created_by)),
                ];
                output::record(context.json(), &grant, COLUMNS, row(&grant), &more)
            }

            Self::Rm { id } => {
                let grant = find(id)?;
                let warning = last_admin_warning(std::slice::from_ref(&grant));
                let asking = context.about(&id.to_string(), &(sentence(&grant) + warning));
                remove_and_report(context, &format!("Grant {id} is removed.{warning}"), || {
                    asking.ask(&DELETE_GRANT, id)
                })
            }
        }
    }
}

const COLUMNS: [&str; 3] = ["GRANT", "HOLDER", "ROLE"];

pub fn role_text(users::Grant { role, tag, .. }: &users::Grant) -> String {
    tag.as_ref().map_or_else(|| role.to_string(), |tag| format!("{role} on the tag {tag}"))
}

fn row(grant: &users::Grant) -> [String; 3] {
    let parts = [("user", &grant.user), ("group", &grant.group), ("of", &grant.provider)];
    let holder = parts.iter().filter_map(|(word, name)| Some(format!("{word} {}", name.as_ref()?)));
    [grant.id.to_string(), Vec::from_iter(holder).join(" "), role_text(grant)]
}

fn sentence(grant: &users::Grant) -> String {
    let [id, holder, role] = row(grant);
    format!("Grant {id} gives {holder} the role {role}.")
}

/// Returns the sentence, after a space, that the removal of these grants needs.
pub fn last_admin_warning(grants: &[users::Grant]) -> &'static str {
    match grants.iter().any(|grant| grant.is_last_admin) {
        true => " That leaves no admin; only root on a host, or an API token, can grant that role again.",
        false => "",
    }
}
