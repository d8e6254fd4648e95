//! Command failures. Each has an exit code and a one-line message with the problem and the next step.

use clap::error::ErrorKind as ClapKind;
use holdfast_api::{ApiError, ErrorKind};
use std::io::{self, Write};
use std::path::PathBuf;
use std::process::ExitCode;
use thiserror::Error;

/// Maximum length of a word of user input in an error message. Longer words are truncated.
const MAX_WORD: usize = 80;

/// The reason why a command failed.
#[derive(Debug, Error)]
pub enum Failure {
    /// The API returned an error or was unreachable.
    #[error(transparent)]
    Api(#[from] ApiError),
    /// The daemon, or a command on its data directory, has failed.
    #[error("{message}")]
    Local { message: String, exit_code: u8 },
    /// A file named on the command line could not be used.
    #[error("cannot use the file {path}: {source}")]
    File { path: PathBuf, source: io::Error },
    /// The `--token-file` does not contain a valid token.
    #[error("{path}: {source}")]
    TokenFile { path: PathBuf, source: holdfast_api::token::TokenError },
    /// `--connect` was given without `--token-file`.
    #[error("--connect needs a login: run `holdfast login` with the same address, or give --token-file")]
    NoTokenFile,
    /// `holdfast vm screen` could not listen or accept connections on its local VNC port.
    #[error("cannot listen for VNC viewers: {0}; choose another --port")]
    Port(io::Error),
    /// The CHAP secret is invalid.
    #[error("the secret has {len} characters; CHAP needs 12 to 255 printable ones, without spaces")]
    ChapSecret {
        /// Length in characters.
        len: usize,
    },
    /// A volume check found differences. The report has already been printed.
    #[error(
        "{count} findings in volume {volume}; `holdfast status` says what to do about those that were not repaired"
    )]
    Findings { volume: String, count: u64 },
    /// The network check found faults. They have already been printed.
    #[error("the network check did not pass; follow its advice and check again")]
    NetworkFaults,
    /// A volume check ended without a report.
    #[error("the check ended without a report; run it again")]
    NoReport,
    /// The program that implements the command is not installed.
    #[error(
        "this command needs {name}, which is not in {folder} or on the PATH; install it there, \
         or build it: cargo build --release -p {name}"
    )]
    ProgramMissing {
        name: &'static str,
        /// Directory of this binary.
        folder: PathBuf,
    },
    /// The program that implements the command failed to start.
    #[error("cannot start {program}: {source}")]
    ProgramFailed { program: PathBuf, source: io::Error },
    /// Writing the output failed.
    #[error("cannot write the output: {0}")]
    Output(io::Error),
    /// The argument is neither an alarm ID nor an alarm code.
    #[error("{0:?} is not an alarm ID or code; `holdfast alarm ls` lists the IDs")]
    NoCode(String),
    /// A test notification was requested, but no targets are configured.
    #[error("there are no notification targets; add one with `holdfast alarm target add`")]
    NoTargets,
    /// The async runtime failed to start.
    #[error("cannot start: {0}")]
    Runtime(io::Error),
}

impl Failure {
    /// Adds the next step to an error of the API. Other failures stay as they are.
    pub fn hint(self, hint: &str) -> Self {
        match self {
            Failure::Api(error) => error.hint(hint).into(),
            other => other,
        }
    }

    /// Replaces the fields that the server's message names with their flags.
    pub fn worded(mut self, flags: &crate::wording::Flags) -> Self {
        if let Failure::Api(error) = &mut self {
            flags.word_error(error);
        }
        self
    }

    fn exit_code(&self) -> u8 {
        match self {
            Failure::Api(e) => e.kind.exit_code(),
            Failure::Local { exit_code, .. } => *exit_code,
            Failure::TokenFile { .. }
            | Failure::NoTokenFile
            | Failure::NoCode(_)
            | Failure::ChapSecret { .. } => 2,
            // Use 2 here, because for `holdfast diagnose` exit code 1 means that the analysis ran but was
            // inconclusive.
            Failure::ProgramMissing { .. } | Failure::ProgramFailed { .. } => 2,
            _ => 1,
        }
    }

    /// Prints the failure to stderr and returns the exit code.
    pub fn report(self, json: bool) -> ExitCode {
        if let Failure::Output(e) = &self
            && e.kind() == io::ErrorKind::BrokenPipe
        {
            // Treat a broken pipe as success: the reader closed it on purpose, as in
            // `holdfast events | head`.
            return ExitCode::SUCCESS;
        }
        let code = self.exit_code();
        let line = match json {
            true => serde_json::to_string(&self.into_api_error()).unwrap_or_default(),
            false => format!("holdfast: {}", crate::output::printable(&self.to_string())),
        };
        print_error(&line);
        ExitCode::from(code)
    }

    fn into_api_error(self) -> ApiError {
        match self {
            Failure::Api(e) => e,
            other => {
                let kind = if other.exit_code() == 2 { ErrorKind::Invalid } else { ErrorKind::Refused };
                ApiError::new(kind, other.to_string())
            }
        }
    }
}

/// Reports a usage error, or prints the requested help. Errors honour `--json`, which is looked up in the raw
/// arguments because parsing failed.
pub fn usage(error: &clap::Error, tree: &clap::Command) -> ExitCode {
    let typed = Vec::from_iter(std::env::args_os().skip(1).map(|word| word.to_string_lossy().into_owned()));
    let json = typed.iter().any(|word| word == "--json");
    let text = error.render().to_string();

    match error.kind() {
        ClapKind::DisplayHelp | ClapKind::DisplayVersion => {
            // Ignore a write error, because the reader may close the pipe early, as in
            // `holdfast --help | head`.
            let _ = io::stdout().write_all(text.as_bytes());
            return ExitCode::SUCCESS;
        }
        ClapKind::DisplayHelpOnMissingArgumentOrSubcommand if !json => {
            let _ = io::stderr().write_all(text.as_bytes());
            return ExitCode::from(2);
        }
        _ => {}
    }

    // Keep only the first paragraph of clap's message, which describes the error, and join it into one line.
    let first = text.split("\n\n").next().unwrap_or_default();
    let words: Vec<String> = first.trim_start_matches("error: ").split_whitespace().map(shorten).collect();
    let next = crate::grammar::suggestion(tree, error, &typed);
    let what =
        format!("{}; {}", words.join(" "), next.as_deref().unwrap_or("add --help to see what is allowed"));

    print_error(&match json {
        true => serde_json::to_string(&ApiError::new(ErrorKind::Invalid, what)).unwrap_or_default(),
        false => format!("holdfast: {}", crate::output::printable(&what)),
    });
    ExitCode::from(2)
}

/// Truncates a word to `MAX_WORD` characters.
fn shorten(word: &str) -> String {
    match word.chars().count() > MAX_WORD {
        true => word.chars().take(MAX_WORD).chain(['…']).collect(),
        false => word.to_owned(),
    }
}

fn print_error(line: &str) {
    // If stderr is closed, there is nowhere left to report the error.
    let _ = writeln!(io::stderr(), "{line}");
}
