//! `holdfast volume check`: progress on a terminal, then the report.

use crate::failure::Failure;
use crate::global::Context;
use crate::host_names::HostNames;
use crate::{output, task};
use holdfast_api::checks::{CheckFinding, CheckReport};
use holdfast_api::endpoint::{Empty, Endpoint};
use holdfast_api::size::show;
use holdfast_api::tasks::Task;
use holdfast_api::volumes::{CHECK_DIFFERENCES, CHECK_VOLUME};

/// Message for blocks that changed during every attempt to compare their copies.
const TOO_BUSY: &str = "written too often to be compared: run it again when the volume is quieter.";

/// Runs a check, and returns its report.
fn report(
    context: &Context,
    check: &Endpoint<String, Empty, Empty, Task>,
    name: &str,
) -> Result<CheckReport, Failure> {
    let client = context.client()?;
    let task = context.block_on(async {
        let task = client.ask(check, name).await?;
        task::follow(&client, task.id, context.json()).await
    })?;
    let report = task.result.and_then(|result| serde_json::from_value::<CheckReport>(result).ok());
    report.ok_or(Failure::NoReport)
}

/// Checks the segments whose copies differ.
pub fn differences(context: &Context, name: &str) -> Result<CheckReport, Failure> {
    report(context, &CHECK_DIFFERENCES, name)
}

/// Runs a check, and shows its findings. Fails if one was not repaired.
pub fn require_intact(context: &Context, name: &str) -> Result<(), Failure> {
    let report = report(context, &CHECK_VOLUME, name)?;
    if !report.findings.is_empty() && !context.json() {
        output::line(&text(&report, &context.host_names()?))?;
    }
    match report.findings.iter().filter(|finding| !finding.repaired).count() as u64 + report.omitted_blocks {
        0 => Ok(()),
        count => Err(Failure::Findings { volume: report.volume, count }),
    }
}

pub fn run(context: &Context, name: &str) -> Result<(), Failure> {
    let report = report(context, &CHECK_VOLUME, name)?;
    match context.json() {
        true => output::json(&report)?,
        false => output::line(&text(&report, &context.host_names()?))?,
    }
    match report.findings.len() as u64 + report.omitted_blocks {
        0 => Ok(()),
        count => Err(Failure::Findings { volume: report.volume, count }),
    }
}

/// Formats the result of comparing a volume's copies, with a table of the differences.
fn text(report: &CheckReport, names: &HostNames) -> String {
    let mut text = format!("Compared {} segments, {} of each copy.", report.segments, show(report.bytes));
    for skipped in &report.skipped {
        text.push_str(&format!("\n  not compared: {}", output::printable(skipped)));
    }

    let busy_note = match report.busy_blocks {
        0 => None,
        1 => Some(format!("1 block was {TOO_BUSY}")),
        n => Some(format!("{n} blocks were {TOO_BUSY}")),
    };

    if report.findings.is_empty() {
        text.push_str("\nNo differences");
        text.push_str(&busy_note.map_or_else(|| ".".to_owned(), |note| format!("; {note}")));
        return text;
    }

    let row = |finding: &CheckFinding| {
        let healed = if finding.repaired { "yes" } else { "no" };
        [
            finding.segment.to_string(),
            finding.offset.to_string(),
            show(finding.len),
            names.of(finding.host),
            healed.into(),
            finding.description.clone(),
        ]
    };
    let rows = report.findings.iter().map(row).collect();
    let head = ["SEGMENT", "OFFSET", "LENGTH", "HOST", "REPAIRED", "PROBLEM"];
    text.push_str(&format!("\n{}", output::table_text(head, rows)));

    if report.omitted_blocks > 0 {
        text.push_str(&format!("\n{} more blocks differ and are not listed.", report.omitted_blocks));
    }
    if let Some(note) = busy_note {
        text.push_str(&format!("\n{note}"));
    }
    text
}
