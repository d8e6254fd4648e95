//! Measures the precision and recall of facts and of the top-ranked cause on generated incidents.
//!
//! Results are counted per story (incident scenario). The analyser sees only the generated files, not the
//! expected result.

mod real;

use std::fmt::Write as _;
use std::path::Path;

use holdfast_evidence::read::Progress;

use crate::rules::FactRole;
use crate::synth::{STORIES, SynthError, write};
use crate::{AnalyseError, Options, analyse};

pub use real::{Outcome, RealError, RealLog, RealScore, diff_from_recorded, render_real, score_real};

/// The results for one story (incident scenario), summed over its seeds.
#[derive(Debug, Clone, Default)]
pub struct Score {
    /// Name of the story.
    pub story: String,
    /// Number of bundles generated and analysed, one per seed.
    pub cases: u32,
    /// Number of cases whose top-ranked cause is correct, or correctly absent.
    pub cause_right: u32,
    /// Number of cases with a wrong cause, or with a cause where none is expected.
    pub cause_wrong: u32,
    /// True if no cause is expected for the story.
    pub causeless: bool,
    /// Number of expected facts that were reported.
    pub found: u64,
    /// Number of expected facts.
    pub truth: u64,
    /// Number of reported facts that were not expected.
    pub false_positives: u64,
    /// Descriptions of wrong causes, missed facts and false positives, for rule authors.
    pub remarks: Vec<String>,
}

/// An error while generating or analysing a test bundle.
#[derive(Debug, thiserror::Error)]
pub enum ScoreError {
    #[error(transparent)]
    Synth(#[from] SynthError),
    #[error(transparent)]
    Analyse(#[from] AnalyseError),
    /// The directory for a case could not be created or removed.
    #[error("cannot use the folder for the cases: {0}")]
    Directory(#[from] std::io::Error),
}

/// Scores every story (incident scenario) with `per_story` seeds. The bundles are generated in `folder` and
/// removed afterwards.
pub fn score(per_story: u32, first_seed: u64, folder: &Path) -> Result<Vec<Score>, ScoreError> {
    let mut out = Vec::new();
    for story in &STORIES {
        let mut score = Score { story: story.name.to_owned(), ..Score::default() };
        for seed in first_seed..first_seed + u64::from(per_story) {
            let case = folder.join(format!("{}-{seed}", story.name));
            std::fs::create_dir_all(&case)?;
            let truth = write(story, seed, &case)?;
            let report = analyse(std::slice::from_ref(&case), &Options::default(), &Progress::default())?;
            std::fs::remove_dir_all(&case)?;
            score.cases += 1;
            score.causeless = truth.cause.is_none();
            let named = report.causes.first().map(|c| c.id.clone());
            if named == truth.cause {
                score.cause_right += 1;
            } else {
                score.cause_wrong += u32::from(named.is_some());
                score.remarks.push(format!("seed {seed}: named {named:?}"));
            }
            let reported: std::collections::BTreeSet<(String, String)> =
                report.facts.iter().map(|f| (f.rule.clone(), f.host.clone())).collect();
            score.truth += truth.facts.len() as u64;
            for fact in &truth.facts {
                if reported.contains(fact) {
                    score.found += 1;
                } else {
                    score.remarks.push(format!("seed {seed}: missed {} on {}", fact.0, fact.1));
                }
            }
            for f in &report.facts {
                let counts = !matches!(f.role, FactRole::Context | FactRole::State);
                if counts && !truth.facts.contains(&(f.rule.clone(), f.host.clone())) {
                    score.false_positives += 1;
                    score.remarks.push(format!("seed {seed}: invented {} on {}", f.rule, f.host));
                }
            }
        }
        out.push(score);
    }
    Ok(out)
}

/// Minimum fraction of generated cases whose top-ranked cause must be correct.
const TARGET: f64 = 0.95;

/// Returns an error message if the scores miss a quality target. There are two targets. The top-ranked cause
/// must be correct in 95% of cases, and no cause may be reported where none is expected.
pub fn below_target(scores: &[Score]) -> Option<String> {
    let cases: u32 = scores.iter().map(|s| s.cases).sum();
    let right: u32 = scores.iter().map(|s| s.cause_right).sum();
    if f64::from(right) < TARGET * f64::from(cases) {
        return Some(format!("the first cause is right in {right} of {cases} cases"));
    }
    let invented = scores.iter().find(|s| s.causeless && s.cause_wrong > 0)?;
    Some(format!("{}: a cause is named in {} cases that carry none", invented.story, invented.cause_wrong))
}

/// Formats the scores as a table, followed by up to `remarks` remarks per story.
pub fn render(scores: &[Score], remarks: usize) -> String {
    let mut out = String::from("story              cases  cause right  wrong  fact recall  fact precision\n");
    let ratio = |a: u64, b: u64| if b == 0 { 1.0 } else { a as f64 / b as f64 };
    let mut sum = Score { story: "all".to_owned(), ..Score::default() };
    let mut line = |s: &Score| {
        let _ = writeln!(
            out,
            "{:<18} {:>5}  {:>11.3}  {:>5}  {:>11.3}  {:>14.3}",
            s.story,
            s.cases,
            ratio(u64::from(s.cause_right), u64::from(s.cases)),
            s.cause_wrong,
            ratio(s.found, s.truth),
            ratio(s.found, s.found + s.false_positives)
        );
    };
    for s in scores {
        line(s);
        sum.cases += s.cases;
        sum.cause_right += s.cause_right;
        sum.cause_wrong += s.cause_wrong;
        sum.found += s.found;
        sum.truth += s.truth;
        sum.false_positives += s.false_positives;
    }
    line(&sum);
    for s in scores {
        for remark in s.remarks.iter().take(remarks) {
            let _ = writeln!(out, "  {}: {remark}", s.story);
        }
    }
    out
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_low_score_or_an_unfounded_cause_misses_the_target() {
        let of = |cases, cause_right, cause_wrong, causeless| Score {
            story: "s".to_owned(),
            cases,
            cause_right,
            cause_wrong,
            causeless,
            ..Score::default()
        };
        assert_eq!(below_target(&[of(20, 19, 1, false), of(1, 1, 0, true)]), None);
        assert!(below_target(&[of(20, 18, 0, false)]).is_some_and(|m| m.contains("18 of 20")));
        assert!(
            below_target(&[of(90, 90, 0, false), of(10, 9, 1, true)]).is_some_and(|m| m.contains("1 cases"))
        );
    }
}
