//! `holdfast guard restore`, and `holdfast guard repair`, which restores at boot without asking.
//!
//! Both record the present content before they replace it, and read the file back afterwards.

use super::Options;
use crate::error::Error;
use crate::host::{Host, now};
use crate::path::HostPath;
use crate::places::is_vendor;
use crate::state::State;
use crate::tree::{HostFile, is_no_file};
use crate::{output, watch};
use holdfast_guard_core::{ExaminedFile, FileState, Source, Version, Writers};
use serde::Serialize;
use serde_json::json;
use std::io::{IsTerminal, stdin};
use std::process::ExitCode;
use std::time::{Duration, Instant};

/// Time for which the repair waits for the system disk of a booting host. cron and the guard wait meanwhile.
const BUSY_DISK_WAIT: Duration = Duration::from_secs(120);

/// A version with its content.
struct Choice {
    version: Version,
    file: FileState,
    content: Vec<u8>,
}

/// The place in which a replaced state is kept.
#[derive(Serialize)]
#[serde(untagged)]
enum Kept {
    Version(u32),
    File(String),
}

pub fn run(options: &Options<'_>) -> Result<(), Error> {
    let (state, path) = (options.history()?, options.host_path().unwrap_or(HostPath::new("/")));
    let mut host = options.host(Some(&state))?;
    if state.history(&path).map_err(|error| state.error(error))?.versions().is_empty() {
        return Err(Error::NoVersions(path));
    }
    // The facts about a script depend on the jobs that run it.
    host.examine_all(Default::default());
    let present = read(&host, &path)?;
    let file = host.examine(&path, present.as_ref()).clone();
    let grants_access = host.homes().place(&path).is_some_and(|place| place.is_secret);
    let choice = match options.arguments.get_one::<u32>("number").copied() {
        Some(number) => {
            choose(&state, &path, &file, |file| file.history.versions().iter().find(|v| v.number == number))
                .ok_or_else(|| Error::NoSuchVersion { path: path.clone(), number })?
        }
        None if !host.judge().needs_restore(&file) => return Err(Error::NothingWrong(path)),
        None if grants_access && !host.judge().is_damaged(&file) => return Err(Error::MayGiveAccess(path)),
        None => choose(&state, &path, &file, |file| host.judge().good_version(file))
            .ok_or_else(|| Error::NoGoodVersion(path.clone()))?,
    };
    let (number, at) = (choice.version.number, output::time(choice.version.at));
    let old = (file.file.as_ref(), present.as_ref().and_then(|present| present.content.as_deref()));
    let mut diff = output::difference(&path, old, (Some(&choice.file), Some(&choice.content)));
    diff.extend(
        grants_access
            .then(|| format!("(every account, password, key and rule in it will be as it was on {at})")),
    );
    if !options.json {
        let warning = if choice.version.is_damaged() || choice.version.is_partial {
            ", which is not whole,"
        } else {
            ""
        };
        output::line(format!("Version {number} of {at}{warning} changes {path} like this:"));
        diff.iter().for_each(|line| output::line(format!("    {line}")));
    }
    if !options.arguments.get_flag("yes") && (options.json || !confirm()) {
        return Err(Error::NotConfirmed);
    }
    let kept = replace(&mut host, &state, &path, file.file.as_ref(), &choice, Source::Restored(number))?;
    let place = match &kept {
        Kept::Version(number) => format!("version {number} of the history"),
        Kept::File(path) => format!("{path}, because the history cannot be written"),
    };
    match options.json {
        true => output::json(
            &json!({ "path": path.as_str(), "restored": number, "replaced": kept, "diff": diff }),
        ),
        false => output::line(format!("Restored version {number}. The replaced state is kept as {place}.")),
    }
    Ok(())
}

pub fn repair(options: &Options<'_>) -> Result<ExitCode, Error> {
    let (mut repaired, mut failures) = (Vec::new(), Vec::new());
    match options.history() {
        Ok(state) => repair_files(options.host(Some(&state))?, &state, &mut repaired, &mut failures),
        // A host's first boot with the guard has nothing to restore from.
        Err(Error::NoHistory(_)) => {}
        Err(error) => return Err(error),
    }
    if options.json {
        let repaired =
            repaired.iter().map(|(path, number)| json!({ "path": path.as_str(), "restored": number }));
        output::json(&json!({ "repaired": Vec::from_iter(repaired), "not_repaired": failures }));
    } else {
        repaired
            .iter()
            .for_each(|(path, number)| output::line(format!("Repaired {path} from version {number}.")));
        failures.iter().for_each(output::line);
        if repaired.is_empty() && failures.is_empty() {
            output::line("No file needs a repair.");
        }
    }
    Ok(ExitCode::from(u8::from(!failures.is_empty())))
}

/// Examines all files, and begins anew if the system disk was too busy. Returns false if it stays so.
fn examine_patiently(host: &mut Host) -> bool {
    let deadline = Instant::now() + BUSY_DISK_WAIT;
    loop {
        let stalls = host.tree().system_stalls();
        host.refresh_packages();
        host.refresh_accounts();
        host.examine_all(Default::default());
        let is_complete = host.tree().system_stalls() == stalls;
        if is_complete || Instant::now() >= deadline {
            return is_complete;
        }
        output::log("the system disk does not answer; the repair tries again");
        std::thread::sleep(crate::tree::TIMEOUT);
    }
}

fn repair_files(
    mut host: Host,
    state: &State,
    repaired: &mut Vec<(HostPath, u32)>,
    failures: &mut Vec<String>,
) {
    let after_crash = state.watching().ok().flatten().is_some_and(|mark| mark.boot_id != watch::boot_id());
    if !examine_patiently(&mut host) {
        failures.extend(host.not_checked().iter().map(|line| format!("Not checked: {line}")));
    }
    let damaged =
        host.files().filter(|(path, file)| !is_vendor(path) && host.judge().needs_repair(file, after_crash));
    for (path, file) in Vec::from_iter(damaged.map(|(path, file)| (path.clone(), file.clone()))) {
        if host.homes().place(&path).is_none_or(|place| place.is_secret) {
            failures.push(format!(
                "{path} is damaged, but an old version may give access back; see `holdfast guard check`"
            ));
            continue;
        }
        let choice = choose(state, &path, &file, |file| host.judge().repair_version(file));
        let result = choice.ok_or_else(|| Error::NoGoodVersion(path.clone())).and_then(|choice| {
            let number = choice.version.number;
            replace(&mut host, state, &path, file.file.as_ref(), &choice, Source::Repaired(number))
                .map(|_| number)
        });
        match result {
            Ok(number) => repaired.push((path, number)),
            Err(error) => failures.push(error.to_string()),
        }
    }
}

/// Returns the version that `pick` selects among those whose content is intact.
fn choose(
    state: &State,
    path: &HostPath,
    file: &ExaminedFile,
    pick: impl Fn(&ExaminedFile) -> Option<&Version>,
) -> Option<Choice> {
    let mut rest = file.clone();
    loop {
        let version = pick(&rest)?.clone();
        let file = version.file.clone()?;
        match state.content(path, &file) {
            Some(content) => return Some(Choice { version, file, content }),
            None => rest.history.forget(version.number),
        }
    }
}

fn confirm() -> bool {
    let mut answer = String::new();
    stdin().is_terminal() && {
        output::line("Restore it? [y/N]");
        stdin().read_line(&mut answer).is_ok()
            && ["y", "yes"].contains(&answer.trim().to_lowercase().as_str())
    }
}

fn read(host: &Host, path: &HostPath) -> Result<Option<HostFile>, Error> {
    match host.tree().read(path) {
        Err(error) if is_no_file(&error) => Ok(None),
        read => read.map_err(|source| Error::Read { path: path.clone(), source }),
    }
}

/// Replaces the file if it is still as `expected`, and keeps the replaced state.
fn replace(
    host: &mut Host,
    state: &State,
    path: &HostPath,
    expected: Option<&FileState>,
    choice: &Choice,
    source: Source,
) -> Result<Kept, Error> {
    let _lock = state.lock().map_err(|error| state.error(error))?;
    let read_unchanged = |host: &Host| match read(host, path)? {
        file if file.as_ref().map(|file| &file.state) == expected => Ok(file),
        _ => Err(Error::ChangedMeanwhile(path.clone())),
    };
    let failed = |source| Error::Restore { path: path.clone(), source };
    let present = read_unchanged(host)?;
    let content = present.as_ref().map_or(Some(&[][..]), |file| file.content.as_deref());
    let content = content.ok_or_else(|| Error::TooLarge(path.clone()))?;
    host.record(path, present.as_ref(), Source::Changed, Writers::default());
    let kept = if host.save(|| true).is_ok() {
        Kept::Version(
            host.examine(path, present.as_ref()).history.versions().last().map_or(0, |last| last.number),
        )
    } else {
        // A full state disk must not keep a file damaged. Every reader skips this name.
        let (folder, name) = path.split();
        let copy = HostPath::new(format!("{folder}/.{name}.replaced-{}~", now().0));
        host.tree()
            .replace(&copy, &FileState { mode: 0o600, ..FileState::default() }, content)
            .map_err(failed)?;
        Kept::File(copy.to_string())
    };
    // The flushes above took time.
    read_unchanged(host)?;
    host.tree().replace(path, &choice.file, &choice.content).map_err(failed)?;
    let restored = read(host, path)?.filter(|file| file.state.sha256 == choice.file.sha256);
    host.record(
        path,
        Some(&restored.ok_or_else(|| Error::ChangedAgain(path.clone()))?),
        source,
        Writers::default(),
    );
    if let Err(error) = host.save(|| true) {
        output::log(format!("holdfast: {path} is restored, but its history does not say so: {error}"));
    }
    Ok(kept)
}
