//! Tests with a fixed, varied sample of published third-party logs. `./x diagnose-score` scores the full set.
//!
//! The results must match `real/score.txt`. If a change improves them, check the new result and update that
//! file. Never improve the score with a rule that fits only one log.

use std::path::{Path, PathBuf};

use holdfast_diagnose::score::{diff_from_recorded, render_real, score_real};

fn folder(name: &str) -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR")).join("tests").join(name)
}

#[test]
fn a_few_published_logs_score_as_recorded() {
    for (name, logs) in [
        // These logs cover malware, a failing disk, faults in the storage and cluster networks, and a failure
        // with no visible cause.
        ("real", &["trojan", "dying-hda", "asymmetric-route", "sles-tokens", "fence-race"][..]),
        // A log whose RAID controller messages look alarming but are harmless.
        ("real-after", &["megasas-harmless"]),
    ] {
        let scores = score_real(&folder(name), logs).expect("the logs are readable");
        assert_eq!(scores.len(), logs.len(), "{name}");
        let recorded = std::fs::read_to_string(folder(name).join("score.txt")).expect("a recorded score");
        let table = render_real(&scores);
        for line in table.lines().take(1 + logs.len()) {
            assert!(recorded.lines().any(|l| l == line), "{name}: {line}");
        }
    }
}

#[test]
fn a_score_that_is_not_the_recorded_one_is_told_with_both_lines() {
    let real = folder("real");
    let recorded = std::fs::read_to_string(real.join("score.txt")).expect("a recorded score");
    assert_eq!(diff_from_recorded(&real, &recorded).expect("read"), [""; 0]);
    let (line, other) = ("right               malware-xorddos", "nothing conclusive  -");
    let off = diff_from_recorded(&real, &recorded.replace(line, other)).expect("read");
    assert!(off.len() == 2 && off[0].ends_with(line) && off[1].ends_with(other), "{off:?}");
}

#[test]
fn every_log_with_a_first_score_is_still_indexed() {
    // The `first-score*.txt` files record how logs scored before any rule was tuned for them. Each of these
    // logs must still be in one of the two indexes. A log moves from `real-after` to `real` once a rule is
    // tuned for it.
    let tests = Path::new(env!("CARGO_MANIFEST_DIR")).join("tests");
    let indexes = ["real", "real-after"]
        .map(|name| std::fs::read_to_string(tests.join(name).join("index.toml")).expect("an index"));
    for (file, count) in [
        ("first-score.txt", 11),
        ("first-score-2.txt", 14),
        ("first-score-3.txt", 5),
        ("first-score-4.txt", 15),
        ("first-score-5.txt", 7),
    ] {
        let first = std::fs::read_to_string(tests.join("real-after").join(file)).expect("the first score");
        let names: Vec<&str> = first.lines().filter_map(|l| l.split_whitespace().next()).collect();
        let [_head, logs @ .., _sum] = names.as_slice() else { panic!("no table in {first}") };
        assert_eq!(logs.len(), count, "{file}");
        for log in logs {
            let entry = format!("name = \"{log}\"");
            assert!(indexes.iter().any(|i| i.contains(&entry)), "{log}");
        }
    }
}
