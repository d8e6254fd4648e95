//! The command lines `diagnose` and `collect`, without what they do.
//!
//! `holdfast-diagnose` carries them out. `holdfast` lists them in its help and in the completions, and starts that program: so it has
//! their options and links none of the readers behind them.

use std::path::PathBuf;

use clap::builder::PossibleValuesParser;
use clap::{Arg, ArgAction, Command, value_parser};

/// The program that carries them out.
pub const PROGRAM: &str = "holdfast-diagnose";

const EXIT_CODES: &str = "Exit: 0 a cause was found, 1 nothing conclusive, 2 the input is unusable.\n\nOn a terminal: the first screen, unless --details is given. In a pipe or a file: all of it, unless --brief is given.\nTimes are those of each host's own zone and name it; a time given without a zone is taken in the zone of the report.\nWith --lang zh the lines themselves, how hosts, years and clocks were settled, the remarks on\nreading, and --json stay English.\n\nExamples:\n  holdfast diagnose cas-logs.tar.gz\n  holdfast diagnose host1/ host2/ -o report.html\n  holdfast diagnose bundle --since '2016-01-07T18:00:00+08:00' --json | jq .causes\n  holdfast diagnose rules explain iscsi.refused\n  holdfast diagnose synth incident -o /tmp/incident";

/// Options of the commands that ask a node, which `holdfast` gives to every command: here they would do nothing, so they are
/// not shown and are refused.
pub const NODE_OPTIONS: [(&str, &str); 3] = [("dir", "dir"), ("node", "node"), ("token_file", "token-file")];

/// The command `diagnose`.
pub fn diagnose_command() -> Command {
    Command::new("diagnose")
        .about("From a bundle of logs to the cause, with the evidence")
        .after_help(EXIT_CODES)
        .args_conflicts_with_subcommands(true)
        .arg(
            Arg::new("bundle")
                .value_name("BUNDLE")
                .num_args(0..)
                .value_parser(value_parser!(PathBuf))
                .help("Folders, archives (tar, gz, xz, zst, bz2, zip, nested) or single logs"),
        )
        .arg(Arg::new("live").long("live").action(ArgAction::SetTrue).help("Read this host"))
        .arg(
            Arg::new("since").long("since").value_name("TIME").help(
                "Only facts from this time on, such as 2016-01-07T18:00:00+08:00",
            ),
        )
        .arg(Arg::new("until").long("until").value_name("TIME").help("Only facts before this time"))
        .arg(Arg::new("host").long("host").value_name("NAME").help("Only facts of this host"))
        .arg(
            Arg::new("lang")
                .long("lang")
                .value_parser(PossibleValuesParser::new(["en", "zh"]))
                .default_value("en")
                .help("Language of headline, titles and headings"),
        )
        .arg(Arg::new("json").long("json").action(ArgAction::SetTrue).help("The whole report as JSON"))
        .arg(Arg::new("brief").long("brief").action(ArgAction::SetTrue).help("The first screen only"))
        .arg(
            Arg::new("details")
                .long("details")
                .action(ArgAction::SetTrue)
                .conflicts_with("brief")
                .help("The details after the first screen, on a terminal too"),
        )
        .arg(
            Arg::new("output")
                .short('o')
                .long("output")
                .value_name("FILE")
                .value_parser(value_parser!(PathBuf))
                .help("Write the report to FILE (.html, .pdf, .json or text)"),
        )
        .args(NODE_OPTIONS.map(|(id, long)| Arg::new(id).long(long).hide(true)))
        .subcommand(rules_command())
        .subcommand(
            Command::new("synth")
                .about("Write a generated incident with a known cause")
                .arg(Arg::new("story").required(true).value_name("STORY").help("A story, or `ls`"))
                .arg(Arg::new("seed").long("seed").value_parser(value_parser!(u64)).default_value("1"))
                .arg(
                    Arg::new("hours")
                        .long("hours")
                        .value_parser(value_parser!(u32).range(1..=1000))
                        .default_value("8")
                        .help("Hours of ordinary life before the incident"),
                )
                .arg(
                    Arg::new("every")
                        .long("every")
                        .value_name("SECONDS")
                        .value_parser(value_parser!(u32).range(1..=3600))
                        .default_value("28")
                        .help("Mean time between two ordinary lines of a host"),
                )
                .arg(
                    Arg::new("folder")
                        .short('o')
                        .long("output")
                        .value_name("DIR")
                        .value_parser(value_parser!(PathBuf))
                        .help("Folder to write to"),
                ),
        )
        .subcommand(
            Command::new("score")
                .about("Score the analysis over generated incidents")
                .after_help("Exit: 0, or 1 when generated cases miss the target: a right first cause in 95 % of them, and none named where none is carried;\nor when the score over published logs is not the one that DIR/score.txt records.")
                .arg(
                    Arg::new("cases")
                        .long("cases")
                        .value_parser(value_parser!(u32))
                        .default_value("23")
                        .help("Cases per story; 0 for none"),
                )
                .arg(
                    Arg::new("real")
                        .long("real")
                        .value_name("DIR")
                        .value_parser(value_parser!(PathBuf))
                        .help("Score the published logs that DIR/index.toml names, too"),
                )
                .arg(Arg::new("seed").long("seed").value_parser(value_parser!(u64)).default_value("1000"))
                .arg(
                    Arg::new("remarks")
                        .long("remarks")
                        .value_parser(value_parser!(usize))
                        .default_value("0")
                        .help("Remarks per story"),
                ),
        )
}

fn rules_command() -> Command {
    Command::new("rules")
        .about("List, explain and check the rules")
        .subcommand_required(true)
        .subcommand(Command::new("ls").about("List all rules, computed facts and causes"))
        .subcommand(
            Command::new("explain")
                .about("All about one rule, computed fact or cause")
                .arg(Arg::new("id").required(true)),
        )
        .subcommand(
            Command::new("lint").about(
                "Check all rules: their examples, their sources, and the names that causes and edges use",
            ),
        )
}

/// The command `collect`; its `--dir` is one of its own.
pub fn collect_command() -> Command {
    Command::new("collect")
        .args(NODE_OPTIONS[1..].iter().map(|(id, long)| Arg::new(*id).long(*long).hide(true)))
        .about("Make a bundle of this host: bounded, without secrets")
        .after_help("Exit: 0 the bundle is made, 2 it is not.\n\nExamples:\n  holdfast collect -o /tmp/host.tar.gz\n  holdfast collect --dir ./one -o /tmp/one.tar.gz")
        .arg(
            Arg::new("output")
                .short('o')
                .long("output")
                .required(true)
                .value_name("FILE")
                .value_parser(value_parser!(PathBuf))
                .help("The bundle to write (tar.gz); an existing file is not overwritten"),
        )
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
                .help("The data folder of a node on this host, for its events [default: ROOT/var/lib/holdfast]"),
        )
}

/// The whole line as `holdfast` passes it on: options that it gives to every command may stand before the command.
pub fn forwarded_command() -> Command {
    let global = |(id, long)| Arg::new(id).long(long).global(true).hide(true);
    let [dir, node, token_file] = NODE_OPTIONS.map(global);
    Command::new("holdfast")
        .args([dir.value_parser(value_parser!(PathBuf)).env("HOLDFAST_DIR"), node, token_file])
        .arg(Arg::new("json").long("json").action(ArgAction::SetTrue).global(true).hide(true))
        .subcommand_required(true)
        .subcommands([diagnose_command(), collect_command()])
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
    fn options_of_commands_that_ask_a_node_are_not_shown() {
        for (path, shown) in
            [(&["diagnose"][..], &[][..]), (&["diagnose", "rules"], &[]), (&["collect"], &["--dir"])]
        {
            let args = ["holdfast"].iter().chain(path).chain(&["--help"]);
            let help = forwarded_command().try_get_matches_from(args).unwrap_err().to_string();
            assert!(help.contains(&format!("Usage: holdfast {}", path.join(" "))), "{help}");
            for (_, long) in NODE_OPTIONS {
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
