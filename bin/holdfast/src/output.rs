//! Printing: tables for people, JSON for programs, progress for a terminal. A reader that goes away early ends
//! the command without noise; text from elsewhere cannot drive the terminal.

use crate::failure::Failure;
use comfy_table::{ContentArrangement, Table, presets};
use indicatif::{ProgressBar, ProgressStyle};
use serde::Serialize;
use std::io::{self, IsTerminal, Write};

/// Prints bytes as they are.
pub fn raw(bytes: &[u8]) -> Result<(), Failure> {
    let mut out = io::stdout().lock();
    out.write_all(bytes).and_then(|()| out.flush()).map_err(Failure::Output)
}

/// Prints a line.
pub fn line(text: &str) -> Result<(), Failure> {
    raw(format!("{text}\n").as_bytes())
}

/// Prints that an order was carried out: the answer for programs, `text` for people.
pub fn done(as_json: bool, done: &impl Serialize, text: &str) -> Result<(), Failure> {
    if as_json { json(done) } else { line(text) }
}

/// Prints a value as JSON.
pub fn json(value: &impl Serialize) -> Result<(), Failure> {
    line(&serde_json::to_string_pretty(value).map_err(|e| Failure::Output(e.into()))?)
}

/// Prints a value as one line of JSON.
pub fn json_line(value: &impl Serialize) -> Result<(), Failure> {
    line(&serde_json::to_string(value).map_err(|e| Failure::Output(e.into()))?)
}

/// Prints a table; `empty` when it has no rows.
pub fn table<const N: usize>(head: [&str; N], rows: Vec<[String; N]>, empty: &str) -> Result<(), Failure> {
    if rows.is_empty() {
        return line(empty);
    }
    line(&table_text(head, rows))
}

/// A table as text.
pub fn table_text<const N: usize>(head: [&str; N], rows: Vec<[String; N]>) -> String {
    let mut table = Table::new();
    table.load_preset(presets::NOTHING).set_content_arrangement(ContentArrangement::Disabled);
    table.set_header(head);
    for row in rows {
        table.add_row(row.map(|cell| printable(&cell)));
    }
    if let Some(column) = table.column_mut(0) {
        column.set_padding((0, 1));
    }
    table.lines().map(|line| format!("{}\n", line.trim_end())).collect::<String>().trim_end().to_owned()
}

/// What there is to say of one thing: a line for each of its fields, the values in one column.
pub fn fields(column: usize, rows: &[(&str, String)]) -> String {
    let line = |(name, value): &(&str, String)| format!("{name:<column$}{}", printable(value));
    rows.iter().map(line).collect::<Vec<_>>().join("\n")
}

/// Text without what a terminal would act on.
pub fn printable(text: &str) -> String {
    text.chars().map(|c| if c.is_control() { '\u{fffd}' } else { c }).collect()
}

/// A bar on a terminal, nothing elsewhere.
pub fn progress(total: u64, quiet: bool) -> ProgressBar {
    if quiet || !io::stderr().is_terminal() {
        return ProgressBar::hidden();
    }
    let bar = ProgressBar::new(total);
    // A constant that is a valid template; a bar without one works, too.
    if let Ok(style) = ProgressStyle::with_template("{msg} {bar:32} {binary_bytes} of {binary_total_bytes}") {
        bar.set_style(style);
    }
    bar
}

/// A moment as people read it, UTC.
pub fn time(ms: u64) -> String {
    let when = time::OffsetDateTime::from_unix_timestamp_nanos(i128::from(ms) * 1_000_000);
    let text = when.ok().and_then(|t| t.format(&time::format_description::well_known::Rfc3339).ok());
    text.unwrap_or_else(|| format!("{ms} ms"))
}

/// A word as the API spells it.
pub fn api_name(value: &impl Serialize) -> String {
    match serde_json::to_value(value) {
        Ok(serde_json::Value::String(text)) => text,
        _ => "?".to_owned(),
    }
}

/// A number when there is one.
pub fn or_dash(value: Option<impl ToString>) -> String {
    value.map_or_else(|| "-".to_owned(), |v| v.to_string())
}
