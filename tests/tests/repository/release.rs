//! Tests the bookkeeping of `./x release` in a small repository, whose checks pass or fail as the test says.

use std::process::Command;

const SCRIPT: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/release.py");
/// A shell function that runs the script, whatever its result is.
const RELEASE: &str = r#"release() { python3 -B "$0" target upgrade '' "$@" || :; }"#;
/// An `x` that records its calls. Each search counts as two hours, of the three that the seeds need.
const SETUP: &str = r#"
    git init -q; git config user.name test; git config user.email test@localhost; git config commit.gpgsign false
    mkdir -p docs/releases target; echo /target >.gitignore
    echo '## 1.2.3 - 2027-01-02' >CHANGELOG.md; echo Preface >docs/releases/1.2.3.md
    printf '%s\n' '#!/bin/sh' 'echo $1 >>target/calls' '[ $1 != "$KILLED" ] || kill -9 $PPID' \
        '[ -z "$SEED" ] || echo FAILED seed 1' 'echo figure: 7200 processor seconds' '[ $1 != "$FAILS" ]' >x
    chmod +x x; git add .; git commit -qm First"#;

/// Runs the release script repeatedly in a scratch repository with fake checks. Each step has the shell commands that
/// precede the run, the checks that the run must call, and whether it passes. `FAILS` makes a check fail, and a commit's
/// `Affects` trailer names the checks to repeat.
#[test]
fn a_check_runs_until_it_has_passed_and_again_after_each_commit_that_affects_it() {
    let folder = tempfile::tempdir().expect("a folder");
    let read = |file| std::fs::read_to_string(folder.path().join(file)).expect("the file exists");
    let fix = |trailer| format!("echo >>code; git add .; git commit -qm Fix -m '{trailer}'");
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
        (fix("Affects: tests") + "; release --ci HEAD^", "test", true),
        // A shortened run counts, but neither it nor CI makes up for a failure.
        (fix("Affects: incident") + "; release incident -- --minutes 1", "", true),
        (
            fix("Affects: tests") + "; FAILS=test release; release --ci HEAD; release tests -- --minutes 1",
            "test",
            true,
        ),
        (fix("Affects: incident") + "; release incident -- --help", "incident", true),
        // Nothing runs until an uncommitted change is reverted.
        (fix("Affects: deny") + "; echo >>code", "", false),
        ("git checkout -q code".into(), "deny", true),
        // Work on the next version must leave the page of the released one alone.
        (fix("Affects: deny") + "; echo '## Unreleased' >CHANGELOG.md; export FAILS=deny", "deny", false),
    ] {
        let line = format!("{RELEASE}\n{before}\n: >target/calls; python3 -B \"$0\" target upgrade ''");
        let output = Command::new("sh").args(["-ec", &line, SCRIPT]).current_dir(&folder).output();
        let output = output.expect("a shell runs");
        assert_eq!(read("target/calls").trim().replace('\n', " "), calls, "{before}: {output:?}");
        assert_eq!(output.status.success(), passes, "{before}: {output:?}");

        let is_released = !before.contains("Unreleased");
        let page = read(if is_released { "docs/releases/1.2.3.md" } else { "docs/releases/unreleased.md" });
        assert_eq!(page.contains("6 of 6 checks have passed"), passes, "{before}");
    }

    let page = read("docs/releases/1.2.3.md");
    assert!(page.contains("6 of 6 checks have passed"), "{page}");
    assert!(page.starts_with("Preface\n") && page.contains("| Fix | deny |"), "{page}");
}
