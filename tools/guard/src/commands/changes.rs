//! `holdfast guard changes`: the history of files, interfaces and acceptances.

use super::Options;
use crate::error::Error;
use crate::output;
use crate::path::HostPath;
use crate::places::is_vendor;
use crate::state::State;
use holdfast_guard_core::{Author, Source, Version};
use holdfast_types::UnixSeconds;
use serde_json::json;

/// A line of the history.
struct Entry {
    at: UnixSeconds,
    path: HostPath,
    version: Option<u32>,
    /// Number of equal changes that the entry stands for.
    count: u64,
    text: String,
    authors: Vec<Author>,
    diff: Vec<String>,
}

pub fn run(options: &Options<'_>) -> Result<(), Error> {
    let (state, only) = (options.history()?, options.host_path());
    let folder = only.clone().unwrap_or(HostPath::new("/"));
    let mut entries = entries(&state, &folder, options).map_err(|error| state.error(error))?;
    entries.retain(|entry| entry.path.is_within(&folder));
    if let Some(path) = only.filter(|_| entries.is_empty()) {
        return Err(Error::NoVersions(path));
    }
    entries.retain(|entry| Some(entry.at) >= options.since());
    if entries.iter().any(|entry| entry.path != folder) {
        // The versions of one file keep their own order, whatever the clock did.
        entries.sort_by_key(|entry| entry.at);
    }
    if options.json {
        let entries = entries.iter().map(|Entry { at, path, version, count, text, authors, diff }| {
            json!({ "at": output::time(*at), "path": path.as_str(), "version": version, "count": count, "text": text, "authors": authors, "diff": diff })
        });
        output::json(&json!({ "changes": Vec::from_iter(entries) }));
    } else if entries.is_empty() {
        output::line("No changes are recorded.");
    } else {
        entries.iter().for_each(print);
    }
    Ok(())
}

fn entries(state: &State, folder: &HostPath, options: &Options<'_>) -> std::io::Result<Vec<Entry>> {
    let mut entries = Vec::new();
    for path in state.paths()?.into_iter().filter(|path| path.is_within(folder)) {
        let history = state.history(&path)?;
        let mut before = None;
        for version in history.versions() {
            // The first look at every file would bury the changes.
            if version.source != Source::Baseline || options.host_path().is_some() {
                let has_diff = options.arguments.get_flag("diff") && Some(version.at) >= options.since();
                let diff = if has_diff { diff(state, &path, before, version) } else { Vec::new() };
                let (text, authors) = (describe(&path, before, version), version.authors.clone());
                entries.push(Entry {
                    at: version.at,
                    path: path.clone(),
                    version: Some(version.number),
                    count: 1,
                    text,
                    authors,
                    diff,
                });
            }
            before = Some(version);
        }
    }
    let entry = |at, path, text, authors| Entry {
        at,
        path: HostPath::new(path),
        version: None,
        count: 1,
        text,
        authors,
        diff: Vec::new(),
    };
    entries.extend(state.links()?.changes().iter().map(|change| {
        let times = format!(", {} times since {}", change.count, output::time(change.first));
        let text = format!("{}{}", change.verb(), if change.count > 1 { &times } else { "" });
        let path = format!("/sys/class/net/{}", change.link);
        Entry { count: change.count, ..entry(change.last, path, text, vec![change.author.clone()]) }
    }));
    let runs = state.ledger()?.log.into_iter();
    entries.extend(runs.map(|(at, text)| entry(at, crate::packages::STATUS.into(), text, Vec::new())));
    entries.extend(state.accepted()?.into_iter().map(|(fact, accepted)| {
        let text = format!("accepted {} ({}): {}", fact.id(), accepted.text, accepted.reason);
        entry(accepted.at, accepted.path, text, Vec::new())
    }));
    Ok(entries)
}

fn describe(path: &HostPath, before: Option<&Version>, version: &Version) -> String {
    let mut text = match (version.source, before.and_then(|before| before.file.as_ref()), &version.file) {
        (Source::Baseline, ..) => "first seen".into(),
        (Source::Restored(number), ..) => format!("restored from version {number}"),
        (Source::Repaired(number), ..) => format!("repaired at boot from version {number}"),
        (Source::Installed, _, None) => "removed by a package".into(),
        (Source::Installed, ..) => "written by a package".into(),
        (Source::Changed, _, None) => "removed".into(),
        // A program has no history before its first finding.
        (Source::Changed, None, _) if before.is_none() && is_vendor(path) => "created or changed".into(),
        (Source::Changed, None, _) => "created".into(),
        (Source::Changed, Some(old), Some(new)) if old.sha256 == new.sha256 && old.link == new.link => {
            "attributes changed".into()
        }
        (Source::Changed, ..) => "changed".into(),
    };
    for (is_so, remark) in [
        (version.is_damaged(), ", damaged"),
        (version.is_partial, ", read while it was being written"),
        (version.source == Source::Changed && version.authors.is_empty(), ", author not seen"),
    ] {
        text += if is_so { remark } else { "" };
    }
    text
}

fn diff(state: &State, path: &HostPath, before: Option<&Version>, version: &Version) -> Vec<String> {
    let files = [before.and_then(|before| before.file.as_ref()), version.file.as_ref()];
    let [old, new] = files.map(|file| state.content(path, file?));
    let gap = before.filter(|before| before.number + 1 != version.number);
    let gap =
        gap.map(|before| format!("(compared with version {}; those between are not kept)", before.number));
    gap.into_iter()
        .chain(output::difference(path, (files[0], old.as_deref()), (files[1], new.as_deref())))
        .collect()
}

fn print(Entry { at, path, version, text, authors, diff, .. }: &Entry) {
    let version = version.map(|number| format!("  version {number}")).unwrap_or_default();
    output::line(format!("{}  {path}{version}  {text}", output::time(*at)));
    authors.iter().for_each(|author| output::line(format!("    by {author}")));
    diff.iter().for_each(|line| output::line(format!("    {line}")));
}
