//! The subcommands of `holdfast guard`. `tools/grammar` defines their options.

mod accept;
mod changes;
mod check;
mod expect;
mod quarantine;
mod repair;
mod restore;

use crate::error::Error;
use crate::host::{Host, now};
use crate::path::HostPath;
use crate::state::State;
use crate::{output, watch};
use clap::ArgMatches;
use holdfast_grammar::guard::{DEFAULT_STATE, STATE_VARIABLE};
use holdfast_guard_core::Finding;
use holdfast_types::UnixSeconds;
use serde_json::json;
use std::collections::BTreeSet;
use std::path::{Path, PathBuf};
use std::process::ExitCode;
use std::time::{Duration, Instant};

const MAX_REASON_CHARS: usize = 500;

/// The options that several subcommands have.
struct Options<'a> {
    arguments: &'a ArgMatches,
    json: bool,
}

/// Runs a subcommand. `umask` is the caller's, which the command of `expect` must get.
pub fn run(name: &str, arguments: &ArgMatches, umask: rustix::fs::Mode) -> Result<ExitCode, Error> {
    let options = Options { arguments, json: arguments.get_flag("json") };
    match name {
        "check" => return check::run(&options),
        "changes" => changes::run(&options)?,
        "restore" => restore::run(&options)?,
        "repair" => return repair::run(&options),
        "expect" => return expect::run(&options, umask),
        "accept" => accept::run(&options)?,
        "quarantine" => quarantine::run(&options)?,
        "baseline" => baseline(&options)?,
        _ => watch::run(|| options.host_to_record(), options.path("socket").unwrap_or(Path::new("")))?,
    }
    Ok(ExitCode::SUCCESS)
}

impl Options<'_> {
    fn path(&self, id: &str) -> Option<&Path> {
        self.arguments.try_get_one::<PathBuf>(id).ok()?.map(PathBuf::as_path)
    }

    fn host_path(&self) -> Option<HostPath> {
        self.path("path").map(HostPath::new)
    }

    fn reason(&self) -> Result<String, Error> {
        let reason = self.arguments.get_one::<String>("reason").map(|reason| reason.trim());
        let reason = reason.filter(|text| !text.is_empty()).ok_or(Error::NoReason)?;
        Ok(holdfast_evidence::text::printable(reason.as_bytes(), MAX_REASON_CHARS))
    }

    fn since(&self) -> Option<UnixSeconds> {
        self.arguments
            .get_one::<Duration>("since")
            .map(|age| UnixSeconds(now().0.saturating_sub(age.as_secs())))
    }

    /// Returns the state folder that the operator has chosen. The environment variable is ignored if a root is given.
    fn chosen_state(&self) -> Option<PathBuf> {
        let by_environment = || std::env::var_os(STATE_VARIABLE).filter(|_| self.path("root").is_none());
        self.path("state").map(Path::to_owned).or_else(|| by_environment().map(PathBuf::from))
    }

    /// Returns the state folder. Only this host's own tree has a default folder.
    fn state(&self) -> Option<State> {
        let is_this_host = self.path("root").is_none_or(|root| root == Path::new("/"));
        self.chosen_state().or_else(|| is_this_host.then(|| DEFAULT_STATE.into())).map(State::new)
    }

    /// Returns a state folder that holds a history.
    fn history(&self) -> Result<State, Error> {
        let state = self.state().ok_or(Error::StateNeeded)?;
        if state.has_baseline()? { Ok(state) } else { Err(Error::NoHistory(state.folder().into())) }
    }

    fn host(&self, state: Option<&State>) -> Result<Host, Error> {
        let mut host = self.host_without_packages(state)?;
        host.refresh_packages();
        Ok(host)
    }

    fn host_without_packages(&self, state: Option<&State>) -> Result<Host, Error> {
        // Use the root that the history has recorded only if the operator chose the state folder. The default folder
        // belongs to this host, even if its history was begun on a mounted disk.
        let is_open = self.path("root").is_none() && self.chosen_state().is_some();
        let recorded = state.filter(|_| is_open).map(State::root).transpose()?.flatten();
        Host::open(self.path("root").or(recorded.as_deref()).unwrap_or(Path::new("/")), state.cloned())
    }

    fn host_to_record(&self) -> Result<(Host, State), Error> {
        let state = self.state().ok_or(Error::StateNeeded)?;
        let host = self.host_without_packages(Some(&state))?;
        state.create()?;
        Ok((host, state))
    }
}

/// Surveys the whole host, and shows the progress. Returns the files that need a closer look.
fn survey(host: &mut Host) -> BTreeSet<HostPath> {
    let began = Instant::now();
    let suspects =
        host.survey(|| output::progress(&format!("Looking at every file: {} s", began.elapsed().as_secs())));
    output::progress("");
    suspects
}

/// Looks at everything that can have a finding, and writes nothing.
fn examine(host: &mut Host) {
    let suspects = survey(host);
    host.examine_all(suspects);
    host.survey_activity();
}

/// Returns the only finding with this ID. An intruder can give a second finding the same short ID.
fn finding_by_id<'a>(findings: &'a [Finding], id: &str) -> Result<&'a Finding, Error> {
    match Vec::from_iter(findings.iter().filter(|finding| finding.id() == id))[..] {
        [finding] => Ok(finding),
        ref matches => Err(Error::UnclearId { id: id.into(), count: matches.len() }),
    }
}

fn baseline(options: &Options<'_>) -> Result<(), Error> {
    let (mut host, state) = options.host_to_record()?;
    host.refresh_packages();
    let suspects = survey(&mut host);

    let _lock = state.lock().map_err(|error| state.error(error))?;
    host.record_all(suspects);
    host.save(|| true).map_err(|error| state.error(error))?;
    check::require_files(&host)?;

    let files = host.files().count();
    let findings = host.findings().len();
    let not_checked = host.not_checked();

    if options.json {
        output::json(&json!({ "files": files, "open_findings": findings, "not_checked": not_checked }));
        return Ok(());
    }

    output::line(format!("Recorded {} in {}.", output::count(files, "file"), state.folder().display()));
    if findings > 0 {
        output::line(format!(
            "Nothing was accepted: `holdfast guard check` lists {}.",
            output::count(findings, "finding")
        ));
    }
    check::print_not_checked(&not_checked);
    Ok(())
}
