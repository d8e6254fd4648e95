//! Rules that turn log lines into facts. They are defined in the crate's `rules` directory.
//!
//! Every rule has an ID, a source, a note on evidence that would refute its fact, and an example line for
//! testing. A fast search for the rules' literals (fixed strings) selects the candidate lines. Only these are
//! matched against a regular expression. Each expression is compiled on first use, because most bundles need
//! only a few.

use std::collections::BTreeMap;
use std::ops::Range;
use std::path::PathBuf;
use std::sync::OnceLock;

use regex::bytes::{Captures, Regex, RegexBuilder};
use serde::{Deserialize, Serialize};

use crate::literals::{Candidate, Literals, SHORTEST};
use crate::vocabulary::Vocabulary;

/// The severity of a fact.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum Severity {
    Info,
    /// A sign of trouble.
    Warning,
    /// A failure.
    Error,
    /// A service or host is lost.
    Critical,
}

/// The role that a fact can play in a causal chain.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum FactRole {
    /// An event that can start a chain.
    Trigger,
    /// A persistent condition, such as a missing fence device.
    State,
    /// An intermediate step in a chain.
    Symptom,
    /// A user-visible effect, such as a host reset or a lost volume.
    Impact,
    /// Background information that explains nothing on its own.
    Context,
}

/// A rule as defined in a rule file.
#[derive(Debug, Clone, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Rule {
    /// Stable ID, such as `iscsi.refused`.
    pub id: String,
    pub severity: Severity,
    /// The role of the resulting facts in a causal chain.
    pub role: FactRole,
    /// Prefilter: a matching line must contain at least one of these strings.
    #[serde(default)]
    pub literals: Vec<String>,
    /// Regular expression, applied to the whole line.
    #[serde(default)]
    pub pattern: String,
    /// Regular expression for harmless lines that `pattern` also matches, such as a request that a web server
    /// rejected.
    #[serde(default)]
    pub except: Option<String>,
    /// Regular expression for lines that `pattern` also matches, but that report another fault. They give no fact, and
    /// keep the severity of their words.
    #[serde(default)]
    pub other_fault: Option<String>,
    /// Regular expression for a file's path within the bundle. Only set for rules about files rather than
    /// lines.
    #[serde(default)]
    pub path: Option<String>,
    /// Regular expressions that must each match a line of a file selected by `path`. `{name}` expands to the
    /// capture group `name` of `path`. A file rule needs at least one, because a suspicious file name alone
    /// proves nothing.
    #[serde(default)]
    pub holds: Vec<String>,
    /// Names of capture groups, such as a device name. Lines with different values in these groups become
    /// separate facts.
    #[serde(default)]
    pub key: Vec<String>,
    /// Maximum gap between consecutive matching lines that are merged into one fact.
    #[serde(default = "default_gap")]
    pub gap_seconds: i64,
    /// Minimum number of matching lines that a fact needs to be reported.
    #[serde(default = "one")]
    pub at_least_lines: u64,
    /// Name of the capture group whose value identifies the same event on several hosts. Used to estimate
    /// clock offsets.
    #[serde(default)]
    pub pair: Option<String>,
    /// Name of the capture group that holds the peer's host name, for an event that both ends of a connection
    /// log. Used to estimate clock offsets.
    #[serde(default)]
    pub between: Option<String>,
    /// True if the rule detects a condition that already existed before its first line, rather than an event.
    #[serde(default)]
    pub standing: bool,
    /// True if a match marks the start of a boot. The preceding line is then recorded too.
    #[serde(default)]
    pub boot: bool,
    /// English title of the resulting fact. `{name}` expands to the capture group `name`, and `{host}` to the host.
    /// A part between `[[` and `]]` is left out if none of its groups has matched.
    pub title: String,
    /// The source code or document on which the rule is based.
    pub source: String,
    /// Evidence that would refute the fact.
    pub refuted_by: String,
    /// A line (or path) that matches.
    pub example: String,
    /// Additional example lines, for the other wordings that the pattern covers.
    #[serde(default)]
    pub also: Vec<String>,
    /// Example file content, for rules with a `path`.
    #[serde(default)]
    pub example_text: String,
}

/// File extensions that count as a file reference in a rule's `source`.
const SOURCE_FILES: [&str; 11] = ["c", "cc", "cpp", "h", "rs", "pm", "go", "rst", "md", "yml", "yar"];

impl Rule {
    /// Returns all example lines that the rule must match.
    pub fn examples(&self) -> impl Iterator<Item = &str> {
        self.also.iter().chain([&self.example]).map(String::as_str)
    }

    /// Returns true if `source` names a file or URL, or states that the program is closed source.
    pub fn source_can_be_read(&self) -> bool {
        let names_a_file = |word: &str| {
            word.rsplit_once('.').is_some_and(|(stem, end)| !stem.is_empty() && SOURCE_FILES.contains(&end))
        };
        self.source.contains("https://")
            || self.source.contains("closed source")
            || self.source.split([' ', ',', ';', ':']).any(names_a_file)
    }
}

fn default_gap() -> i64 {
    60
}

fn one() -> u64 {
    1
}

#[derive(Deserialize)]
struct RuleFile {
    rule: Vec<Rule>,
}

/// An error in the rule files.
#[derive(Debug, thiserror::Error)]
pub enum RuleError {
    /// The file is not valid TOML or does not match the schema.
    #[error("rule file {file}: {source}")]
    Syntax { file: String, source: Box<toml::de::Error> },
    /// An operator's rules cannot be read.
    #[error("cannot read the rules in {}: {source}", path.display())]
    Unreadable { path: PathBuf, source: std::io::Error },
    /// A pattern of the word lists or tables is invalid.
    #[error(transparent)]
    Pattern(#[from] regex::Error),
    /// The linter rejects an operator's rules.
    #[error("the rules are not usable: {}", .0.join("; "))]
    Faulty(Vec<String>),
    /// A literal is too short to be searched for.
    #[error("rule {id}: the literal {literal:?} has less than {SHORTEST} bytes")]
    LiteralTooShort { id: String, literal: String },
    /// Two rules have the same ID.
    #[error("rule {id} stands twice")]
    DuplicateId { id: String },
}

/// Parses the TOML text of a rule file.
pub(crate) fn parse<T: serde::de::DeserializeOwned>(file: &str, text: &str) -> Result<T, RuleError> {
    toml::from_str(text)
        .map_err(|source| RuleError::Syntax { file: file.to_owned(), source: Box::new(source) })
}

/// All rule files, in a fixed order.
const FILES: [(&str, &str); 8] = [
    ("fencing.toml", include_str!("../rules/fencing.toml")),
    ("storage.toml", include_str!("../rules/storage.toml")),
    ("disk.toml", include_str!("../rules/disk.toml")),
    ("network.toml", include_str!("../rules/network.toml")),
    ("kernel.toml", include_str!("../rules/kernel.toml")),
    ("system.toml", include_str!("../rules/system.toml")),
    ("malware.toml", include_str!("../rules/malware.toml")),
    ("holdfast.toml", include_str!("../rules/holdfast.toml")),
];

/// A regular expression that is compiled on first use.
struct LazyRegex {
    text: String,
    built: OnceLock<Option<Regex>>,
}

impl LazyRegex {
    fn new(text: &str) -> LazyRegex {
        LazyRegex { text: text.to_owned(), built: OnceLock::new() }
    }

    /// Returns `None` if the expression is invalid. [`RuleSet::faults`] reports invalid expressions.
    fn get(&self) -> Option<&Regex> {
        self.built.get_or_init(|| Regex::new(&self.text).ok()).as_ref()
    }
}

/// The regular expressions of a rule.
struct Patterns {
    pattern: Option<LazyRegex>,
    except: Option<LazyRegex>,
    other_fault: Option<LazyRegex>,
    path: Option<LazyRegex>,
}

/// A file whose path and content match a rule.
pub struct FileMatch {
    /// Index of the rule.
    pub rule: usize,
    /// The captures from the path and the matching lines.
    pub fields: BTreeMap<String, String>,
    /// Byte ranges of the matching lines, in file order.
    pub lines: Vec<Range<usize>>,
}

/// All rules, with their matchers.
pub struct RuleSet {
    /// The rules in file order.
    pub rules: Vec<Rule>,
    /// The words that rank lines which no rule knows.
    pub vocabulary: Vocabulary,
    patterns: Vec<Patterns>,
    literals: Literals,
    /// Indices of the rules that use each literal.
    owners: Vec<Vec<u16>>,
    by_id: BTreeMap<String, usize>,
}

/// The search string for syslog's "message repeated" lines. It belongs to no rule and has index 0 in the list
/// of literals. The error keywords of the vocabulary follow from index 1.
const REPEAT: &str = "message repeated ";

impl RuleSet {
    /// Returns the built-in rules, followed by an operator's own.
    pub(crate) fn read(own: Vec<Rule>) -> Result<RuleSet, RuleError> {
        let mut rules = Vec::new();
        for (file, text) in FILES {
            rules.extend(parse::<RuleFile>(file, text)?.rule);
        }
        rules.extend(own);
        RuleSet::new(rules)
    }

    /// Indexes the rules for scanning. A literal is a fixed text that a line must contain before a rule's pattern is
    /// tried. `owners` lists the rules of each literal; the first literals belong to the scanner itself and start without
    /// any.
    fn new(rules: Vec<Rule>) -> Result<RuleSet, RuleError> {
        let mut patterns = Vec::new();
        let vocabulary = Vocabulary::read()?;
        let mut literals: Vec<String> =
            [REPEAT.to_owned()].into_iter().chain(vocabulary.literals()).collect();
        let mut owners: Vec<Vec<u16>> = vec![Vec::new(); literals.len()];
        let mut by_id = BTreeMap::new();

        for (index, rule) in rules.iter().enumerate() {
            if by_id.insert(rule.id.clone(), index).is_some() {
                return Err(RuleError::DuplicateId { id: rule.id.clone() });
            }

            let pattern = Some(rule.pattern.as_str()).filter(|p| !p.is_empty());
            patterns.push(Patterns {
                pattern: pattern.map(LazyRegex::new),
                except: rule.except.as_deref().map(LazyRegex::new),
                other_fault: rule.other_fault.as_deref().map(LazyRegex::new),
                path: rule.path.as_deref().map(LazyRegex::new),
            });

            for literal in &rule.literals {
                if literal.len() < SHORTEST {
                    return Err(RuleError::LiteralTooShort { id: rule.id.clone(), literal: literal.clone() });
                }
                match literals.iter().position(|l| l == literal) {
                    Some(at) => owners[at].push(index as u16),
                    None => {
                        literals.push(literal.clone());
                        owners.push(vec![index as u16]);
                    }
                }
            }
        }

        let literals = Literals::new(&literals);
        Ok(RuleSet { rules, vocabulary, patterns, literals, owners, by_id })
    }

    /// Returns an error message for each invalid regular expression. An invalid expression never matches.
    pub fn faults(&self) -> Vec<String> {
        let mut out = Vec::new();
        for rule in &self.rules {
            let path = Regex::new(rule.path.as_deref().unwrap_or_default());
            let names = path.iter().flat_map(Regex::capture_names).flatten();
            let any: BTreeMap<String, String> = names.map(|n| (n.to_owned(), "x".to_owned())).collect();
            let whole = rule
                .except
                .iter()
                .chain(&rule.other_fault)
                .chain([&rule.pattern])
                .map(|text| Regex::new(text));
            let built = whole.chain(rule.holds.iter().map(|h| content_pattern(h, &any)));
            let faults = built.chain([path]).filter_map(Result::err);
            out.extend(faults.map(|e| format!("{}: {e}", rule.id)));
        }
        out
    }

    /// Returns the index of the rule with this ID.
    pub fn index(&self, id: &str) -> Option<usize> {
        self.by_id.get(id).copied()
    }

    /// Stores all occurrences of literals in `block` in `found`, ordered by end offset.
    pub fn candidates(&self, block: &[u8], found: &mut Vec<Candidate>) {
        self.literals.find(block, found);
    }

    /// Returns true if the literal marks a "message repeated" line.
    pub fn is_repeat(literal: usize) -> bool {
        literal == 0
    }

    /// Returns the severity if the literal found is a generic error keyword, whether or not a rule matches
    /// the line.
    pub fn keyword_severity(&self, candidate: &Candidate, text: &[u8]) -> Option<Severity> {
        self.vocabulary.severity(candidate.literal.checked_sub(1)?, text, candidate.at + 1)
    }

    /// Returns true if the line matches the rule's `except` pattern and is therefore harmless.
    pub fn is_exception(&self, rule: usize, line: &[u8]) -> bool {
        self.patterns[rule].except.as_ref().and_then(LazyRegex::get).is_some_and(|e| e.is_match(line))
    }

    /// Returns the indices of the rules that use a literal.
    pub fn owners(&self, literal: usize) -> &[u16] {
        &self.owners[literal]
    }

    /// Returns true if the line contains one of the rule's literals. Otherwise the scanner never tries the
    /// rule's pattern.
    pub fn passes_prefilter(&self, rule: usize, line: &[u8]) -> bool {
        let mut found = Vec::new();
        self.candidates(line, &mut found);
        found.iter().any(|c| self.owners(c.literal).contains(&(rule as u16)))
    }

    /// Matches one rule against a line.
    pub fn matches<'h>(&self, rule: usize, line: &'h [u8]) -> Option<Captures<'h>> {
        let patterns = &self.patterns[rule];
        let captures = patterns.pattern.as_ref()?.get()?.captures(line)?;
        let is_other =
            patterns.other_fault.as_ref().and_then(LazyRegex::get).is_some_and(|it| it.is_match(line));
        (!is_other && !self.is_exception(rule, line)).then_some(captures)
    }

    /// Returns the named captures of a match, which become the fields of a fact.
    pub fn fields(&self, rule: usize, captures: &Captures<'_>) -> BTreeMap<String, String> {
        let pattern = self.patterns[rule].pattern.as_ref().and_then(LazyRegex::get);
        pattern.map_or_else(BTreeMap::new, |p| named_captures(p, captures))
    }

    /// Returns true if a file rule matches the path, so the scanner must keep the file's content.
    pub fn needs_content(&self, path: &str) -> bool {
        let mut paths = self.patterns.iter().filter_map(|p| p.path.as_ref()?.get());
        paths.any(|p| p.is_match(path.as_bytes()))
    }

    /// Returns the rules that match both the path and the content of a file.
    pub fn file_matches(&self, path: &str, content: &[u8]) -> Vec<FileMatch> {
        let fits = |(rule, patterns): (usize, &Patterns)| {
            let regex = patterns.path.as_ref()?.get()?;
            let mut fields = named_captures(regex, &regex.captures(path.as_bytes())?);
            let mut lines = Vec::new();
            for held in &self.rules[rule].holds {
                let held = content_pattern(held, &fields).ok()?;
                let captures = held.captures(content)?;
                fields.extend(named_captures(&held, &captures));
                lines.push(captures.get(0)?.range());
            }
            lines.sort_by_key(|r| r.start);
            (!lines.is_empty()).then_some(FileMatch { rule, fields, lines })
        };
        self.patterns.iter().enumerate().filter_map(fits).collect()
    }
}

/// Compiles a `holds` pattern, substituting the captures from the file's path.
fn content_pattern(held: &str, fields: &BTreeMap<String, String>) -> Result<Regex, regex::Error> {
    let put_in =
        |h: String, (name, v): (&String, &String)| h.replace(&format!("{{{name}}}"), &regex::escape(v));
    RegexBuilder::new(&fields.iter().fold(held.to_owned(), put_in)).multi_line(true).build()
}

fn named_captures(regex: &Regex, captures: &Captures<'_>) -> BTreeMap<String, String> {
    let value =
        |name: &str| captures.name(name).map(|m| holdfast_evidence::text::printable(m.as_bytes(), 120));
    regex.capture_names().flatten().filter_map(|n| Some((n.to_owned(), value(n)?))).collect()
}

/// Replaces each `{name}` with the value of that field, or with nothing if the field is absent. A part between `[[` and
/// `]]` is left out if none of its fields has a value.
pub fn fill(template: &str, fields: &BTreeMap<String, String>) -> String {
    let mut out = String::new();
    let mut rest = template;
    while let Some((before, after)) = rest.split_once("[[")
        && let Some((optional, after)) = after.split_once("]]")
    {
        out += &substitute(before, fields);
        let filled = substitute(optional, fields);
        if filled != substitute(optional, &BTreeMap::new()) {
            out += &filled;
        }
        rest = after;
    }
    out += &substitute(rest, fields);
    out.split_whitespace().collect::<Vec<_>>().join(" ")
}

/// Replaces each `{name}` with the value of that field. The punctuation that separated a value in its line is dropped.
fn substitute(template: &str, fields: &BTreeMap<String, String>) -> String {
    let mut out = String::new();
    let mut rest = template;
    while let Some((before, after)) = rest.split_once('{')
        && let Some((name, after)) = after.split_once('}')
    {
        let value = fields.get(name).map_or("", String::as_str);
        let is_address = value.ends_with("::");
        out += before;
        out += if is_address { value } else { value.trim_end_matches([':', ',', ';']) };
        rest = after;
    }
    out + rest
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_invalid_regex_is_reported_with_its_rule_id() {
        let builtin = RuleSet::read(Vec::new()).expect("the shipped rules are read");
        assert_eq!(builtin.faults(), [""; 0]);
        let changes: [fn(&mut Rule); 4] = [
            |r| r.pattern = "(".to_owned(),
            |r| r.except = Some("(".to_owned()),
            |r| r.path = Some("(".to_owned()),
            |r| r.holds = vec!["(".to_owned()],
        ];
        for change in changes {
            let mut rules = builtin.rules[..2].to_vec();
            change(&mut rules[1]);
            let faults = RuleSet::new(rules).expect("read").faults();
            assert!(faults.len() == 1 && faults[0].starts_with(&builtin.rules[1].id), "{faults:?}");
        }
    }

    #[test]
    fn every_rule_finds_its_own_example_through_its_literals() {
        let set = RuleSet::read(Vec::new()).expect("the shipped rules are read");
        for (index, rule) in set.rules.iter().enumerate() {
            if rule.path.is_some() {
                let found = set.file_matches(&rule.example, rule.example_text.as_bytes());
                assert!(found.iter().any(|m| m.rule == index), "{}", rule.id);
                assert!(set.file_matches(&rule.example, b"").is_empty(), "{}: a name alone", rule.id);
                continue;
            }
            for line in rule.examples() {
                let found = set.matches(index, line.as_bytes());
                assert!(found.is_some(), "pattern of {} misses {line}", rule.id);
                assert!(set.passes_prefilter(index, line.as_bytes()), "literals of {} miss {line}", rule.id);
            }
            assert!(!rule.refuted_by.is_empty());
        }
    }

    #[test]
    fn ordinary_lines_of_a_healthy_host_match_no_rule_but_context() {
        let set = RuleSet::read(Vec::new()).unwrap();
        for line in [
            "Mar  3 10:00:00 n1 CRON[99]: (root) CMD (   cd / && run-parts --report /etc/cron.hourly)",
            "Mar  3 10:00:00 n1 systemd[1]: Started Session 12 of user root.",
            "Mar  3 10:00:00 n1 sshd[8]: Accepted publickey for admin from 10.0.0.9 port 5022 ssh2",
            "Mar  3 10:00:00 n1 kernel: [12.000001] igb 0000:01:00.0 eth1: igb: eth1 NIC Link is Up 1000 Mbps",
            "Mar  3 10:00:00 n1 corosync[9]:   [TOTEM ] A new membership (1.2f) was formed. Members joined: 2",
            "Mar  3 10:00:00 n1 smartd[9]: Device: /dev/sda [SAT], SMART Usage Attribute: 194 changed from 64 to 65",
            "4: eth0: <BROADCAST,MULTICAST,UP,LOWER_UP> mtu 1400 qdisc pfifo_fast state UP group default qlen 1000",
            "Mar  3 10:00:00 n1 kernel: [    2.100000] e1000e 0000:00:19.0 eno1: NIC Link is Down",
            "eth0: flags=4163<UP,BROADCAST,RUNNING,MULTICAST>  mtu 1500",
        ] {
            for (index, rule) in set.rules.iter().enumerate() {
                if rule.role != FactRole::Context {
                    assert!(set.matches(index, line.as_bytes()).is_none(), "{} matches {line}", rule.id);
                }
            }
        }
    }

    #[test]
    fn a_source_names_a_file_or_an_address_or_says_that_it_is_closed() {
        let mut rule = RuleSet::read(Vec::new()).unwrap().rules[0].clone();
        for (source, can_be_read) in [
            ("Linux fs/ext4/super.c", true),
            ("Linux include/scsi/iscsi_if.h: ISCSI_ERR_TCP_CONN_CLOSED", true),
            ("MITRE ATT&CK T1053.003: https://attack.mitre.org/techniques/T1053/003", true),
            ("closed source: lich logs, as quoted in public incident notes", true),
            ("Linux ENOSPC", false),
            ("MITRE ATT&CK T1053.003", false),
            ("cron 3.0pl1 (Debian)", false),
            (".c", false),
            ("", false),
        ] {
            rule.source = source.to_owned();
            assert_eq!(rule.source_can_be_read(), can_be_read, "{source}");
        }
    }

    #[test]
    fn repository_files_that_rules_cite_exist() {
        let root = std::path::Path::new(env!("CARGO_MANIFEST_DIR")).join("../..");
        let set = RuleSet::read(Vec::new()).unwrap();
        let ours = set.rules.iter().filter(|r| r.id.starts_with("holdfast."));
        for word in ours.flat_map(|r| r.source.split([' ', ',', ';'])).filter(|w| w.ends_with(".rs")) {
            assert!(root.join(word).is_file(), "{word}");
        }
    }

    #[test]
    fn a_title_is_filled_with_its_fields() {
        let fields = BTreeMap::from([("a".to_owned(), "1".to_owned())]);
        assert_eq!(fill("x {a} y {b} z", &fields), "x 1 y z");
        assert_eq!(fill("x[[ by {a}{b}]][[: {b}]].", &fields), "x by 1.");
        assert_eq!(
            fill("{a} failed", &BTreeMap::from([("a".to_owned(), "card0:".to_owned())])),
            "card0 failed"
        );
    }

    #[test]
    fn no_title_has_a_gap_or_joins_two_values_without_a_word() {
        let set = RuleSet::read(Vec::new()).expect("the shipped rules are read");
        let optional = regex::Regex::new(r"\[\[.*?\]\]").expect("a pattern");
        let slot = regex::Regex::new(r"(?:\{\w+\})+").expect("a pattern");
        for (index, rule) in set.rules.iter().enumerate().filter(|(_, rule)| rule.path.is_none()) {
            assert!(!rule.title.contains("} {"), "{}", rule.id);
            let required = optional.replace_all(&rule.title, "").replace("{host}", "");
            for line in rule.examples() {
                let fields = set.fields(index, &set.matches(index, line.as_bytes()).expect("an example"));
                let gap = slot.find_iter(&required).find(|slot| fill(slot.as_str(), &fields).is_empty());
                assert!(gap.is_none(), "{}: {gap:?} is empty for {line}", rule.id);
            }
        }
    }
}
