//! Adapts the server's texts to the command line. It writes the server's defaults into `--help`, and replaces the field
//! names in its messages with flags (docs/design/api.md#defaults-and-dangers).

use clap::parser::ValueSource;
use clap::{ArgMatches, Command};
use holdfast_api::{ApiError, defaults};

/// The fields whose flag has another name, in the commands that have that flag.
const RENAMED: [(&str, &str); 22] = [
    ("before_ms", "before"),
    ("chunk_bytes", "chunk-size"),
    ("client_secret", "secret-file"),
    ("datastores", "datastore"),
    ("disk_bus", "bus"),
    ("disk_size", "disk"),
    ("domains", "only-in"),
    ("every_seconds", "every"),
    ("host", "to"),
    ("hosts", "only-on"),
    ("interface_model", "model"),
    ("interface_networks", "network"),
    ("name", "as"),
    ("name", "host-name"),
    ("names", "name"),
    ("networks", "network"),
    ("password", "password-file"),
    ("seconds", "for"),
    ("ssh_keys", "ssh-key"),
    ("vms", "apart"),
    ("vms", "together"),
    ("wipe", "wipe-disk"),
];

/// Writes the server's defaults into the help of all options.
pub fn with_defaults(command: Command) -> Command {
    command.mut_subcommands(with_defaults).mut_args(|option| {
        match option.get_help().map(ToString::to_string).filter(|help| help.contains('$')) {
            Some(help) => option.help(defaults::fill(&help)),
            None => option,
        }
    })
}

/// The flags of the running command, each after the field of the request that it sets.
#[derive(Clone, Default)]
pub struct Flags(Vec<(String, String)>);

impl Flags {
    pub fn of(command: &Command, matches: &ArgMatches) -> Self {
        if let Some((name, matches)) = matches.subcommand()
            && let Some(command) = command.find_subcommand(name)
        {
            return Self::of(command, matches);
        }
        let flags = || command.get_arguments().filter_map(clap::Arg::get_long);
        let same = flags().map(|flag| (flag.replace('-', "_"), format!("--{flag}")));
        let renamed = RENAMED.iter().filter(|(_, flag)| flags().any(|other| other == *flag));
        let mut all = Vec::from_iter(
            same.chain(renamed.map(|(field, flag)| ((*field).to_owned(), format!("--{flag}")))),
        );
        // If several flags set the same field, messages use the flag that the user typed.
        let is_typed = |option: &&clap::Arg| {
            matches.value_source(option.get_id().as_str()) == Some(ValueSource::CommandLine)
        };
        let present = command.get_arguments().filter(|option| matches.ids().any(|id| id == option.get_id()));
        let typed = Vec::from_iter(present.filter(is_typed).filter_map(clap::Arg::get_long));
        all.sort_by_key(|(_, flag)| !typed.contains(&flag.trim_start_matches('-')));
        Self(all)
    }

    /// Replaces each field that stands in backticks with its flag.
    pub fn word(&self, text: &str) -> String {
        self.0.iter().fold(text.to_owned(), |text, (field, flag)| text.replace(&format!("`{field}`"), flag))
    }

    /// Rewrites an error in terms of flags. The message gets the invalid field's flag as a prefix, unless the error
    /// already names that flag.
    pub fn word_error(&self, error: &mut ApiError) {
        error.message = self.word(&error.message);
        error.hint = error.hint.as_deref().map(|hint| self.word(hint));
        let wrong = error.field.as_deref().and_then(|path| path.rsplit('.').next()?.split('[').next());
        let found = self.0.iter().find(|(field, _)| Some(field.as_str()) == wrong);
        if let Some((_, flag)) = found.filter(|(_, flag)| !error.to_string().contains(flag)) {
            error.message = format!("{flag}: {}", error.message);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use holdfast_api::ErrorKind;

    /// Returns each option below `command`, after the words of its command.
    fn options(command: &Command, path: &str) -> Vec<(String, clap::Arg)> {
        let own = command.get_arguments().map(|it| (format!("{path}{}", it.get_id()), it.clone()));
        let below =
            command.get_subcommands().flat_map(|it| options(it, &format!("{path}{} ", it.get_name())));
        own.chain(below).collect()
    }

    #[test]
    fn an_error_names_the_flags_of_the_running_command() {
        let said = |line: &str, field: &str| {
            let matches = crate::grammar::tree().get_matches_from(line.split(' '));
            let mut error = ApiError::new(ErrorKind::Invalid, "no").hint("use `wipe`").field(field);
            Flags::of(&crate::grammar::tree(), &matches).word_error(&mut error);
            error.to_string()
        };
        assert_eq!(said("holdfast disk add /dev/sdb", "pool"), "--pool: no; use --wipe-disk");
        assert_eq!(said("holdfast disk add /dev/sdb", "wipe"), "no; use --wipe-disk");
        assert_eq!(said("holdfast rule add r --apart a,b", "vms"), "--apart: no; use `wipe`");
        assert_eq!(said("holdfast rule add r --vms a --only-on b", "vms"), "--vms: no; use `wipe`");
        assert_eq!(said("holdfast status", "pool"), "no; use `wipe`");
        let all = options(&crate::grammar::tree(), "");
        for (_, flag) in RENAMED {
            assert!(all.iter().any(|(_, option)| option.get_long() == Some(flag)), "--{flag} is gone");
        }
    }

    #[test]
    fn the_help_shows_the_servers_defaults_and_no_request_has_its_own() {
        // These options configure the local program, or select what it shows.
        let local =
            ["dir", "init ", "host run ", "diagnose ", "collect ", "guard ", "events last", "backup files "];
        for (name, option) in options(&crate::grammar::tree(), "") {
            let help = option.get_help().map(ToString::to_string).unwrap_or_default();
            if local.iter().any(|start| name.starts_with(start)) {
                continue;
            }
            assert!(!help.contains('$'), "{name} names an unknown default: {help}");
            // A positional argument is part of the request's path, which cannot omit it.
            let is_field = !option.is_positional() && option.get_action().takes_values();
            assert!(!is_field || option.get_default_values().is_empty(), "{name} has a default of its own");
            assert!(name != "volume create copies" || help.contains("[default: 3, or"), "{help}");
        }
    }
}
