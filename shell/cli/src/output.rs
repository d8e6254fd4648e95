//! Command output: tables, JSON and progress bars. If the reader closes the pipe, the command exits quietly.
//! Untrusted text is sanitised so that it cannot control the terminal.

use crate::failure::Failure;
use comfy_table::{ContentArrangement, Table, presets};
use indicatif::{ProgressBar, ProgressStyle};
use serde::Serialize;
use std::io::{self, IsTerminal, Write};

/// Writes bytes to stdout unchanged.
pub fn raw(bytes: &[u8]) -> Result<(), Failure> {
    let mut out = io::stdout().lock();
    out.write_all(bytes).and_then(|()| out.flush()).map_err(Failure::Output)
}

/// Prints a line.
pub fn line(text: &str) -> Result<(), Failure> {
    raw(format!("{text}\n").as_bytes())
}

/// Prints the warnings of an answer to stderr, which keeps them apart from JSON output.
pub fn warnings(all: &[String]) -> Result<(), Failure> {
    all.iter().try_for_each(|text| writeln!(io::stderr(), "{}", printable(text))).map_err(Failure::Output)
}

/// Prints the result of a successful command: `done` in JSON mode, otherwise `text`.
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

/// Prints a table, or the message `empty` if there are no rows.
pub fn table<const N: usize>(head: [&str; N], rows: Vec<[String; N]>, empty: &str) -> Result<(), Failure> {
    if rows.is_empty() {
        return line(empty);
    }
    line(&table_text(head, rows))
}

/// Renders a table as text.
pub fn table_text<const N: usize>(head: [&str; N], rows: Vec<[String; N]>) -> String {
    matrix_text(&head, &rows)
}

/// Renders a table whose columns are known only at run time.
pub fn matrix_text(head: &[&str], rows: &[impl AsRef<[String]>]) -> String {
    let mut table = Table::new();
    table.load_style(presets::NOTHING).set_content_arrangement(ContentArrangement::Disabled);
    table.set_header(head);
    for row in rows {
        table.add_row(row.as_ref().iter().map(|cell| printable(cell)));
    }
    if let Some(column) = table.column_mut(0) {
        column.set_padding((0, 1));
    }
    table.lines().map(|line| format!("{}\n", line.trim_end())).collect::<String>().trim_end().to_owned()
}

/// Renders one line per field, with the values aligned at `column`.
pub fn fields(column: usize, rows: &[(&str, String)]) -> String {
    let line = |(name, value): &(&str, String)| format!("{name:<column$}{}", printable(value));
    rows.iter().map(line).collect::<Vec<_>>().join("\n")
}

/// Prints one object for `show`: as JSON, or with a line for each cell of its `row` in `ls`, and then `more`.
pub fn record<const N: usize>(
    as_json: bool,
    object: &impl Serialize,
    head: [&str; N],
    row: [String; N],
    more: &[(&str, String)],
) -> Result<(), Failure> {
    let names = head.map(str::to_lowercase);
    let mut rows = Vec::from_iter(names.iter().map(String::as_str).zip(row));
    rows.extend_from_slice(more);
    rows.retain(|(_, value)| !value.is_empty());
    let width = rows.iter().map(|(name, _)| name.len()).max().unwrap_or_default();
    done(as_json, object, &fields(width + 2, &rows))
}

/// Replaces control characters, so that the text is safe to print to a terminal.
pub fn printable(text: &str) -> String {
    text.chars().map(|c| if c.is_control() { '\u{fffd}' } else { c }).collect()
}

/// Returns a progress bar, which is hidden if `quiet` is set or stderr is not a terminal. Its prefix comes last.
pub fn progress(total: u64, quiet: bool) -> ProgressBar {
    if quiet || !io::stderr().is_terminal() {
        return ProgressBar::hidden();
    }
    let bar = ProgressBar::new(total);
    // Parsing this constant template should not fail. If it does, keep the default style.
    let template = "{msg} {bar:32} {binary_bytes} of {binary_total_bytes}{prefix}";
    if let Ok(style) = ProgressStyle::with_template(template) {
        bar.set_style(style);
    }
    bar
}

/// Formats milliseconds since 1970 as an RFC 3339 time in UTC.
pub fn time(ms: u64) -> String {
    let when = time::OffsetDateTime::from_unix_timestamp_nanos(i128::from(ms) * 1_000_000);
    let text = when.ok().and_then(|t| t.format(&time::format_description::well_known::Rfc3339).ok());
    text.unwrap_or_else(|| format!("{ms} ms"))
}

/// Returns the name of an enum value as the API spells it.
pub fn api_name(value: &impl Serialize) -> String {
    match serde_json::to_value(value) {
        Ok(serde_json::Value::String(text)) => text,
        _ => "?".to_owned(),
    }
}

/// Formats the value, or returns `-` for `None`.
pub fn or_dash(value: Option<impl ToString>) -> String {
    value.map_or_else(|| "-".to_owned(), |v| v.to_string())
}
