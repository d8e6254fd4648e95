//! Prints the story: timed lines, and Holdfast's own output below them.

use std::fmt::Display;
use std::io::IsTerminal;
use std::time::Instant;

const INDENT: &str = "      ";

/// Width at which quotations are wrapped. The reports of `diagnose` have this width already.
const COLUMNS: usize = 120;

/// The clock of the story.
pub struct Narrator {
    began: Instant,
}

impl Narrator {
    pub fn start() -> Narrator {
        Narrator { began: Instant::now() }
    }

    /// Opens a new paragraph with a timed line, which is bold on a terminal.
    pub fn announce(&self, text: impl Display) {
        println!();
        if std::io::stdout().is_terminal() && std::env::var_os("NO_COLOR").is_none() {
            self.say(format!("\x1b[1m{text}\x1b[0m"));
        } else {
            self.say(text);
        }
    }

    pub fn say(&self, text: impl Display) {
        let seconds = self.began.elapsed().as_secs();
        println!("{}:{:02}  {text}", seconds / 60, seconds % 60);
    }

    /// Prints a program's output, marked as a quotation.
    pub fn quote(&self, text: &str) {
        for mut rest in text.trim_end().lines() {
            let mut margin = "";
            while let Some((row, _)) =
                rest.get(..=COLUMNS - margin.len()).and_then(|head| head.rsplit_once(' '))
            {
                println!("{INDENT}| {margin}{row}");
                rest = &rest[row.len() + 1..];
                margin = "  ";
            }
            println!("{}", format!("{INDENT}| {margin}{rest}").trim_end());
        }
    }

    /// Prints a command with its output.
    pub fn show(&self, host: usize, command: &str, output: &str) {
        println!("{INDENT}host-{host}# {command}");
        self.quote(output);
    }
}
