//! A small directory tree that stands for a host's root file system, with a history and a real guard. The changes that
//! tests make in it are never executed.

use crate::cluster::Cluster;
use crate::command::{parse_json, succeed};
use crate::process::{ChildGuard, binary, clusters_dir};
use crate::wait::{LIMIT, until};
use crate::wait_for;
use serde_json::Value;
use std::fs::{self, File};
use std::io::Write;
use std::os::unix::net::UnixStream;
use std::path::{Path, PathBuf};
use std::process::{Command, Output, Stdio};
use tempfile::TempDir;

/// A crontab as Debian ships it, shortened.
pub const STOCK_CRONTAB: &str =
    "SHELL=/bin/sh\n17 * * * * root cd / && run-parts --report /etc/cron.hourly\n";

/// A tree, its state folder, and the guard that watches it.
pub struct GuardedTree {
    guard: Option<ChildGuard>,
    pub root: PathBuf,
    pub state: PathBuf,
    pub socket: PathBuf,
    folder: TempDir,
}

impl GuardedTree {
    /// Makes a tree with the stock crontab, root's account and an empty package database.
    #[allow(clippy::new_without_default, reason = "it writes files")]
    pub fn new() -> GuardedTree {
        let folder = TempDir::with_prefix_in("g", clusters_dir()).expect("the target folder can be written");
        let [root, state, socket] = ["root", "state", "guard.sock"].map(|name| folder.path().join(name));
        let tree = GuardedTree { guard: None, root, state, socket, folder };
        tree.populate();
        tree
    }

    /// Makes a tree whose guard reports to a host of the cluster. The guard is not started.
    pub fn of_host(cluster: &Cluster, host: usize) -> GuardedTree {
        let mut tree = GuardedTree::new();
        tree.socket = cluster.dir(host).join("guard.sock");
        tree
    }

    /// Writes the first files, for example after `root` has changed.
    pub fn populate(&self) {
        self.write("/etc/crontab", STOCK_CRONTAB);
        self.write("/etc/passwd", "root:x:0:0::/:/bin/sh\n");
        self.write("/var/lib/dpkg/status", "");
    }

    /// Returns a folder beside the tree.
    pub fn folder(&self) -> &Path {
        self.folder.path()
    }

    /// Returns the real path of a file that the host knows as `path`.
    pub fn path(&self, path: &str) -> PathBuf {
        self.root.join(path.trim_start_matches('/'))
    }

    pub fn write(&self, path: &str, content: impl AsRef<[u8]>) {
        let path = self.path(path);
        fs::create_dir_all(path.parent().expect("it lies in the tree")).expect("the tree can be written");
        fs::write(path, content).expect("the tree can be written");
    }

    pub fn read(&self, path: &str) -> Vec<u8> {
        fs::read(self.path(path)).expect("the file is there")
    }

    /// Runs shell commands in the tree's root folder.
    pub fn shell(&self, script: &str) -> String {
        succeed("sh", &["-ec", &format!("cd \"$0\"; {script}"), &self.root.to_string_lossy()])
    }

    /// Runs shell commands as [`GuardedTree::shell`] does, but under an approval. The guard must be watching.
    pub fn approved_shell(&self, script: &str) {
        let mut expect = Command::new(binary());
        expect.args(["guard", "expect", "--reason", "planned", "--", "sh", "-ec", script]);
        let output = expect.env("HOLDFAST_GUARD_STATE", &self.state).current_dir(&self.root).output();
        assert!(output.as_ref().is_ok_and(|it| it.status.success()), "{output:?}");
    }

    /// Returns `holdfast guard` with these arguments and this tree's history.
    pub fn command(&self, arguments: &[&str]) -> Command {
        let mut command = Command::new(binary());
        command.arg("guard").args(arguments).arg("--state").arg(&self.state).stdin(Stdio::null());
        command
    }

    pub fn run(&self, arguments: &[&str]) -> Output {
        self.command(arguments).output().expect("holdfast runs")
    }

    /// Runs a command with `--json`. It may have findings, but must not fail.
    pub fn json(&self, arguments: &[&str]) -> Value {
        let output = self.run(&[arguments, &["--json"]].concat());
        assert!(matches!(output.status.code(), Some(0 | 1)), "{arguments:?}: {output:?}");
        parse_json(arguments, &String::from_utf8_lossy(&output.stdout))
    }

    /// Runs a command that must fail, and returns its message.
    pub fn refused(&self, arguments: &[&str]) -> String {
        let output = self.run(arguments);
        assert_eq!(output.status.code(), Some(2), "{arguments:?}: {output:?}");
        String::from_utf8_lossy(&output.stderr).into_owned()
    }

    pub fn baseline(&self) {
        self.json(&["baseline", &self.root.to_string_lossy()]);
    }

    pub fn findings(&self) -> Vec<Value> {
        self.json(&["check"])["findings"].as_array().expect("a list").clone()
    }

    /// Returns the level and the path of each finding, sorted.
    pub fn levels(&self) -> Vec<String> {
        let mut levels = Vec::from_iter(
            self.findings().iter().map(|it| format!("{} {}", it["level"], it["path"]).replace('"', "")),
        );
        levels.sort();
        levels
    }

    /// Accepts the open findings that have one of these levels, and returns their number.
    pub fn accept_all(&self, levels: &[&str]) -> usize {
        let findings = self.findings();
        let chosen = findings.iter().filter(|it| levels.iter().any(|level| it["level"] == *level));
        let ids = Vec::from_iter(chosen.filter_map(|it| it["id"].as_str()));
        self.json(&[&["accept", "--reason", "ours"], &ids[..]].concat());
        ids.len()
    }

    /// Waits until the history has a finding with this code and path, and returns it.
    pub fn wait_finding(&self, code: &str, path: &str) -> Value {
        let is_it =
            |found: &Value| found["code"] == code && found["path"] == path && !found["since"].is_null();
        wait_for(&format!("{code} for {path}"), LIMIT, || self.findings().into_iter().find(is_it))
    }

    /// Returns the recorded changes of a path, the oldest first.
    pub fn changes(&self, path: &str) -> Vec<Value> {
        let all = self.json(&["changes"])["changes"].as_array().expect("a list").clone();
        all.into_iter().filter(|change| change["path"] == path).collect()
    }

    /// Starts the guard under the program `wrapper`, which may be empty, and waits until it watches.
    pub fn watch_under(&mut self, wrapper: &[&str]) {
        let log =
            File::options().create(true).append(true).open(self.folder().join("guard.log")).expect("a log");
        let mut command = Command::new("env");
        command.args(wrapper).arg(binary()).args(["guard", "watch"]).arg(&self.root);
        command.arg("--state").arg(&self.state).arg("--socket").arg(&self.socket);
        let starts = self.log().matches("watching ").count();
        self.guard = Some(ChildGuard(command.stdin(Stdio::null()).stderr(log).spawn().expect("env(1) runs")));
        until("the guard watches", LIMIT, || self.log().matches("watching ").count() > starts);
    }

    pub fn watch(&mut self) {
        self.watch_under(&[]);
    }

    /// Sends a request to the guard's socket. The answer is empty if the guard gives none.
    pub fn ask(&self, request: &str) -> String {
        let mut stream = UnixStream::connect(&self.socket).expect("the guard listens");
        writeln!(stream, "{request}").expect("the guard reads");
        std::io::read_to_string(stream).expect("the answer is text")
    }

    pub fn pid(&self) -> u32 {
        self.guard.as_ref().expect("a guard runs").0.id()
    }

    pub fn log(&self) -> String {
        fs::read_to_string(self.folder().join("guard.log")).unwrap_or_default()
    }

    /// Sends a signal to the guard, and waits until STOP, TERM or KILL has taken effect.
    pub fn signal(&mut self, name: &str) {
        let guard = &mut self.guard.as_mut().expect("a guard runs").0;
        succeed("kill", &["-s", name, &guard.id().to_string()]);
        let stat = format!("/proc/{}/stat", guard.id());
        match name {
            "STOP" => until("the guard has stopped", LIMIT, || {
                fs::read_to_string(&stat).is_ok_and(|stat| stat.contains(") T "))
            }),
            "TERM" | "KILL" => {
                let status =
                    wait_for("the guard has exited", LIMIT, || guard.try_wait().expect("it is our child"));
                assert!(name == "KILL" || status.code().is_some(), "the stop was not orderly: {status}");
            }
            _ => {}
        }
    }
}

impl Drop for GuardedTree {
    fn drop(&mut self) {
        if std::thread::panicking() {
            eprintln!("---- the guard's log ----\n{}", self.log());
        }
    }
}

/// Returns true if the guard of `host` has told the cluster of a finding with these words. Asks the host `asked`.
///
/// This shows how soon a finding is known. `guard check` does not, because it first hashes all packaged programs.
pub fn is_reported(cluster: &Cluster, asked: usize, host: usize, words: &str) -> bool {
    let shown = cluster.try_json(asked, &["host", "show", &host.to_string()]);
    shown.is_some_and(|shown| shown["guard"]["findings"].to_string().contains(words))
}

/// Returns the names in an author's lineage, as in `sed < cron.sh < sh < cron`.
pub fn lineage(author: &Value) -> String {
    let names =
        author["processes"].as_array().into_iter().flatten().filter_map(|process| process["name"].as_str());
    Vec::from_iter(names).join(" < ")
}

/// Returns all authors of a finding.
pub fn authors(finding: &Value) -> Vec<&Value> {
    [&finding["author"]]
        .into_iter()
        .chain(finding["other_authors"].as_array().into_iter().flatten())
        .collect()
}
