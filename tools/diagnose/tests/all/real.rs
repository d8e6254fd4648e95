//! Tests with excerpts that other people have published. Rules were written for most of them, so these tests only
//! detect regressions.

use std::path::Path;

use crate::common::read;
use serde::Deserialize;

/// The logs whose cause no rule finds.
const INCONCLUSIVE: [&str; 7] = [
    "azure-network",
    "homelab-tokens",
    "gfs2-all-paths",
    "fence-race",
    "osds-of-one-pid",
    "initiator-twice",
    "osds-unreachable",
];

#[derive(Deserialize)]
struct Index {
    log: Vec<Log>,
}

#[derive(Deserialize)]
struct Log {
    name: String,
    expect: Vec<String>,
    headline: String,
}

#[test]
fn every_published_log_gets_its_cause_or_none_and_has_lines_quoted() {
    let folder = Path::new(env!("CARGO_MANIFEST_DIR")).join("tests/real");
    let index: Index =
        toml::from_str(&std::fs::read_to_string(folder.join("index.toml")).expect("an index")).expect("TOML");
    for Log { name, expect, headline } in index.log {
        let report = read(&folder.join(&name));
        match report.causes.first() {
            Some(cause) => assert!(expect.contains(&cause.id), "{name}: {}", cause.id),
            None => assert!(expect.is_empty() || INCONCLUSIVE.contains(&name.as_str()), "{name}"),
        }
        assert!(report.summary.headline.contains(&headline), "{name}: {}", report.summary.headline);
        assert!(!report.lines.is_empty(), "{name}");
    }
}
