//! Subcommands that list, explain and lint the rules, computed facts and causes.
//!
//! Every ID that appears in a report can be explained here.

use std::path::PathBuf;
use std::process::ExitCode;

use clap::ArgMatches;

use super::{fail, print};
use crate::computed::catalogue;
use crate::knowledge::Knowledge;
use crate::rulebook::{Rulebook, lint_findings};
use crate::rules::RuleSet;
use crate::words::chinese;

/// Runs the `rule` command, which lists the rules, shows one of them, or checks them all.
pub(super) fn run(matches: &ArgMatches) -> ExitCode {
    let book = match Rulebook::read(matches.get_one::<PathBuf>("rules").map(PathBuf::as_path)) {
        Ok(book) => book,
        Err(e) => return fail(&e.to_string()),
    };
    let rules = &book.rules;
    let knowledge = &book.knowledge;

    match matches.subcommand() {
        Some(("ls", _)) => {
            for rule in &rules.rules {
                print(&format!(
                    "{:<28} {:<9} {}\n",
                    rule.id,
                    format!("{:?}", rule.severity).to_lowercase(),
                    rule.title
                ));
            }
            for computed in &catalogue::COMPUTED_FACTS {
                print(&format!("{:<28} computed  {}\n", computed.id, computed.about));
            }
            for cause in &knowledge.causes {
                print(&format!("{:<28} cause     {}\n", cause.id, cause.title));
            }
            ExitCode::SUCCESS
        }
        Some(("show", sub)) => {
            explain(rules, knowledge, sub.get_one::<String>("id").map_or("", String::as_str))
        }
        _ => lint(rules, knowledge),
    }
}

/// Prints the rule, computed fact or cause with this `id`. A rule with a `path` matches whole files by what they hold, and
/// any other rule matches log lines by a pattern.
fn explain(rules: &RuleSet, knowledge: &Knowledge, id: &str) -> ExitCode {
    if let Some(index) = rules.index(id) {
        let rule = &rules.rules[index];
        print(&format!(
            "{}\n  {}\n  {}\n  severity {:?}, role {:?}\n  {} {}\n  {} {}\n  source     {}\n  refuted by {}\n  example    {}\n",
            rule.id,
            rule.title,
            chinese(&rule.title),
            rule.severity,
            rule.role,
            if rule.path.is_some() { "path      " } else { "pattern   " },
            rule.path.as_ref().unwrap_or(&rule.pattern),
            if rule.path.is_some() { "holds     " } else { "literals  " },
            if rule.path.is_some() { &rule.holds } else { &rule.literals }.join(" | "),
            rule.source,
            rule.refuted_by,
            rule.example
        ));
        return ExitCode::SUCCESS;
    }

    if let Some(computed) = catalogue::by_id(id) {
        print(&format!(
            "{id}\n  {}\n  source     {}\n  refuted by {}\n",
            computed.about, computed.source, computed.refuted_by
        ));
        return ExitCode::SUCCESS;
    }

    match knowledge.causes.iter().find(|c| c.id == id) {
        Some(cause) => {
            print(&cause.explain());
            ExitCode::SUCCESS
        }
        None => fail(&format!("no rule and no cause {id}; `rule ls` lists them")),
    }
}

fn lint(rules: &RuleSet, knowledge: &Knowledge) -> ExitCode {
    let findings = lint_findings(rules, knowledge);
    for finding in &findings {
        print(&format!("{finding}\n"));
    }
    print(&format!(
        "{} rules, {} causes, {} findings\n",
        rules.rules.len(),
        knowledge.causes.len(),
        findings.len()
    ));
    if findings.is_empty() { ExitCode::SUCCESS } else { ExitCode::FAILURE }
}
