//! Tests the bookkeeping of `./x release` in a small repository, whose checks pass or fail as the test says.

use std::path::Path;
use std::process::{Command, Output};

const SCRIPT: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/release.py");
/// A shell function that runs the script. The tag `released` is the last release.
const RELEASE: &str = r#"release() { python3 -B "$0" target upgrade '' released "$@"; }"#;
/// An `x` that records its calls. Each search counts as two hours, of the three that the seeds need.
const SETUP: &str = r#"
    git init -q; git config user.name test; git config user.email test@localhost; git config commit.gpgsign false
    mkdir docs target; echo /target >.gitignore; echo '## 1.2.3 - 2027-01-02' >CHANGELOG.md
    printf '%s\n' Preface '<!-- ./x release rewrites the rest of this section, and keeps the last column. -->' \
        '| `deny` | | | A limit. |' '' '## More' >docs/verification.md
    git add .; git commit -qm Empty; git update-ref refs/tags/released HEAD
    printf '%s\n' '#!/bin/sh' 'echo $1 >>target/calls' '[ $1 != "$KILLED" ] || kill -9 $PPID' \
        '[ -z "$SEED" ] || echo FAILED seed 1' 'echo figure: 7200 processor seconds' '[ $1 != "$FAILS" ]' >x
    chmod +x x; git add .; git commit -qm First"#;

/// Runs shell commands, which may call `release`.
fn run(folder: &Path, commands: &str) -> Output {
    let script = format!("{RELEASE}\n{commands}");
    Command::new("sh").args(["-ec", &script, SCRIPT]).current_dir(folder).output().expect("a shell runs")
}

/// Returns the commands that commit a change of the code.
fn fix(trailer: &str) -> String {
    format!("echo >>code; git add .; git commit -qm Fix -m '{trailer}'")
}

/// Runs the release script repeatedly in a scratch repository with fake checks. Each step has the shell commands that
/// precede the run, the checks that the run must call, and whether it passes. `FAILS` makes a check fail, and a commit's
/// `Affects` trailer names the checks to repeat.
#[test]
fn a_check_runs_until_it_has_passed_and_again_after_each_commit_that_affects_it() {
    let folder = tempfile::tempdir().expect("a folder");
    let read = |file| std::fs::read_to_string(folder.path().join(file)).expect("the file exists");
    let all = "deny test incident test seeds seeds histories";
    for (before, calls, passes) in [
        // The rows share one repository, so each continues where the previous one ended.
        // The first run is killed in its third check.
        (format!("{SETUP}; export FAILS=deny KILLED=incident"), "deny test incident", false),
        // Later runs repeat only what has not passed.
        ("export FAILS=seeds SEED=1".into(), "deny incident test seeds histories", false),
        (String::new(), "seeds", true),
        // A trailer can exempt checks.
        (fix("Affects: all but deny, seeds"), "test incident test histories", true),
        // A change of a document repeats nothing, and neither does a commit that affects no check.
        ("echo >README.md; git add .; git commit -qm Words".into(), "", true),
        (fix("Affects: none"), "", true),
        // This run fails without naming a seed, like a simulator that has crashed. A later pass does not make up for that.
        (fix("Affects: seeds") + "; export FAILS=seeds", "seeds", false),
        (String::new(), "seeds", false),
        // A misspelt or missing trailer repeats every check.
        (fix("Affects: dney"), all, true),
        (fix("No trailer"), all, true),
        // A run in CI counts until a commit affects it.
        (fix("Affects: tests") + "; release --ci HEAD", "", true),
        (fix("Affects: tests") + "; release --ci HEAD^ || :", "test", true),
        // A shortened run counts, but neither it nor CI makes up for a failure.
        (fix("Affects: incident") + "; release incident -- --minutes 1", "", true),
        (
            fix("Affects: tests")
                + "; FAILS=test release || release --ci HEAD || release tests -- --minutes 1 || :",
            "test",
            true,
        ),
        (fix("Affects: incident") + "; release incident -- --help || :", "incident", true),
        // Nothing runs until an uncommitted change is reverted.
        (fix("Affects: deny") + "; echo >>code", "", false),
        ("git checkout -q code".into(), "deny", true),
    ] {
        let output = run(folder.path(), &format!("{before}\n: >target/calls; release"));
        assert_eq!(read("target/calls").trim().replace('\n', " "), calls, "{before}: {output:?}");
        assert_eq!(output.status.success(), passes, "{before}: {output:?}");

        let page = read("docs/verification.md");
        assert_eq!(page.matches("| passed").count() == 6, passes, "{before}: {page}");
    }
}

/// After a release, a change affects all checks, and only two of them run again.
#[test]
fn the_table_keeps_the_limits_and_each_result_of_the_last_release_until_a_newer_run_counts() {
    let folder = tempfile::tempdir().expect("a folder");
    let change = fix("No trailer");
    let commands = format!(
        "{SETUP}; release; git update-ref refs/tags/released HEAD
        echo '## Unreleased' >CHANGELOG.md; {change}
        FAILS=deny release deny || release upgrade -- --minutes 1"
    );
    let output = run(folder.path(), &commands);
    assert!(output.status.success(), "{output:?}");

    let page = std::fs::read_to_string(folder.path().join("docs/verification.md")).expect("the page exists");
    let rows: Vec<&str> = page.lines().filter(|line| line.starts_with("| `")).collect();
    let expected = [
        "| `deny` | Unreleased | **failed** | A limit. |",
        "| `tests` | 1.2.3 | passed | |",
        "| `incident` | 1.2.3 | passed | |",
        "| `upgrade` | Unreleased | passed with only `--minutes 1` | |",
        "| `seeds` | 1.2.3 | passed: 0 seeds in 240 processor minutes, of which 0 failed at first | |",
        "| `histories` | 1.2.3 | passed: 0 histories in 120 processor minutes, of which 0 failed at first | |",
    ];
    assert_eq!(rows, expected);
    assert!(page.starts_with("Preface\n") && page.ends_with("\n\n## More\n"), "{page}");
}
