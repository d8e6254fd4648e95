//! Everything that an analysis knows: the built-in rules and tables, and an operator's own rules.

use std::collections::BTreeSet;
use std::path::Path;

use serde::Deserialize;

use crate::annotate::Annotator;
use crate::computed::catalogue;
use crate::facts::id_matches;
use crate::knowledge::{CauseRule, EdgeRule, Knowledge};
use crate::rules::{Rule, RuleError, RuleSet, parse};

/// An operator's rule file. Its tables have the format of the built-in files.
#[derive(Default, Deserialize)]
#[serde(default, deny_unknown_fields)]
struct OwnFile {
    rule: Vec<Rule>,
    edge: Vec<EdgeRule>,
    cause: Vec<CauseRule>,
}

/// The rules, causes and tables.
pub struct Rulebook {
    pub rules: RuleSet,
    pub knowledge: Knowledge,
    pub annotator: Annotator,
}

impl Rulebook {
    /// Reads the built-in rules, and adds those of each `*.toml` in `own`. These must pass the linter.
    pub fn read(own: Option<&Path>) -> Result<Rulebook, RuleError> {
        let file = own.map(read_folder).transpose()?.unwrap_or_default();
        let book = Rulebook {
            rules: RuleSet::read(file.rule)?,
            knowledge: Knowledge::read(file.edge, file.cause)?,
            annotator: Annotator::read()?,
        };
        match own.map(|_| faults(&book.rules, &book.knowledge)) {
            Some(faults) if !faults.is_empty() => Err(RuleError::Faulty(faults)),
            _ => Ok(book),
        }
    }
}

fn read_folder(folder: &Path) -> Result<OwnFile, RuleError> {
    let unreadable = |path: &Path, source| RuleError::Unreadable { path: path.to_owned(), source };
    let paths =
        std::fs::read_dir(folder).and_then(|entries| entries.map(|entry| Ok(entry?.path())).collect());
    let mut paths: BTreeSet<_> = paths.map_err(|error| unreadable(folder, error))?;
    paths.retain(|path| path.extension().is_some_and(|ending| ending == "toml") && path.is_file());
    if paths.is_empty() {
        return Err(unreadable(folder, std::io::Error::other("it has no file named *.toml")));
    }
    let mut all = OwnFile::default();
    for path in paths {
        let bytes = std::fs::read(&path).map_err(|error| unreadable(&path, error))?;
        let not_text = |why| std::io::Error::other(format!("{why}; {}", holdfast_text::NotText::ADVICE));
        let text = holdfast_text::decode(&bytes).map_err(|why| unreadable(&path, not_text(why)))?;
        let file: OwnFile = parse(&path.display().to_string(), &text)?;
        all.rule.extend(file.rule);
        all.edge.extend(file.edge);
        all.cause.extend(file.cause);
    }
    Ok(all)
}

/// Returns the problems that keep a rule or cause from ever matching.
fn faults(rules: &RuleSet, knowledge: &Knowledge) -> Vec<String> {
    let mut out = rules.faults();
    for (index, rule) in rules.rules.iter().enumerate() {
        for line in rule.examples().filter(|_| rule.path.is_none()) {
            if rules.matches(index, line.as_bytes()).is_none() {
                out.push(format!("{} misses its example {line}", rule.id));
            } else if !rules.passes_prefilter(index, line.as_bytes()) {
                out.push(format!("{} has no literal that is in its example {line}", rule.id));
            }
        }
        if rule.path.is_some() && rules.file_matches(&rule.example, rule.example_text.as_bytes()).is_empty() {
            out.push(format!("{} misses its example, or decides by a name alone", rule.id));
        }
    }

    for pattern in knowledge.patterns() {
        let known = rules.rules.iter().any(|r| id_matches(pattern, &r.id))
            || catalogue::COMPUTED_FACTS.iter().any(|k| id_matches(pattern, k.id));
        if !known {
            out.push(format!("{pattern} is named by a cause or edge but nothing finds it"));
        }
    }

    let is_whole = |it: &&CauseRule| {
        (0.0..=1.0).contains(&it.base) && !it.roots.is_empty() && !it.id.is_empty() && !it.title.is_empty()
    };
    out.extend(
        knowledge
            .causes
            .iter()
            .filter(|it| !is_whole(it))
            .map(|it| format!("the cause '{}' needs an ID, a title, roots, and a base from 0 to 1", it.id)),
    );

    let mut ids = BTreeSet::new();
    let twice = knowledge.causes.iter().filter(|cause| !ids.insert(&cause.id));
    out.extend(twice.map(|cause| format!("the cause {} is defined twice", cause.id)));
    out
}

/// Returns the faults of the rules, and the rules whose source or refutation cannot be checked.
pub fn lint_findings(rules: &RuleSet, knowledge: &Knowledge) -> Vec<String> {
    let mut out = faults(rules, knowledge);
    for rule in &rules.rules {
        if rule.refuted_by.trim().is_empty() || rule.refuted_by.starts_with("none") {
            out.push(format!("nothing is said that would refute {}", rule.id));
        }
        if !rule.source_can_be_read() {
            out.push(format!("the source of {} names no file and no address: {}", rule.id, rule.source));
        }
    }
    out
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_built_in_rules_pass_the_linter() {
        let book = Rulebook::read(None).unwrap();
        assert_eq!(lint_findings(&book.rules, &book.knowledge), [""; 0]);
    }

    #[test]
    fn a_rule_matches_its_message_without_the_header() {
        let rules = RuleSet::read(Vec::new()).unwrap();
        let mut missed = Vec::new();
        for (index, rule) in rules.rules.iter().enumerate() {
            let records = rule.examples().filter_map(|line| holdfast_evidence::parse_line(line.as_bytes()));
            let mut messages = records.map(|record| record.message);
            missed
                .extend(messages.any(|message| rules.matches(index, message).is_none()).then_some(&rule.id));
        }
        assert_eq!(missed, [""; 0]);
    }
}
