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
            for k in &catalogue::COMPUTED_FACTS {
                print(&format!("{:<28} computed  {}\n", k.id, k.about));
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

fn explain(rules: &RuleSet, knowledge: &Knowledge, id: &str) -> ExitCode {
    if let Some(index) = rules.index(id) {
        let r = &rules.rules[index];
        print(&format!(
            "{}\n  {}\n  {}\n  severity {:?}, role {:?}\n  {} {}\n  {} {}\n  source     {}\n  refuted by {}\n  example    {}\n",
            r.id,
            r.title,
            chinese(&r.title),
            r.severity,
            r.role,
            if r.path.is_some() { "path      " } else { "pattern   " },
            r.path.as_ref().unwrap_or(&r.pattern),
            if r.path.is_some() { "holds     " } else { "literals  " },
            if r.path.is_some() { &r.holds } else { &r.literals }.join(" | "),
            r.source,
            r.refuted_by,
            r.example
        ));
        return ExitCode::SUCCESS;
    }
    if let Some(k) = catalogue::by_id(id) {
        print(&format!("{id}\n  {}\n  source     {}\n  refuted by {}\n", k.about, k.source, k.refuted_by));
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
