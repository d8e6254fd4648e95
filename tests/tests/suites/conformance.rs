//! Runs libiscsi's conformance suite against a cluster, using two hosts as two paths to one volume.
//!
//! The tests of reservations use the second path for their second initiator. Only `Reserve6.LUNReset` stays on the
//! first host, so `reservations.rs` repeats it across hosts.

use holdfast_tests::cluster::Cluster;
use holdfast_tests::output_of;
use std::collections::BTreeSet;

/// Tests that are expected to fail, each with the reason. All others must pass.
const KNOWN_FAILURES: [(&str, &str); 3] = [
    (
        "GetLBAStatus, UnmapSingle",
        "asks for one block after the unmapped ones, and expects the first descriptor to begin a physical block (8) after them: \
         it begins where was asked (SBC-4 5.6)",
    ),
    (
        "WriteSame10, UnmapUntilEnd",
        "sends a block of 0xFF with the UNMAP bit, and expects to read zeros: only a block of zeros may be unmapped, and \
         any other must be written",
    ),
    (
        "WriteSame16, Unmap",
        "writes and reads 32 MiB at once, above the MAXIMUM TRANSFER LENGTH of a volume, and takes its own buffer, which the \
         refused read left as it was, for what the volume holds",
    ),
];

/// Expected skip messages, for commands and device properties that a volume does not support.
const KNOWN_SKIPS: [&str; 9] = [
    "--allow-sanitize flag is not set. Skipping test.",
    "EXTENDEDCOPY is not implemented.",
    "Logical unit is not removable. Skipping test.",
    "Logical unit is not write-protected. Skipping test.",
    "Media is not removable.",
    "ORWRITE is not implemented.",
    "RECEIVECOPYRESULT is not implemented.",
    "RECEIVE_COPY_RESULTS is not implemented.",
    "WRITEATOMIC16 is not implemented.",
];

/// Returns the suite and name of each failed test.
fn failures(text: &str) -> BTreeSet<&str> {
    text.lines().filter_map(|l| l.strip_prefix("Suite ")?.strip_suffix(" had failures:")).collect()
}

fn skips(text: &str) -> BTreeSet<&str> {
    text.lines().filter_map(|l| l.split_once("[SKIPPED] ")).map(|(_, why)| why.trim_end()).collect()
}

#[test]
#[ignore = "./x test conformance runs it"]
fn the_conformance_suite_of_libiscsi_fails_only_where_it_is_known_to() {
    let cluster = Cluster::start(3);
    let mut text = String::new();
    for family in ["SCSI.*.*", "iSCSI.*.*"] {
        let output =
            output_of("iscsi-test-cu", &["-d", "-n", "-t", family, &cluster.iscsi(1), &cluster.iscsi(2)]);
        let said = String::from_utf8_lossy(&[output.stdout, output.stderr].concat()).into_owned();
        assert!(said.contains("Run Summary"), "the suite did not come to its end:\n{said}");
        let summary = said.lines().find(|line| line.trim_start().starts_with("tests ")).unwrap_or_default();
        println!("{family}: tests, total, run, passed, failed, inactive: {summary}");
        text.push_str(&said);
    }
    let known: BTreeSet<String> =
        KNOWN_FAILURES.iter().map(|(test, _)| test.replace(", ", ", Test ")).collect();
    assert_eq!(failures(&text), known.iter().map(String::as_str).collect(), "{text}");
    assert_eq!(skips(&text), KNOWN_SKIPS.into());
    cluster.assert_copies_equal();
}
