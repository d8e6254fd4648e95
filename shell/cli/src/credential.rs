//! `holdfast credential`, and the report on what a removed admin leaves behind.

use crate::failure::Failure;
use crate::global::Context;
use crate::output;
use clap::Subcommand;
use holdfast_api::credentials::{
    self as api, ADOPT_CREDENTIAL, AdoptCredential, CREDENTIALS, JOIN_TOKEN_KIND,
};
use serde::Serialize;

const HOW_TO_REVIEW: &str =
    "Revoke those that you do not trust. Keep the others with `holdfast credential adopt KIND NAME`.";

/// List all ways into the cluster, and who has created them
#[derive(Subcommand)]
pub enum Credential {
    /// List the tokens, users, grants and other credentials, each with the command that revokes it
    #[command(after_help = "Examples:
  holdfast credential ls
  holdfast credential ls --orphaned")]
    Ls {
        /// List only those that need a review, because somebody behind them has left or is unknown
        #[arg(long)]
        orphaned: bool,
    },
    /// Keep credentials that you have reviewed, and take the place of their creator
    ///
    /// This changes no secret. Replace a secret that a former admin may know, instead of adopting it.
    #[command(after_help = "Examples:
  holdfast credential adopt user bob carol
  holdfast credential adopt grant 2")]
    Adopt {
        /// The kind, as `credential ls` shows it
        kind: String,
        /// The names or IDs, as `credential ls` shows them
        #[arg(required = true, value_name = "NAME")]
        names: Vec<String>,
    },
}

impl Credential {
    pub fn run(self, context: &Context) -> Result<(), Failure> {
        match self {
            Self::Ls { orphaned } => list(context, orphaned),
            Self::Adopt { kind, names } => adopt(context, &kind, &names),
        }
    }
}

fn list(context: &Context, only_orphaned: bool) -> Result<(), Failure> {
    let mut all = context.all_pages(&CREDENTIALS, ())?;
    all.retain(|it| it.is_orphaned || !only_orphaned);
    let text = match (all.is_empty(), only_orphaned) {
        (true, true) => "No orphaned credentials.".to_owned(),
        (true, false) => "No credentials but the admin token.".to_owned(),
        (false, true) => format!("{}\n{HOW_TO_REVIEW}", table(&all)),
        (false, false) => table(&all),
    };
    output::done(context.json(), &all, &text)
}

fn adopt(context: &Context, kind: &str, names: &[String]) -> Result<(), Failure> {
    let mut adopted = Vec::new();
    for name in names {
        let request = AdoptCredential { kind: kind.into(), name: name.clone() };
        context.send(&ADOPT_CREDENTIAL, (), &request)?;
        adopted.push(request);
        // A later name may fail, so each success is printed at once.
        if !context.json() {
            output::line(&format!("The credential {kind} {name} is adopted."))?;
        }
    }
    if context.json() { output::json(&adopted) } else { Ok(()) }
}

/// The effect of a removal on the credentials that others use.
#[derive(Serialize)]
struct Leftovers {
    revoked_join_tokens: Vec<String>,
    /// The credentials that the removal has orphaned.
    orphaned: Vec<api::Credential>,
    /// The usable join tokens whose creator is unknown.
    unattributed_join_tokens: Vec<api::Credential>,
    /// Number of other credentials that were orphaned earlier, or whose creator is unknown.
    others_to_review: usize,
}

/// Runs `remove`, which takes somebody's access away. Then prints `done`, and the credentials that they had created.
pub fn remove_and_report<T>(
    context: &Context,
    done: &str,
    remove: impl FnOnce() -> Result<T, Failure>,
) -> Result<(), Failure> {
    // The removal must not depend on the list, because callers may remove their own access.
    let list = || context.all_pages(&CREDENTIALS, ()).ok();
    let before = list();
    remove()?;
    let Some((before, after)) = before.zip(list()) else {
        let text = format!(
            "{done}\nThe credentials that stay could not be listed. An admin should run `holdfast credential ls`."
        );
        return output::done(context.json(), &holdfast_api::endpoint::Empty {}, &text);
    };
    let leftovers = Leftovers::between(&before, after);
    output::done(context.json(), &leftovers, &format!("{done}{}", leftovers.text()))
}

impl Leftovers {
    fn between(before: &[api::Credential], after: Vec<api::Credential>) -> Self {
        let is_join_token = |it: &api::Credential| it.kind == JOIN_TOKEN_KIND;
        let is_revoked = |old: &&api::Credential| {
            is_join_token(old) && !after.iter().any(|it| is_join_token(it) && it.name == old.name)
        };
        let revoked_join_tokens = before.iter().filter(is_revoked).map(|it| it.name.clone()).collect();

        // A credential that was orphaned before is shown again if it has lost another link.
        let is_affected = |it: &api::Credential| {
            let old = before.iter().find(|old| old.kind == it.kind && old.name == it.name);
            it.departed.len() > old.map_or(0, |old| old.departed.len())
        };
        let (orphaned, rest): (Vec<_>, Vec<_>) =
            after.into_iter().filter(|it| it.is_orphaned).partition(is_affected);
        let (unattributed_join_tokens, others): (Vec<_>, Vec<_>) =
            rest.into_iter().partition(|it| is_join_token(it) && it.created_by.is_none());
        Self { revoked_join_tokens, orphaned, unattributed_join_tokens, others_to_review: others.len() }
    }

    fn text(&self) -> String {
        let mut text = String::new();
        if !self.revoked_join_tokens.is_empty() {
            text += &format!("\nThese join tokens are revoked too: {}.", self.revoked_join_tokens.join(", "));
        }
        for (credentials, heading) in [
            (&self.orphaned, "These credentials stay, although somebody behind them is no longer an admin:"),
            (
                &self.unattributed_join_tokens,
                "These join tokens still work, because their creator is unknown. Each gives full access:",
            ),
        ] {
            if !credentials.is_empty() {
                text += &format!("\n\n{heading}\n{}", table(credentials));
            }
        }
        if !self.orphaned.is_empty() || !self.unattributed_join_tokens.is_empty() {
            text += &format!("\n{HOW_TO_REVIEW}");
        }
        if self.others_to_review > 0 {
            text += &format!(
                "\n\nOther credentials whose creator is unknown or has left: {}. `holdfast credential ls --orphaned` lists them.",
                self.others_to_review
            );
        }
        text
    }
}

/// Returns the name of a creator for a table.
pub fn creator_text(created_by: &Option<String>) -> String {
    created_by.clone().unwrap_or_else(|| "unknown".into())
}

fn table(credentials: &[api::Credential]) -> String {
    let row = |it: &api::Credential| {
        let adopter = it.adopted_by.as_ref().map(|name| format!(", adopted by {name}")).unwrap_or_default();
        let mark = match it.departed.is_empty() {
            false if it.departed == it.created_by.as_slice() => " (orphaned)".into(),
            false => format!(" (orphaned by {})", it.departed.join(", ")),
            true if it.is_orphaned && it.created_by.is_some() => " (origin unknown)".into(),
            true => String::new(),
        };
        [
            it.kind.clone(),
            it.access.as_ref().map_or_else(|| it.name.clone(), |access| format!("{} ({access})", it.name)),
            format!("{}{adopter}{mark}", creator_text(&it.created_by)),
            output::or_dash(it.created_ms.map(output::time)),
            it.revoke_command.clone(),
        ]
    };
    output::table_text(
        ["KIND", "NAME", "CREATOR", "CREATED", "TO REVOKE"],
        credentials.iter().map(row).collect(),
    )
}
