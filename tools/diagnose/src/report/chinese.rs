//! Translation of the report into Chinese.
//!
//! All texts from the knowledge base are translated. The entries of the closed tables, and the notes on how hosts,
//! years, clocks and files were interpreted, remain in English.

use crate::model::Report;
use crate::words::{Localised, chinese};

/// Switches the report's texts from English to Chinese.
pub fn translate(report: &mut Report) {
    let switch = |text: &mut Localised| text.switch_to_chinese();
    for cause in &mut report.causes {
        cause.confidence = chinese(cause.confidence);
        cause.chain.iter_mut().flat_map(|e| [&mut e.mechanism, &mut e.alternative]).for_each(switch);
        cause.single_points_of_failure.iter_mut().for_each(switch);
        cause.prevented_by.switch_to_chinese();
    }
    report.summary.outcome.iter_mut().chain(&mut report.summary.context).for_each(switch);
    let lines =
        report.lines.iter_mut().chain(report.other_moments.iter_mut().flat_map(|moment| &mut moment.lines));
    lines
        .chain(&mut report.recurring)
        .chain(&mut report.leads)
        .flat_map(|line| line.title.iter_mut().chain(&mut line.because).chain(&mut line.history))
        .for_each(switch);
    report.facts.iter_mut().map(|f| &mut f.refuted_by).for_each(switch);
    report.contradictions.iter_mut().map(|c| &mut c.text).for_each(switch);
    let missing = report.missing_evidence.iter_mut();
    missing.flat_map(|m| [&mut m.file, &mut m.would_show, &mut m.how]).for_each(switch);
    let todo = report.recommendations.iter_mut();
    todo.flat_map(|r| [&mut r.urgency, &mut r.owner, &mut r.text]).for_each(switch);
}
