//! Facts about configuration files: NUL runs, crontabs that cron rejects, full file systems, and duplicate iSCSI initiator
//! names.
//!
//! Each fact cites the file, line and byte offset.

use std::collections::BTreeMap;

use holdfast_evidence::NulMap;

use super::Draft;
use crate::facts::{Fact, Proof};
use crate::rules::{FactRole, Severity};
use crate::scan::FileReport;
use crate::words::Localised;

pub(super) fn nul_facts(file: &FileReport, host: &str) -> Vec<Fact> {
    let is_config = file.kind != holdfast_evidence::FileKind::Log;
    let mut out = Vec::new();
    for run in file.nul.runs.iter().filter(|r| r.len >= 4).take(3) {
        let cause = file.nul.cause(*run);
        let what = NulMap::describe(*run);
        let proof =
            Proof { file: file.path.to_string(), line: 0, offset: run.offset, text: format!("<{what}>") };
        out.push(
            Draft {
                rule: if is_config { "config.nul-run" } else { "log.nul-run" },
                host,
                start: None,
                end: None,
                severity: if is_config { Severity::Error } else { Severity::Info },
                role: if is_config { FactRole::Symptom } else { FactRole::Context },
                title: Localised::new("{what}: {why}", &[("what", &what), ("why", &cause.explain())]),
                evidence: vec![proof],
                fields: BTreeMap::from([
                    ("file".to_owned(), file.path.to_string()),
                    ("cause".to_owned(), format!("{cause:?}")),
                ]),
            }
            .fact(),
        );
    }
    out
}

pub(super) fn crontab_facts(file: &FileReport, host: &str) -> Option<Fact> {
    let tab = file.crontab.as_ref()?;
    let error = tab.errors.first()?;

    let proof = Proof {
        file: file.path.to_string(),
        line: error.line,
        offset: error.offset,
        text: format!("<{}>", error.kind.message()),
    };
    Some(
        Draft {
            rule: "config.crontab-broken",
            host,
            start: None,
            end: None,
            severity: Severity::Error,
            role: FactRole::Symptom,
            title: Localised::new(
                "Debian's cron drops the whole table ({good} jobs): {words}",
                &[("words", &error.kind.message()), ("good", &tab.entries.len())],
            ),
            evidence: vec![proof],
            fields: BTreeMap::new(),
        }
        .fact(),
    )
}

/// Returns a fact for each row of `df` or `df -i` that shows 100 %.
pub(super) fn full_file_systems(file: &FileReport, host: &str) -> Vec<Fact> {
    // The output of `df` has no timestamps. Restore the order of its lines from the samples that the scan kept.
    let samples = file.kinds.iter().filter(|_| file.span.is_none()).flat_map(|kind| &kind.samples);
    let lines = BTreeMap::from_iter(samples.map(|sample| (sample.line.place.line, &sample.line)));

    // Read-only images and the kernel's own file systems are always full.
    let is_writable = |device: &str| {
        device == "tmpfs"
            || device.starts_with("/dev/")
                && !["/dev/loop", "/dev/sr"].iter().any(|it| device.starts_with(it))
    };

    // The latest header row tells whether the rows count inodes or bytes. Rows before any header are ignored.
    let mut out = Vec::new();
    let mut counts_inodes = None;
    for line in lines.into_values() {
        match line.text.split_whitespace().collect::<Vec<_>>()[..] {
            ["Filesystem", .., share, "Mounted", "on"] => counts_inodes = Some(share == "IUse%"),
            [device, .., "100%", mount] if is_writable(device) => {
                let fields: [(&str, &dyn std::fmt::Display); 2] = [("mount", &mount), ("device", &device)];
                let title = match counts_inodes {
                    Some(true) => {
                        Localised::new("the file system {mount} ({device}) has used up its inodes", &fields)
                    }
                    Some(false) => Localised::new("the file system {mount} ({device}) is full", &fields),
                    None => continue,
                };

                let draft = Draft {
                    rule: "fs.full",
                    host,
                    start: None,
                    end: None,
                    severity: Severity::Error,
                    role: FactRole::Trigger,
                    title,
                    evidence: vec![Proof::from(line)],
                    fields: BTreeMap::new(),
                };
                out.push(draft.fact());
            }
            _ => {}
        }
    }
    out
}

/// Returns a fact for each host that shares its iSCSI initiator name with another host.
pub(super) fn shared_initiators(facts: &[Fact]) -> Vec<Fact> {
    let named: Vec<(&str, &Fact)> = facts
        .iter()
        .filter(|f| f.rule == "iscsi.initiator-name")
        .filter_map(|f| Some((f.fields.get("name")?.as_str(), f)))
        .collect();

    let as_shared = |(name, own): &(&str, &Fact)| {
        let others: Vec<&Fact> =
            named.iter().filter(|(n, f)| n == name && f.host != own.host).map(|(_, f)| *f).collect();
        let hosts = others.iter().map(|f| f.host.as_str()).collect::<Vec<_>>().join(", ");
        let proofs =
            [&[*own], others.as_slice()].concat().into_iter().flat_map(|f| f.evidence.iter().take(1));

        let draft = Draft {
            rule: "iscsi.initiator-shared",
            host: &own.host,
            start: None,
            end: None,
            severity: Severity::Warning,
            role: FactRole::Trigger,
            title: Localised::new(
                "the iSCSI initiator name {name} is that of {hosts} too",
                &[("name", name), ("hosts", &hosts)],
            ),
            evidence: proofs.cloned().collect(),
            fields: BTreeMap::new(),
        };
        (!others.is_empty()).then(|| draft.fact())
    };

    named.iter().filter_map(as_shared).collect()
}
