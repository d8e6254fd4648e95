//! The command tree as a whole: its aliases, the groups of `--help`, and the suggestion after a mistyped
//! command (docs/design/api.md#grammar).

use clap::error::{ContextKind, ContextValue, ErrorKind};
use clap::{Command, CommandFactory};

/// The headings of `--help`, each with its commands.
const GROUPS: [(&str, &[&str]); 8] = [
    ("Virtual machines", &["vm", "image", "network", "ha", "rule"]),
    ("Storage and backups", &["volume", "pool", "disk", "backup", "bin"]),
    ("Monitoring", &["status", "web-console", "alarm", "task", "events", "stats"]),
    ("Hosts", &["init", "join", "join-token", "host", "domain", "cluster", "cpu", "config"]),
    ("People", &["user", "grant", "login-provider", "login-policy", "login", "logout"]),
    ("Security", &["credential", "api-token", "admin-token", "certificate", "chap", "trust", "guard"]),
    ("Troubleshooting", &["why", "diagnose", "collect", "recording", "recover"]),
    ("Shell", &["completions"]),
];

/// Words from other tools that look nothing like ours, each with the commands that it may mean.
const SYNONYMS: [(&[&str], &[&str]); 11] = [
    (&["node", "nodes", "server"], &["host"]),
    (&["token", "tokens"], &["api-token", "join-token", "admin-token"]),
    (&["console", "ui"], &["web-console"]),
    (&["datastore", "storage"], &["pool", "volume"]),
    (&["schedule"], &["snapshot-schedule", "policy"]),
    (&["reboot"], &["restart"]),
    (&["power-off", "kill"], &["stop"]),
    (&["new", "now", "take"], &["create", "add"]),
    (&["get", "info", "inspect", "status"], &["show"]),
    (&["edit", "change", "modify", "update"], &["set"]),
    (&["remove", "revoke", "clear"], &["rm"]),
];

const MAX_SUGGESTIONS: usize = 3;

/// Returns the full command tree, including the commands that separate programs implement.
pub fn tree() -> Command {
    let root = completed(crate::wording::with_defaults(crate::Arguments::command()));
    let mut help = String::from("{about}\n\n{usage-heading} {usage}\n");
    for (heading, names) in GROUPS {
        help += &format!("\n{heading}:\n");
        for command in names.iter().filter_map(|name| root.find_subcommand(name)) {
            help += &format!("  {:<16}{}\n", command.get_name(), command.get_about().unwrap_or_default());
        }
    }
    root.help_template(help + "\nOptions:\n{options}{after-help}")
}

/// Returns [`tree`] without its final help texts, which are not needed to parse a valid command.
pub fn parser() -> Command {
    completed(crate::Arguments::command())
}

/// If [`parser`] has answered with a help text, returns the final help text of [`tree`] instead.
pub fn with_finished_help(error: clap::Error) -> clap::Error {
    match error.kind() {
        ErrorKind::DisplayHelp | ErrorKind::DisplayHelpOnMissingArgumentOrSubcommand => {
            tree().try_get_matches().err().unwrap_or(error)
        }
        _ => error,
    }
}

fn completed(own: Command) -> Command {
    holdfast_grammar::with_aliases(own).subcommands(holdfast_grammar::forwarded_subcommands())
}

fn visible(command: &Command) -> impl Iterator<Item = &Command> {
    command.get_subcommands().filter(|child| !child.is_hide_set())
}

/// Returns the parser's text of this kind. If it has several guesses, the last one is the best.
fn detail(error: &clap::Error, kind: ContextKind) -> Option<&str> {
    match error.get(kind)? {
        ContextValue::String(text) => Some(text.as_str()),
        ContextValue::Strings(all) => all.last().map(String::as_str),
        _ => None,
    }
}

/// Returns what to type instead of the command or option that `error` rejects in `words`.
pub fn suggestion(root: &Command, error: &clap::Error, words: &[String]) -> Option<String> {
    if error.kind() != ErrorKind::InvalidSubcommand {
        return detail(error, ContextKind::SuggestedArg).map(|option| format!("did you mean `{option}`?"));
    }

    let wrong = detail(error, ContextKind::InvalidSubcommand)?;

    // Follow the typed words down to the last command that exists.
    let mut command = root;
    let mut path = root.get_name().to_owned();
    for word in words {
        match command.find_subcommand(word) {
            Some(child) => (command, path) = (child, format!("{path} {word}")),
            None if word == wrong => break,
            None => {}
        }
    }

    // Prefer a synonym, or a command one level deeper that has this verb. Otherwise, take a similar spelling.
    let names = Vec::from_iter(visible(command).map(Command::get_name));
    let synonyms =
        SYNONYMS.iter().filter(|(foreign, _)| foreign.contains(&wrong)).flat_map(|(_, ours)| *ours);
    let mut meant =
        Vec::from_iter(synonyms.filter(|name| names.contains(name)).map(|name| format!("`{path} {name}`")));
    let commands_with_verb = visible(command).filter(|child| child.find_subcommand(wrong).is_some());
    meant.extend(commands_with_verb.map(|owner| format!("`{path} {} {wrong}`", owner.get_name())));
    if meant.is_empty() {
        let is_visible = |name: &&str| command.find_subcommand(name).is_some_and(|it| !it.is_hide_set());
        let similar = detail(error, ContextKind::SuggestedSubcommand).filter(is_visible);
        meant.extend(similar.map(|name| format!("`{path} {name}`")));
    }

    meant.truncate(MAX_SUGGESTIONS);
    if !meant.is_empty() {
        return Some(format!("did you mean {}?", meant.join(" or ")));
    }

    let is_subcommand = path != root.get_name();
    is_subcommand.then(|| format!("continue `{path}` with one of {}", names.join(", ")))
}

#[cfg(test)]
mod tests;
