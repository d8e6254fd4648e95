//! `holdfast login-provider`.

use crate::certificate::read_pem;
use crate::credential::remove_and_report;
use crate::failure::Failure;
use crate::global::Context;
use crate::{output, value};
use clap::Subcommand;
use holdfast_api::cluster::ObjectType;
use holdfast_api::login_providers::{
    self as api, ADD_LOGIN_PROVIDER, AddLoginProvider, LOGIN_PROVIDERS, REMOVE_LOGIN_PROVIDER,
    SET_LOGIN_PROVIDER, SetLoginProvider,
};
use std::path::PathBuf;

/// Let people log in at an OpenID Connect provider (single sign-on)
#[derive(Subcommand)]
pub enum LoginProvider {
    /// Check a provider and offer it on the login form; its people have no role until their group gets one
    #[command(after_help = "Examples:
  holdfast login-provider add corp --issuer https://id.example.org --client-id holdfast --secret-file secret.txt")]
    Add {
        /// Provider name: 1 to 63 characters from a-z, 0-9 and inner hyphens
        #[arg(value_parser = value::name)]
        name: String,
        /// The provider's issuer URL, without /.well-known/openid-configuration
        #[arg(long, value_name = "URL")]
        issuer: String,
        /// The cluster's client ID at the provider
        #[arg(long, value_name = "ID")]
        client_id: String,
        /// File with the client's secret
        #[arg(long, value_name = "FILE")]
        secret_file: PathBuf,
        /// PEM file with the private authority that has signed the provider's certificate
        #[arg(long, value_name = "FILE")]
        ca: Option<PathBuf>,
        /// Claim that lists a person's groups; dots lead into nested objects [default: $groups_claim]
        #[arg(long, value_name = "CLAIM")]
        groups_claim: Option<String>,
        /// Claim that names a person in events [default: $name_claim]
        #[arg(long, value_name = "CLAIM")]
        name_claim: Option<String>,
        /// Scopes to request besides openid, separated by spaces [default: $login_scopes]
        #[arg(long)]
        scopes: Option<String>,
        /// Check the provider, but change nothing
        #[arg(long)]
        dry_run: bool,
    },
    /// List the providers
    #[command(after_help = "Examples:
  holdfast login-provider ls")]
    Ls,
    /// Show a provider's settings and redirect URL, without its secret
    #[command(after_help = "Examples:
  holdfast login-provider show corp")]
    Show {
        /// Provider name
        name: String,
    },
    /// Check a provider with new settings, and use them for the next logins
    #[command(after_help = "Examples:
  holdfast login-provider set corp --secret-file new-secret.txt
  holdfast login-provider set corp --groups-claim realm_access.roles
  holdfast login-provider set corp --dry-run")]
    Set {
        /// Provider name
        name: String,
        /// The cluster's client ID at the provider
        #[arg(long, value_name = "ID")]
        client_id: Option<String>,
        /// File with the client's secret
        #[arg(long, value_name = "FILE")]
        secret_file: Option<PathBuf>,
        /// PEM file with the private authority that has signed the provider's certificate
        #[arg(long, value_name = "FILE")]
        ca: Option<PathBuf>,
        /// Trust the authorities of each host's system instead of a private one
        #[arg(long, conflicts_with = "ca")]
        no_ca: bool,
        /// Claim that lists a person's groups; dots lead into nested objects
        #[arg(long, value_name = "CLAIM")]
        groups_claim: Option<String>,
        /// Claim that names a person in events
        #[arg(long, value_name = "CLAIM")]
        name_claim: Option<String>,
        /// Scopes to request besides openid, separated by spaces
        #[arg(long)]
        scopes: Option<String>,
        /// Check the provider, but change nothing
        #[arg(long)]
        dry_run: bool,
    },
    /// Remove a provider and the grants of its groups, and log its people out
    #[command(after_help = "Examples:
  holdfast login-provider rm corp")]
    Rm {
        /// Provider name
        name: String,
    },
}

impl LoginProvider {
    pub fn run(self, context: &Context) -> Result<(), Failure> {
        match self {
            Self::Add {
                name,
                issuer,
                client_id,
                secret_file,
                ca,
                groups_claim,
                name_claim,
                scopes,
                dry_run,
            } => {
                let client_secret = value::read_secret(Some(&secret_file))?.unwrap_or_default();
                let ca = ca.map(read_pem).transpose()?;
                let request = AddLoginProvider {
                    name,
                    issuer,
                    client_id,
                    client_secret,
                    ca,
                    groups_claim,
                    name_claim,
                    scopes,
                };

                let added = context.dry_run(dry_run).send(&ADD_LOGIN_PROVIDER, (), &request)?;
                let api::LoginProvider { name, redirect_url, .. } = &added;
                let text = format!(
                    "Login provider {name} is added. Register this redirect URL there:\n  {redirect_url}\n\
                     Nobody gets in until `holdfast grant add` gives one of its groups a role."
                );
                output::done(context.json(), &added, if dry_run { CHECKED } else { &text })
            }

            Self::Ls => {
                let all = context.all_pages(&LOGIN_PROVIDERS, ())?;
                if context.json() {
                    return output::json(&all);
                }
                output::table(
                    COLUMNS,
                    all.iter().map(row).collect(),
                    "No login providers; `holdfast login-provider add` adds one.",
                )
            }

            Self::Show { name } => {
                let it =
                    context.find(&LOGIN_PROVIDERS, ObjectType::LoginProvider, &name, |it| it.name.clone())?;
                let more = [
                    ("redirect URL", it.redirect_url.clone()),
                    ("authority", if it.ca.is_some() { "private" } else { "those of the system" }.into()),
                    ("scopes", format!("openid {}", it.scopes)),
                    ("groups claim", it.groups_claim.clone()),
                    ("name claim", it.name_claim.clone()),
                    ("created", output::time(it.created_ms)),
                ];
                output::record(context.json(), &it, COLUMNS, row(&it), &more)
            }

            Self::Set {
                name,
                client_id,
                secret_file,
                ca,
                no_ca,
                groups_claim,
                name_claim,
                scopes,
                dry_run,
            } => {
                let client_secret = value::read_secret(secret_file.as_deref())?;
                let ca = ca.map(read_pem).transpose()?.or(no_ca.then(String::new));
                let request =
                    SetLoginProvider { client_id, client_secret, ca, groups_claim, name_claim, scopes };

                let changed = context.dry_run(dry_run).send(&SET_LOGIN_PROVIDER, &name, &request)?;
                let text = format!("The next logins at {name} use these settings.");
                output::done(context.json(), &changed, if dry_run { CHECKED } else { &text })
            }

            Self::Rm { name } => {
                let remove = || context.ask(&REMOVE_LOGIN_PROVIDER, &name);
                remove_and_report(context, &format!("Login provider {name} is removed."), remove)
            }
        }
    }
}

const CHECKED: &str = "The provider answers, and does not refuse the client. Nothing was changed.";
const COLUMNS: [&str; 4] = ["PROVIDER", "ISSUER", "CLIENT", "LOGINS"];

fn row(provider: &api::LoginProvider) -> [String; 4] {
    let logins = if provider.needs_secret { "off until a secret is set" } else { "on" };
    [provider.name.clone(), provider.issuer.clone(), provider.client_id.clone(), logins.into()]
}
