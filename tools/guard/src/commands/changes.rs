//! `holdfast guard changes`: the history of files, interfaces and acceptances.

use super::Options;
use crate::error::Error;
use crate::output;
use crate::path::HostPath;
use crate::state::State;
use holdfast_grammar::{DEFAULT_DIR, DIR_VARIABLE};
use holdfast_guard_core::{Author, Record, Source, Version};
use holdfast_journal::JournalCopy;
use holdfast_types::UnixSeconds;
use serde_json::json;
use std::path::PathBuf;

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

/// Runs `guard changes`: prints the changes at or below a path, from this host's history or from its copy of another
/// host's journal.
pub fn run(options: &Options<'_>) -> Result<(), Error> {
    let only = options.host_path();
    let folder = only.clone().unwrap_or(HostPath::new("/"));
    let mut entries = match options.arguments.get_one::<String>("host") {
        Some(host) => witnessed(options, host)?,
        None => {
            let state = options.history()?;
            let mut entries = entries(&state, &folder, options).map_err(|error| state.error(error))?;
            if entries.iter().any(|entry| entry.path != folder && entry.path.is_within(&folder)) {
                // The versions of one file keep their own order, whatever the clock did.
                entries.sort_by_key(|entry| entry.at);
            }
            entries
        }
    };

    entries.retain(|entry| entry.path.is_within(&folder));
    if let Some(path) = only.filter(|_| entries.is_empty()) {
        return Err(Error::NoVersions(path));
    }
    entries.retain(|entry| Some(entry.at) >= options.since());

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

impl Entry {
    fn new(at: UnixSeconds, path: String, text: String, authors: Vec<Author>) -> Entry {
        Entry { at, path: HostPath::new(path), version: None, count: 1, text, authors, diff: Vec::new() }
    }
}

/// Reads this host's copy of another host's journal, in the order in which it arrived.
fn witnessed(options: &Options<'_>, host: &str) -> Result<Vec<Entry>, Error> {
    let given = options.path("dir").map(PathBuf::from);
    let data =
        given.or_else(|| std::env::var_os(DIR_VARIABLE).map(PathBuf::from)).unwrap_or(DEFAULT_DIR.into());
    let failed = |source| Error::State { folder: data.clone(), source };

    let name = |copy: &JournalCopy| copy.load().map(|(name, _)| name).unwrap_or_default();
    let copies = JournalCopy::all(&data).map_err(failed)?;
    let by_id = copies.iter().find(|copy| copy.host().to_string() == host);
    let Some(copy) = by_id.or_else(|| copies.iter().find(|copy| name(copy) == host)) else {
        return Err(Error::NotWitnessed { host: host.into(), data });
    };

    let mut entries = Vec::new();

    // List each entry, with a warning wherever the chain of entries breaks. `read` returns the number of damaged lines.
    let mut last = None;
    let damaged = copy.read(|entry| {
        let Record { at, path, text, .. } = entry.record.clone();
        if last.as_ref().is_some_and(|last| !entry.follows(last)) {
            let text = format!(
                "entry {} does not continue the entries above: the journal was rewritten, or a part is lost",
                entry.number
            );
            entries.push(Entry::new(
                at,
                options.host_path().map_or("/".into(), |path| path.to_string()),
                text,
                Vec::new(),
            ));
        }
        entries.push(Entry::new(at, path, text, Vec::new()));
        last = Some(entry);
    });

    if let damaged @ 1.. = damaged.map_err(failed)? {
        output::log(format!(
            "holdfast: this copy has {}; see the other witness too",
            output::count(damaged, "damaged line")
        ));
    }
    if let Some(last) = last.filter(|_| !options.json) {
        output::log(format!(
            "holdfast: this copy ends at {}; it is current only if `holdfast host show {host}` names this host as a witness",
            output::time(last.record.at)
        ));
    }

    Ok(entries)
}

/// Returns this host's recorded changes, unsorted: the versions of the files in `folder`, the changes of interfaces, the
/// changes of packages, and the acceptances.
fn entries(state: &State, folder: &HostPath, options: &Options<'_>) -> std::io::Result<Vec<Entry>> {
    let mut entries = Vec::new();
    for path in state.paths()?.into_iter().filter(|path| path.is_within(folder)) {
        let history = state.history(&path)?;
        let mut before = None;
        for version in history.versions() {
            // Omit the baseline, because its entry for every file would bury the changes.
            if version.source != Source::Baseline || options.host_path().is_some() {
                let has_diff = options.arguments.get_flag("diff") && Some(version.at) >= options.since();
                let diff = if has_diff { diff(state, &path, before, version) } else { Vec::new() };
                let text = output::change(&path, before, version);
                let authors = version.authors.clone();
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

    entries.extend(state.links()?.changes().iter().map(|change| {
        let times = format!(", {} times since {}", change.count, output::time(change.first));
        let text = format!("{}{}", change.verb(), if change.count > 1 { &times } else { "" });
        let path = format!("/sys/class/net/{}", change.link);
        Entry { count: change.count, ..Entry::new(change.last, path, text, vec![change.author.clone()]) }
    }));

    let runs = state.ledger()?.log.into_iter();
    entries.extend(runs.map(|(at, text)| Entry::new(at, crate::packages::STATUS.into(), text, Vec::new())));

    entries.extend(state.accepted()?.into_iter().map(|(fact, accepted)| {
        let text = accepted.describe(&fact);
        Entry::new(accepted.at, accepted.path, text, Vec::new())
    }));
    Ok(entries)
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
