//! Confines the replay to its own process, mount and network namespaces, and keeps its files in memory.
//!
//! The kernel removes all of that when the outer process ends, so not even SIGKILL leaves anything to clean up.

use holdfast_tests::process::{binary, clusters_dir};
use holdfast_tests::{namespaces, output_of, succeed};
use std::os::unix::process::CommandExt;
use std::path::{Path, PathBuf};
use std::process::{Command, ExitCode, Stdio};

/// Environment variable that marks the process inside the namespaces.
const INSIDE: &str = "HOLDFAST_INCIDENT_INSIDE";

/// Starts this program again in the sandbox, where it calls `play`. Saves the hosts' logs in `logs` afterwards.
pub fn run(logs: Option<PathBuf>, play: impl FnOnce() -> ExitCode) -> ExitCode {
    if std::env::var_os(INSIDE).is_none() || std::process::id() != 1 {
        return start_inside();
    }
    let after_failure = logs.clone();
    // The harness reports failures by panicking.
    std::panic::set_hook(Box::new(move |panic| {
        eprintln!("\nThe replay failed: {}", panic.payload_as_str().unwrap_or_default());
        match &after_failure {
            Some(file) => save_logs(file),
            None => eprintln!("Add `--logs FILE` to keep the logs of the hosts."),
        }
        std::process::exit(1);
    }));
    namespaces::prepare_namespaces();
    // Disk files are allocated at full size. On this sparse image, only written blocks use memory.
    succeed("truncate", &["-s", "64G", "/run/files"]);
    succeed("mkfs.ext4", &["-q", "-O", "^has_journal", "-N", "20000", "/run/files"]);
    succeed("mount", &["-o", "loop,noinit_itable", "/run/files", &clusters_dir().to_string_lossy()]);
    let outcome = play();
    if let Some(file) = logs {
        save_logs(&file);
    }
    outcome
}

fn start_inside() -> ExitCode {
    if succeed("id", &["-u"]).trim() != "0" {
        eprintln!("The replay needs root's rights for its namespaces and guards; run it with sudo.");
        return ExitCode::from(2);
    }
    let mut command = Command::new("setpriv");
    command.args(["--pdeathsig", "KILL", "unshare", "--net", "--pid", "--mount-proc", "--kill-child"]);
    command.arg(std::env::current_exe().expect("a process knows its file")).args(std::env::args_os().skip(1));
    // Ctrl-C must reach only this process. The replay would report the death of its commands as a failure.
    command.env(INSIDE, "1").env("HOLDFAST_BIN", binary()).process_group(0).stdin(Stdio::null());
    let status = command.status().expect("setpriv(1) of util-linux runs");
    if status.success() { ExitCode::SUCCESS } else { ExitCode::FAILURE }
}

fn save_logs(file: &Path) {
    let script = r#"(cd "$0" && find . -xdev -type f \( -name '*.log' -o -name '*.tar.gz' -o -name syslog \
        -o -name journal.jsonl -o -path '*/events/*' \) | tar --warning=none -czT -) >"$1""#;
    let output = output_of("sh", &["-c", script, &clusters_dir().to_string_lossy(), &file.to_string_lossy()]);
    eprint!("{}", String::from_utf8_lossy(&output.stderr));
}
