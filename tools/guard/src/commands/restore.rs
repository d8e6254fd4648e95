//! `holdfast guard restore`. It records the present content before it replaces it, and reads the file back afterwards.

use super::Options;
use crate::error::Error;
use crate::host::{Host, now};
use crate::output;
use crate::path::HostPath;
use crate::state::State;
use crate::tree::{HostFile, is_no_file};
use holdfast_guard_core::{ExaminedFile, FileState, Source, Version, Writers};
use serde::Serialize;
use serde_json::json;
use std::io::{IsTerminal, stdin};

/// A version with its content.
struct Choice {
    version: Version,
    file: FileState,
    content: Vec<u8>,
}

/// The place in which a replaced state is kept.
#[derive(Serialize)]
#[serde(untagged)]
pub enum Kept {
    Version(u32),
    File(String),
}

/// Runs `guard restore`: chooses the requested version of a file or else a good one, shows the difference, and replaces
/// the file after a confirmation.
pub fn run(options: &Options<'_>) -> Result<(), Error> {
    let state = options.history()?;
    let path = options.host_path().unwrap_or(HostPath::new("/"));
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
        Some(number) => choose(&state, &path, &file, |file| {
            file.history.versions().iter().find(|version| version.number == number)
        })
        .ok_or_else(|| Error::NoSuchVersion { path: path.clone(), number })?,
        None if !host.judge().needs_restore(&file) => return Err(Error::NothingWrong(path)),
        None if grants_access && !host.judge().is_damaged(&file) => return Err(Error::MayGiveAccess(path)),
        None => choose(&state, &path, &file, |file| host.judge().good_version(file))
            .ok_or_else(|| Error::NoGoodVersion(path.clone()))?,
    };

    let number = choice.version.number;
    let at = output::time(choice.version.at);
    let old = (file.file.as_ref(), present.as_ref().and_then(|present| present.content.as_deref()));
    let mut diff = output::difference(&path, old, (Some(&choice.file), Some(&choice.content)));
    if grants_access {
        diff.push(format!("(every account, password, key and rule in it will be as it was on {at})"));
    }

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

    let kept = replace(
        &mut host,
        &state,
        &path,
        file.file.as_ref(),
        (&choice.file, &choice.content),
        Source::Restored(number),
    )?;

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

pub fn read(host: &Host, path: &HostPath) -> Result<Option<HostFile>, Error> {
    match host.tree().read(path) {
        Err(error) if is_no_file(&error) => Ok(None),
        read => read.map_err(|source| Error::Read { path: path.clone(), source }),
    }
}

/// Replaces the file if it is still as `expected`, and keeps the replaced state.
pub fn replace(
    host: &mut Host,
    state: &State,
    path: &HostPath,
    expected: Option<&FileState>,
    (attributes, new): (&FileState, &[u8]),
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
        // Keep the copy beside the file, because a full state disk must not prevent the restore. Programs that read the
        // folder skip a name of this form.
        let (folder, name) = path.split();
        let copy = HostPath::new(format!("{folder}/.{name}.replaced-{}~", now().0));
        host.tree()
            .replace(&copy, &FileState { mode: 0o600, ..FileState::default() }, content)
            .map_err(failed)?;
        Kept::File(copy.to_string())
    };

    // Check the file again, because it may have changed during the flushes above.
    read_unchanged(host)?;
    host.tree().replace(path, attributes, new).map_err(failed)?;

    // Read the file back, and record it as a new version.
    let restored = read(host, path)?.filter(|file| file.content.as_deref() == Some(new));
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
