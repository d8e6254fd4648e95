//! The closing table, which compares 2016 with the measurements of the replay and decides its exit code.

use std::fmt::{self, Display};

struct Row {
    what: &'static str,
    then: &'static str,
    now: String,
    is_right: bool,
}

/// The measurements so far.
#[derive(Default)]
pub struct Table {
    rows: Vec<Row>,
}

impl Table {
    pub fn add(&mut self, what: &'static str, then: &'static str, now: impl Display, is_right: bool) {
        self.rows.push(Row { what, then, now: now.to_string(), is_right });
    }

    pub fn is_right(&self) -> bool {
        self.rows.iter().all(|row| row.is_right)
    }
}

impl Display for Table {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let width =
            |cell: fn(&Row) -> &str| self.rows.iter().map(|row| cell(row).len()).max().unwrap_or(0) + 3;
        let first = width(|row| row.what);
        let second = width(|row| row.then);
        let third = width(|row| &row.now);
        writeln!(f, "      {:first$}{:second$}now", "", "2016")?;
        self.rows.iter().try_for_each(|Row { what, then, now, is_right }| {
            let verdict = if *is_right { "ok" } else { "WRONG" };
            writeln!(f, "      {what:first$}{then:second$}{now:third$}{verdict}")
        })
    }
}
