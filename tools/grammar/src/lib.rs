//! The argument definitions of `diagnose`, `collect` and `guard`, without their implementation.
//!
//! `holdfast-diagnose` and `holdfast-guard` implement these commands. `holdfast` only lists them in its help and
//! completions and starts those programs. This crate lets the programs share the definitions, so `holdfast` does
//! not have to link their parsers.

pub mod guard;

use std::path::PathBuf;
use std::time::Duration;

use clap::builder::PossibleValuesParser;
use clap::parser::ValueSource;
use clap::{Arg, ArgAction, ArgMatches, Command, value_parser};

/// Name of the program that implements `diagnose` and `collect`.
pub const PROGRAM: &str = "holdfast-diagnose";

const EXIT_CODES: &str = "\
Exit: 0 a cause was found, 1 nothing conclusive, 2 the input is unusable.

A terminal shows only the first screen, unless you pass --details. A pipe or file gets the full report, unless you pass --brief.
Times are shown in each host's own time zone. A time that you give without a zone uses the zone of the report.
With --lang zh, log lines, notes and --json stay English.

Examples:
  holdfast diagnose host1.tar.gz host2.tar.gz
  holdfast diagnose --cluster --at 18:14
  holdfast diagnose /var/log --at 2026-03-03T10:15 --pack
  holdfast diagnose host1/ host2/ -o report.html
  holdfast diagnose bundle --rules ./my-rules --json | jq .lines
  holdfast diagnose rule show iscsi.refused";

/// Global `holdfast` options that select a host, as (ID, long name). `diagnose` takes them only with
/// `--cluster`, and `collect` never connects to a host. `collect` has its own `--dir` instead.
pub const CONNECT_OPTIONS: [(&str, &str); 3] =
    [("dir", "dir"), ("connect", "connect"), ("token_file", "token-file")];

/// A host's data directory, unless `--dir` or [`DIR_VARIABLE`] names another.
pub const DEFAULT_DIR: &str = "/var/lib/holdfast";
pub const DIR_VARIABLE: &str = "HOLDFAST_DIR";

/// Units of time, in seconds.
pub const TIME_UNITS: [(char, u64); 4] = [('s', 1), ('m', 60), ('h', 3600), ('d', 86400)];

/// Parses a duration such as `90s`, `30m`, `2h` or `1d`.
pub fn duration(text: &str) -> Result<Duration, String> {
    let unit = TIME_UNITS.iter().find_map(|(name, seconds)| Some((text.strip_suffix(*name)?, seconds)));
    let seconds = unit.and_then(|(count, seconds)| count.parse::<u64>().ok()?.checked_mul(*seconds));
    seconds
        .filter(|s| *s > 0)
        .map(Duration::from_secs)
        .ok_or_else(|| "use a duration like 90s, 30m, 2h or 1d".to_owned())
}

/// Returns the long name of the first of these [`CONNECT_OPTIONS`] that the command line has.
pub fn given_option<'a>(matches: &ArgMatches, options: &[(&str, &'a str)]) -> Option<&'a str> {
    let is_given = |id: &str| matches.value_source(id) == Some(ValueSource::CommandLine);
    options.iter().find(|(id, _)| is_given(id)).map(|(_, long)| *long)
}

/// The common verbs that have a second spelling (docs/design/api.md#grammar).
pub const ALIASES: [(&str, &str); 4] =
    [("create", "add"), ("add", "create"), ("ls", "list"), ("rm", "delete")];

/// Adds the aliases to `command` and to all of its subcommands.
pub fn with_aliases(command: Command) -> Command {
    let alias = ALIASES.into_iter().find(|(verb, _)| *verb == command.get_name()).map(|(_, alias)| alias);
    command.visible_aliases(alias).mut_subcommands(with_aliases)
}

/// Defines the `diagnose` command.
pub fn diagnose_command() -> Command {
    Command::new("diagnose")
        .about("Find the cause of an incident in a bundle of logs, and show the evidence")
        .after_help(EXIT_CODES)
        .args_conflicts_with_subcommands(true)
        .arg(
            Arg::new("bundle")
                .value_name("BUNDLE")
                .num_args(0..)
                .value_parser(value_parser!(PathBuf))
                .help("Directories, archives (tar, gz, xz, zst, bz2, zip, nested) or single logs"),
        )
        .arg(Arg::new("live").long("live").action(ArgAction::SetTrue).help("Read the logs of this host"))
        .arg(
            Arg::new("cluster")
                .long("cluster")
                .action(ArgAction::SetTrue)
                .conflicts_with("live")
                .help("Read the logs of every host that answers; times are then in UTC"),
        )
        // `holdfast` passes on the result of --cluster in these three.
        .arg(Arg::new("conclusion").long("conclusion").value_parser(value_parser!(PathBuf)).hide(true))
        .arg(Arg::new("fetched").long("fetched").action(ArgAction::Append).value_parser(value_parser!(PathBuf)).hide(true))
        .arg(Arg::new("silent").long("silent").value_name("HOST").action(ArgAction::Append).hide(true))
        .arg(Arg::new("at").long("at").value_name("TIME").overrides_with("at").help( "When the incident was noticed, such as 18:14 or 2016-01-07T18:14 [default: the worst moment in the logs]",
        ))
        .arg(
            Arg::new("since").long("since").overrides_with("since").value_name("TIME").help(
                "Only facts from this time on, such as 2016-01-07T18:00:00+08:00",
            ),
        )
        .arg(Arg::new("until").long("until").overrides_with("until").value_name("TIME").help("Only facts before this time"))
        .arg(Arg::new("host").long("host").value_name("NAME").help("Only facts of this host"))
        .arg(
            Arg::new("lang")
                .long("lang")
                .value_parser(PossibleValuesParser::new(["en", "zh"]))
                .default_value("en")
                .help("Language of headline, titles and headings"),
        )
        .arg(Arg::new("json").long("json").action(ArgAction::SetTrue).help("Print the full report as JSON"))
        .arg(
            Arg::new("pack")
                .long("pack")
                .action(ArgAction::SetTrue)
                .conflicts_with_all(["json", "brief", "details", "output", "lang"])
                .help("Print at most 8 KB of evidence for a ticket, without secrets, names and addresses"),
        )
        .arg(own_rules())
        .arg(Arg::new("brief").long("brief").action(ArgAction::SetTrue).help("Print only the first screen"))
        .arg(
            Arg::new("details")
                .long("details")
                .action(ArgAction::SetTrue)
                .conflicts_with("brief")
                .help("Print the details after the first screen, also on a terminal"),
        )
        .arg(
            Arg::new("output")
                .short('o')
                .long("output")
                .value_name("FILE")
                .value_parser(value_parser!(PathBuf))
                .help("Write the report to FILE (.html, .json or text)"),
        )
        .args(CONNECT_OPTIONS.map(|(id, long)| Arg::new(id).long(long).hide(true)))
        .subcommand(with_aliases(rules_command()))
}

fn own_rules() -> Arg {
    Arg::new("rules")
        .long("rules")
        .value_name("DIR")
        .value_parser(value_parser!(PathBuf))
        .help("Add your own rules: every *.toml in DIR")
}

fn rules_command() -> Command {
    Command::new("rule")
        .about("List, explain and check the rules")
        .arg(own_rules().global(true))
        .subcommand_required(true)
        .subcommand(Command::new("ls").about("List all rules, computed facts and causes"))
        .subcommand(
            Command::new("show")
                .about("Explain a rule, computed fact or cause")
                .arg(Arg::new("id").required(true)),
        )
        .subcommand(
            Command::new("lint").about(
                "Check all rules: their examples, their sources, and the names that causes and edges use",
            ),
        )
}

/// Defines the `collect` command, which has its own `--dir` option.
pub fn collect_command() -> Command {
    Command::new("collect")
        .args(CONNECT_OPTIONS[1..].iter().map(|(id, long)| Arg::new(*id).long(*long).hide(true)))
        .about("Collect this host's logs into a bundle of limited size, without secrets")
        .after_help("Exit: 0 the bundle was written, 2 it was not.\n\nExamples:\n  holdfast collect -o /tmp/host.tar.gz\n  holdfast collect --dir ./one -o /tmp/one.tar.gz")
        .arg(
            Arg::new("output")
                .short('o')
                .long("output")
                .required(true)
                .value_name("FILE")
                .value_parser(value_parser!(PathBuf))
                .help("The bundle to write (tar.gz); an existing file is not overwritten, and - is standard output"),
        )
        .arg(
            Arg::new("max_kib")
                .long("max-kib")
                .value_name("KIB")
                .value_parser(value_parser!(u64).range(64..1 << 30))
                .help("Keep the bundle below this size, with the newest part of the last week's logs"),
        )
        .arg(Arg::new("at").long("at").value_name("TIME").requires("max_kib").help("With --max-kib: long logs end 15 minutes after this date and time, in UTC"))
        .arg(
            Arg::new("root")
                .long("root")
                .value_name("DIR")
                .value_parser(value_parser!(PathBuf))
                .default_value("/")
                .help("Root of the tree to read"),
        )
        .arg(
            Arg::new("dir")
                .long("dir")
                .value_name("DIR")
                .value_parser(value_parser!(PathBuf))
                .help("The data directory of this host's daemon, for its events [default: ROOT/var/lib/holdfast]"),
        )
}

/// Defines the subcommands of `holdfast` that other programs implement.
pub fn forwarded_subcommands() -> [Command; 3] {
    [diagnose_command(), collect_command(), guard::command()]
}

/// Defines the command line that `holdfast` passes on to those programs. Global options may precede the
/// subcommand.
pub fn forwarded_command() -> Command {
    let global = |(id, long)| Arg::new(id).long(long).global(true).hide(true);
    let [dir, host, token_file] = CONNECT_OPTIONS.map(global);
    Command::new("holdfast")
        .args([dir.value_parser(value_parser!(PathBuf)).env("HOLDFAST_DIR"), host, token_file])
        .arg(Arg::new("json").long("json").action(ArgAction::SetTrue).global(true).hide(true))
        .arg(global(("yes", "yes")).short('y').action(ArgAction::SetTrue))
        .subcommand_required(true)
        .subcommands(forwarded_subcommands())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_commands_are_well_formed() {
        forwarded_command().debug_assert();
        diagnose_command().name(PROGRAM).subcommand(collect_command()).debug_assert();
    }

    #[test]
    fn options_of_commands_that_ask_a_host_are_not_shown() {
        for (path, shown) in
            [(&["diagnose"][..], &[][..]), (&["diagnose", "rule"], &[]), (&["collect"], &["--dir"])]
        {
            let args = ["holdfast"].iter().chain(path).chain(&["--help"]);
            let help = forwarded_command().try_get_matches_from(args).unwrap_err().to_string();
            assert!(help.contains(&format!("Usage: holdfast {}", path.join(" "))), "{help}");
            for (_, long) in CONNECT_OPTIONS {
                let option = format!("--{long}");
                assert_eq!(
                    help.contains(&option),
                    shown.contains(&option.as_str()),
                    "{path:?} {option}: {help}"
                );
            }
        }
    }
}
