//! `holdfast guard repair`, which restores damaged files at boot without asking. `core/guard` decides what it may write.

use super::Options;
use super::restore::{read, replace};
use crate::error::Error;
use crate::facts::without_lines;
use crate::host::Host;
use crate::path::HostPath;
use crate::places::is_vendor;
use crate::state::State;
use crate::tree::HostFile;
use crate::{output, packages, watch};
use holdfast_guard_core::{Doubt, ExaminedFile, Source, Writers, has_later_deletion, has_later_edit};
use holdfast_types::UnixSeconds;
use serde::Serialize;
use serde_json::json;
use std::os::unix::fs::MetadataExt;
use std::process::ExitCode;
use std::time::{Duration, Instant};

/// Time for which the repair waits for the system disk of a booting host. cron and the guard wait meanwhile.
const BUSY_DISK_WAIT: Duration = Duration::from_secs(120);
/// The folders that are not on network shares. If one of them does not answer, its disk is probably only busy.
const SYSTEM_DISK_FOLDERS: [&str; 3] = ["/etc", "/var/spool/cron", packages::FOLDER];

#[derive(Serialize)]
struct Repaired {
    path: String,
    restored: u32,
    /// The numbers of the version's lines that had an open finding.
    left_out: Vec<u64>,
}

pub fn run(options: &Options<'_>) -> Result<ExitCode, Error> {
    let (repaired, failures) = match options.history() {
        Ok(state) => repair_files(options.host(Some(&state))?, &state),
        // A host's first boot with the guard has nothing to restore from.
        Err(Error::NoHistory(_)) => Default::default(),
        Err(error) => return Err(error),
    };
    if options.json {
        output::json(&json!({ "repaired": repaired, "not_repaired": failures }));
    } else if repaired.is_empty() && failures.is_empty() {
        output::line("No file needs a repair.");
    } else {
        for Repaired { path, restored, left_out } in &repaired {
            let without = format!(", without {} with an open finding", output::count(left_out.len(), "line"));
            output::line(format!(
                "Repaired {path} from version {restored}{}.",
                if left_out.is_empty() { "" } else { &without }
            ));
        }
        failures.iter().for_each(output::line);
    }
    Ok(ExitCode::from(u8::from(!failures.is_empty())))
}

/// Examines all files, and starts again if the system disk was too busy. Returns false if the disk stays busy.
fn examine_patiently(host: &mut Host) -> bool {
    let deadline = Instant::now() + BUSY_DISK_WAIT;
    loop {
        host.refresh_packages();
        host.refresh_accounts();
        host.examine_all(Default::default());
        let is_complete = !host.timed_out().any(|path| path.is_within_any(&SYSTEM_DISK_FOLDERS));
        if is_complete || Instant::now() >= deadline {
            return is_complete;
        }
        output::log("the system disk does not answer; the repair tries again");
        std::thread::sleep(crate::tree::TIMEOUT);
    }
}

/// Returns the repairs, and a sentence for each failure.
fn repair_files(mut host: Host, state: &State) -> (Vec<Repaired>, Vec<String>) {
    let mut repaired = Vec::new();
    let mut failures = Vec::new();
    let after_crash = state.watching().ok().flatten().is_some_and(|mark| mark.boot_id != watch::boot_id());
    if !examine_patiently(&mut host) {
        failures.extend(host.not_checked().iter().map(|line| format!("Not checked: {line}")));
    }
    let damaged =
        host.files().filter(|(path, file)| !is_vendor(path) && host.judge().needs_repair(file, after_crash));
    for (path, file) in Vec::from_iter(damaged.map(|(path, file)| (path.clone(), file.clone()))) {
        match repair(&mut host, state, &path, &file) {
            Ok(done) => repaired.push(done),
            Err(error) => {
                let unrecorded = record_unrepaired(&mut host, state, &path).err();
                failures.extend([error].iter().chain(&unrecorded).map(Error::to_string));
            }
        }
    }
    (repaired, failures)
}

/// Replaces a damaged file with a stored version, without the lines that have open findings. It refuses with a `Doubt`
/// whenever the result could be wrong, or could grant access.
fn repair(host: &mut Host, state: &State, path: &HostPath, file: &ExaminedFile) -> Result<Repaired, Error> {
    let doubt = |doubt| Error::NotRepaired { path: path.clone(), doubt };
    let place = host.homes().place(path).ok_or(doubt(Doubt::UnknownKind))?;
    if place.is_secret {
        return Err(doubt(Doubt::GrantsAccess));
    }

    // Without the acceptances, every job of the operator would be left out.
    state.accepted().map_err(|error| state.error(error))?;

    // Choose the version to go back to, and load its content.
    let about = host.tree().metadata(path).map_err(|source| Error::Read { path: path.clone(), source })?;
    let changed = UnixSeconds(about.map_or(0, |about| about.ctime() as u64));
    let present = read(host, path)?.and_then(|file| file.content).unwrap_or_default();
    let version = file.repair_version(changed, &present).map_err(doubt)?;
    let stored = version.file.as_ref().and_then(|about| Some((about, state.content(path, about)?)));
    let (attributes, content) = stored.ok_or(doubt(Doubt::NoVersion))?;

    // Judge the version as if it were the present file, to find the lines that must stay out.
    let whole = HostFile { state: attributes.clone(), content: Some(content.clone()), target: None };
    let whole = host.examine(path, Some(&whole)).clone();
    let left_out = host.judge().lines_to_leave_out(&whole).map_err(doubt)?;
    let repaired = without_lines(&content, &left_out);

    // Refuse a repair that would undo a later edit, or leave nothing.
    let later = file.history.versions().iter().filter(|later| later.number > version.number);
    let later =
        Vec::from_iter(later.filter_map(|later| state.content(path, later.file.as_ref()?)).chain([present]));
    let is_edited = match place.grammar.is_crontab() {
        true => has_later_deletion(&repaired, &later),
        false => has_later_edit(&content, &later),
    };
    if is_edited {
        return Err(doubt(Doubt::LaterEdits));
    }
    if repaired.is_empty() {
        return Err(doubt(Doubt::OpenFinding));
    }

    replace(
        host,
        state,
        path,
        file.file.as_ref(),
        (attributes, &repaired),
        Source::Repaired(version.number),
    )?;
    Ok(Repaired { path: path.to_string(), restored: version.number, left_out })
}

/// Records a version which says that the repair has left the file empty. This version raises the alarm.
fn record_unrepaired(host: &mut Host, state: &State, path: &HostPath) -> Result<(), Error> {
    let _lock = state.lock().map_err(|error| state.error(error))?;
    let present = read(host, path)?;
    host.record(path, present.as_ref(), Source::Unrepaired, Writers::default());
    host.save(|| true).map_err(|error| state.error(error))
}
