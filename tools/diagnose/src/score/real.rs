//! Scores the analyser on published third-party logs, against the causes that their owners found.
//!
//! Three outcomes are counted separately: the right cause, no cause although one exists, and a wrong cause.
//! An index file next to the logs lists them with their known causes.

use std::fmt::Write as _;
use std::io::ErrorKind;
use std::path::{Path, PathBuf};

use holdfast_evidence::read::Progress;
use serde::Deserialize;

use crate::{AnalyseError, Options, analyse};

/// An entry of `index.toml`, which describes a published third-party log and its known cause.
#[derive(Debug, Clone, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct RealLog {
    /// Name of the log's directory.
    pub name: String,
    /// The place where the log was published.
    pub source: String,
    /// The cause that the log's owners found.
    pub found: String,
    /// IDs of the causes that count as correct. Empty if the log supports no cause.
    pub expect: Vec<String>,
}

#[derive(Deserialize)]
struct Index {
    log: Vec<RealLog>,
}

/// The outcome of analysing a published log.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Outcome {
    /// The top-ranked cause is an expected one, or no cause is expected and none is reported.
    Right,
    /// No cause was reported, although one is expected.
    Inconclusive,
    /// An unexpected cause was reported.
    Wrong,
}

impl Outcome {
    fn word(self) -> &'static str {
        match self {
            Outcome::Right => "right",
            Outcome::Inconclusive => "nothing conclusive",
            Outcome::Wrong => "wrong",
        }
    }
}

/// The result for one published log.
#[derive(Debug, Clone)]
pub struct RealScore {
    /// Name of the log.
    pub name: String,
    /// Number of lines in the log.
    pub lines: u64,
    pub outcome: Outcome,
    /// ID of the top-ranked cause, if any.
    pub named: Option<String>,
}

/// An error while scoring the published logs.
#[derive(Debug, thiserror::Error)]
pub enum RealError {
    /// A failure to read `index.toml` or `score.txt`.
    #[error("{}: {source}", path.display())]
    File { path: PathBuf, source: std::io::Error },
    /// The index cannot be parsed.
    #[error("{}: {source}", path.display())]
    Syntax { path: PathBuf, source: Box<toml::de::Error> },
    /// A log cannot be analysed.
    #[error("{name}: {source}")]
    Log { name: String, source: Box<AnalyseError> },
}

/// Scores the logs listed in `folder/index.toml`. A non-empty `only` selects logs by name.
pub fn score_real(folder: &Path, only: &[&str]) -> Result<Vec<RealScore>, RealError> {
    let path = folder.join("index.toml");
    let text =
        std::fs::read_to_string(&path).map_err(|source| RealError::File { path: path.clone(), source })?;
    let index: Index =
        toml::from_str(&text).map_err(|source| RealError::Syntax { path, source: Box::new(source) })?;
    let mut out = Vec::new();
    for log in index.log.into_iter().filter(|l| only.is_empty() || only.contains(&l.name.as_str())) {
        let report = match analyse(&[folder.join(&log.name)], &Options::default(), &Progress::default()) {
            Ok(report) => report,
            Err(source) => return Err(RealError::Log { name: log.name, source: Box::new(source) }),
        };
        let named = report.causes.first().map(|c| c.id.clone());
        let outcome = match &named {
            Some(id) if log.expect.contains(id) => Outcome::Right,
            None if log.expect.is_empty() => Outcome::Right,
            None => Outcome::Inconclusive,
            Some(_) => Outcome::Wrong,
        };
        out.push(RealScore { name: log.name, lines: report.summary.lines, outcome, named });
    }
    Ok(out)
}

/// Returns the lines that differ between `table` and `folder/score.txt`, if that file exists. An improvement
/// also counts: it must be recorded so that a later regression is noticed.
pub fn diff_from_recorded(folder: &Path, table: &str) -> Result<Vec<String>, RealError> {
    let path = folder.join("score.txt");
    let recorded = match std::fs::read_to_string(&path) {
        Err(e) if e.kind() == ErrorKind::NotFound => return Ok(Vec::new()),
        read => read.map_err(|source| RealError::File { path, source })?,
    };
    let lacks = |table: &str, line: &&str| !table.lines().any(|l| l == *line);
    let gone = recorded.lines().filter(|l| lacks(table, l)).map(|l| format!("recorded  {l}"));
    let new = table.lines().filter(|l| lacks(&recorded, l)).map(|l| format!("now       {l}"));
    Ok(gone.chain(new).collect())
}

/// Formats the scores as a table.
pub fn render_real(scores: &[RealScore]) -> String {
    let mut out = String::from("log                  lines  first cause         named\n");
    for s in scores {
        let named = s.named.as_deref().unwrap_or("-");
        let _ = writeln!(out, "{:<20} {:>5}  {:<18}  {named}", s.name, s.lines, s.outcome.word());
    }
    let count = |o: Outcome| scores.iter().filter(|s| s.outcome == o).count();
    let _ = writeln!(
        out,
        "{} logs: {} right, {} nothing conclusive, {} wrong",
        scores.len(),
        count(Outcome::Right),
        count(Outcome::Inconclusive),
        count(Outcome::Wrong)
    );
    out
}
