//! The argument definitions of `holdfast guard`.

use crate::CONNECT_OPTIONS;
use clap::{Arg, ArgAction, Command, value_parser};
use std::path::PathBuf;

/// Name of the program that implements `guard`.
pub const PROGRAM: &str = "holdfast-guard";
/// The folder in which the guard keeps the history of this host.
pub const DEFAULT_STATE: &str = "/var/lib/holdfast-guard";
/// The environment variable that overrides [`DEFAULT_STATE`].
pub const STATE_VARIABLE: &str = "HOLDFAST_GUARD_STATE";
/// The socket on which the guard serves its findings to the daemon.
pub const DEFAULT_SOCKET: &str = "/run/holdfast-guard/guard.sock";
/// The environment variable that overrides [`DEFAULT_SOCKET`].
pub const SOCKET_VARIABLE: &str = "HOLDFAST_GUARD_SOCKET";

/// Defines the `guard` command.
pub fn command() -> Command {
    let state = path("state", "DIR").long("state").global(true);
    Command::new("guard")
        .about("Report what changed on this host and which process did it, and restore files")
        .after_help("Exit: 0 done, and nothing above a note; 1 `check` has findings; 2 the command failed.")
        .subcommand_required(true)
        .arg_required_else_help(true)
        .arg(state.help(format!(
            "The guard's history [default: {DEFAULT_STATE} for this host, and none for another ROOT; without a ROOT, ${STATE_VARIABLE} comes first]"
        )))
        .args(CONNECT_OPTIONS.map(|(id, long)| path(id, "VALUE").long(long).global(true).hide(true)))
        .subcommands([check(), changes(), restore(), accept(), expect(), quarantine(), baseline(), watch(), repair()])
}

fn path(id: &'static str, value_name: &'static str) -> Arg {
    Arg::new(id).value_name(value_name).value_parser(value_parser!(PathBuf))
}

fn flag(name: &'static str, help: &'static str) -> Arg {
    Arg::new(name).long(name).action(ArgAction::SetTrue).help(help)
}

fn root() -> Arg {
    path("root", "ROOT")
        .help("A mounted disk or an unpacked bundle [default: this host, or the tree of --state]")
}

fn since(help: &'static str) -> Arg {
    Arg::new("since").long("since").value_name("AGE").value_parser(crate::duration).help(help)
}

fn check() -> Command {
    Command::new("check")
        .about("List damaged files and unexplained changes; changes nothing")
        .arg(root())
        .after_help(
            "Examples:
  holdfast guard check
  holdfast guard check /mnt/disk
  holdfast guard check --json | jq -r '.findings[].path'

Exit: 0 nothing above a note, 1 findings, 2 could not look.",
        )
}

fn changes() -> Command {
    Command::new("changes")
        .about("List the recorded changes of files and network interfaces, with their authors")
        .arg(path("path", "PATH").help("Only this file, or the files below this folder"))
        .arg(since("Only changes of the last 90s, 30m, 2h or 7d"))
        .arg(flag("diff", "Show what each change added and removed"))
        .arg(
            Arg::new("host")
                .long("host")
                .value_name("HOST")
                .conflicts_with("diff")
                .help("Read the copy of another host's journal that this host keeps as its witness"),
        )
        .after_help(
            "Examples:
  holdfast guard changes --since 7d
  holdfast guard changes /etc/crontab --diff
  holdfast guard changes --host host-2",
        )
}

fn restore() -> Command {
    let version = Arg::new("number").long("version").value_name("N").value_parser(value_parser!(u32));
    Command::new("restore")
        .about("Put back an earlier version of a file; shows the difference first")
        .disable_version_flag(true)
        .arg(path("path", "PATH").required(true).help("The file, as the host sees it"))
        .arg(version.help("The version, as `changes` lists it [default: the newest one without a finding]"))
        .arg(flag("yes", "Do not ask"))
        .arg(root().long("root"))
        .after_help(
            "Examples:
  holdfast guard restore /etc/crontab
  holdfast guard restore /etc/crontab --version 3 --yes

The replaced content stays in the history as a version of its own.",
        )
}

fn accept() -> Command {
    Command::new("accept")
        .about("Mark findings as intended, so that they are not reported again")
        .arg(
            Arg::new("id")
                .value_name("ID")
                .num_args(1..)
                .required(true)
                .help("IDs of findings, as `check` lists them"),
        )
        .arg(flag("undo", "Withdraw the acceptances of these IDs").conflicts_with("reason"))
        .arg(
            Arg::new("reason")
                .long("reason")
                .value_name("TEXT")
                .required_unless_present("undo")
                .help("Why they are intended"),
        )
        .arg(root().long("root"))
        .after_help(
            "Examples:
  holdfast guard accept 7f3a02c1 --reason 'nightly report, ticket 4711'
  holdfast guard accept 7f3a02c1 --undo",
        )
}

fn expect() -> Command {
    let term = |name: &'static str, value_name, help| {
        Arg::new(name).long(name).value_name(value_name).requires("reason").help(help)
    };
    Command::new("expect")
        .about("Approve planned work beforehand, once for the cluster; without options, list the approvals")
        .arg(Arg::new("reason").long("reason").value_name("TEXT").help("What the work is; the notice shows it"))
        .arg(term("for", "TIME", "How long the approval lasts at most, up to 8h [default: 1h]").value_parser(crate::duration))
        .arg(term("key", "KEY", "Approve the logins with this ssh key instead of your own: a .pub file, or SHA256:...").requires("from"))
        .arg(term("from", "ADDRESS", "With --key: the address of the ssh client").value_parser(value_parser!(std::net::IpAddr)).requires("key"))
        .arg(term("account", "NAME", "With --key: the account that logs in [default: root]").requires("key"))
        .arg(
            Arg::new("end")
                .long("end")
                .value_name("ID")
                .num_args(0..=1)
                .conflicts_with_all(["reason", "for", "key", "from", "account", "command"])
                .help("End an approval that was given on this host [default: those for your own login]"),
        )
        .arg(
            path("command", "COMMAND")
                .value_parser(value_parser!(std::ffi::OsString))
                .num_args(1..)
                .last(true)
                .requires("reason")
                .help("Run this command, approve its changes on this host, and end the approval with it"),
        )
        .after_help(
            "Examples:
  holdfast guard expect --reason 'ticket 4711' --for 30m
  holdfast guard expect --end
  holdfast guard expect --reason 'monitoring agent' -- ./install.sh
  holdfast guard expect --reason 'Ansible run' --key id_ed25519.pub --from 192.0.2.1 -- ansible-playbook site.yml

Without --key and a COMMAND, this approves your present ssh login: its account, key and address, on all hosts.
A login with a password is never covered, and critical findings stay open. The exit code is that of the COMMAND.",
        )
}

fn quarantine() -> Command {
    Command::new("quarantine")
        .about("Freeze a finding's processes, and move its files and lines aside; shows the plan first")
        .arg(
            Arg::new("id")
                .value_name("ID")
                .help("The finding, as `check` lists it [default: list the quarantines]"),
        )
        .arg(flag("yes", "Carry out the plan").requires("id"))
        .arg(flag("undo", "Put everything back, and let the processes run").requires("id"))
        .arg(root().long("root"))
        .after_help(
            "Examples:
  holdfast guard quarantine 7f3a02c1
  holdfast guard quarantine 7f3a02c1 --yes
  holdfast guard quarantine 7f3a02c1 --undo

Nothing is killed or deleted.",
        )
}

fn baseline() -> Command {
    Command::new("baseline")
        .about("Record the present state of the watched files; accepts nothing")
        .arg(root())
        .after_help(
            "Examples:\n  holdfast guard baseline\n  holdfast guard baseline /mnt/disk --state ./history",
        )
}

fn watch() -> Command {
    let socket = path("socket", "PATH").long("socket").env(SOCKET_VARIABLE).default_value(DEFAULT_SOCKET);
    Command::new("watch")
        .about("Record every change with its author, in the foreground; holdfast-guard.service runs this")
        .args([root(), socket.help("Socket on which the host's daemon reads the findings")])
        .after_help("Examples:\n  holdfast guard watch\n\nAuthors are known only with root's rights.")
}

fn repair() -> Command {
    Command::new("repair")
        .about("Restore the files that a crash has damaged; holdfast-guard-repair.service runs this at boot")
        .arg(root())
        .after_help(
            "Examples:
  holdfast guard repair

This restores the last whole version of a file that has NUL bytes, or that a power cut left empty. A
crontab loses its lines with an open finding. In doubt, the file stays as it is and has a finding.
Accounts, passwords and login rules are never restored, because an old version may give access back.",
        )
}
