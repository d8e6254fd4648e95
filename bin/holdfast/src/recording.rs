//! `holdfast recording`.

use holdfast_api::why::format_utc;
use holdfast_cli::failure::Failure;
use holdfast_cli::global::Context;
use holdfast_cli::output;
use holdfast_cli::recording::Recording;
use holdfast_recorder::{Record, records};

/// Time span shown before and after the time given with `--at`, or around the last record by default.
const WINDOW_MS: u64 = 60_000;

pub fn run(command: Recording, context: &Context) -> Result<(), Failure> {
    let ring = std::fs::read(&command.file).map_err(|source| Failure::File { path: command.file, source })?;
    let Some(around) = command.at.or_else(|| records(&ring).last().map(|record| record.at_ms)) else {
        return output::line("This file contains no records.");
    };
    for record in records(&ring).filter(|record| record.at_ms.abs_diff(around) <= WINDOW_MS) {
        match context.json() {
            true => output::json_line(&record)?,
            false => output::line(&text(&record))?,
        }
    }
    Ok(())
}

fn text(record: &Record) -> String {
    output::printable(&format!("{}  {:?}", format_utc(record.at_ms), record.data))
}
