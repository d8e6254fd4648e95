//! The reasons why a command of the guard fails.

use crate::path::HostPath;
use holdfast_alarm::{Login, MAX_APPROVAL_SECONDS, MAX_APPROVAL_TEXT_BYTES, MAX_APPROVALS};
use holdfast_guard_core::Doubt;
use std::io;
use std::path::PathBuf;

/// A failure, worded for the operator.
#[derive(Debug, thiserror::Error)]
pub enum Error {
    #[error("--{0} is for commands that ask a daemon; run the guard's commands on the host itself")]
    ConnectOption(&'static str),
    #[error("cannot open {root}: {source}; give a folder that contains etc")]
    Root { root: PathBuf, source: io::Error },
    #[error("nothing in {root} could be checked: {why}")]
    NothingChecked { root: PathBuf, why: String },
    #[error("cannot use the history in {folder}: {source}{}", rights(source))]
    State { folder: PathBuf, source: io::Error },
    #[error(
        "the history in {folder} has format {format}, which this version cannot read; move the folder away"
    )]
    Format { folder: PathBuf, format: u32 },
    #[error("{0} holds no history; start holdfast-guard.service, or run `holdfast guard baseline`")]
    NoHistory(PathBuf),
    #[error(
        "the history in {folder} was made in {made_in}, so it may be another host's; give its ROOT too (--root)"
    )]
    ForeignHistory { folder: PathBuf, made_in: String },
    #[error("nothing is accepted under the ID {0}; `holdfast guard changes` lists the acceptances")]
    NotAccepted(String),
    #[error("a ROOT has no history of its own; choose a folder for it with --state DIR")]
    StateNeeded,
    #[error("another guard is watching with the history in {0}")]
    AlreadyWatching(PathBuf),
    #[error("cannot wait for events: {0}")]
    Wait(io::Error),
    #[error("the guard has no version of {0}; `holdfast guard changes` lists what it has recorded")]
    NoVersions(HostPath),
    #[error("{0} has no finding; to go back anyway, choose a --version from `holdfast guard changes`")]
    NothingWrong(HostPath),
    #[error(
        "no earlier version of {0} is whole and without a finding; choose a --version from `holdfast guard changes`"
    )]
    NoGoodVersion(HostPath),
    #[error(
        "the guard has no content for version {number} of {path}; `holdfast guard changes` lists the versions"
    )]
    NoSuchVersion { path: HostPath, number: u32 },
    #[error("cannot read {path}: {source}{}", rights(source))]
    Read { path: HostPath, source: io::Error },
    #[error("{0} is too large for the guard to keep a copy; move it away, and try again")]
    TooLarge(HostPath),
    #[error("{0} has changed since the difference was shown, and was not restored; try again")]
    ChangedMeanwhile(HostPath),
    #[error("nothing was restored; add --yes to restore without a question")]
    NotConfirmed,
    #[error("cannot restore {path}: {source}{}", write_hint(source))]
    Restore { path: HostPath, source: io::Error },
    #[error("{0} was restored, but another program has changed it again; see `holdfast guard changes`")]
    ChangedAgain(HostPath),
    #[error(
        "the ID {id} matches {count} open findings, so nothing was done; `holdfast guard check` lists them"
    )]
    UnclearId { id: String, count: usize },
    #[error("the programs were not checked, because dpkg is at work; check again when it has ended")]
    Installing,
    #[error("{0} is not damaged, and an old version may give access back; edit it, or choose a --version")]
    MayGiveAccess(HostPath),
    #[error(
        "the daemon in {data} keeps no journal of {host}; `holdfast host show {host}` names its witnesses"
    )]
    NotWitnessed { host: String, data: PathBuf },
    #[error("{id} cannot be quarantined: {why}")]
    NoQuarantine { id: String, why: String },
    #[error("nothing was changed; add --yes to carry out this plan")]
    PlanOnly,
    #[error(
        "the quarantine is incomplete: {source}{}. Run it again, or take it back with --undo",
        write_hint(source)
    )]
    Quarantine { source: io::Error },
    #[error("nothing is in quarantine under the ID {0}; `holdfast guard quarantine` lists what is")]
    NotQuarantined(String),
    #[error(
        "{path} or its folder has changed since the quarantine, so nothing was undone; its earlier state is in {kept}. Take from that what you need, move it out of the quarantine, and try again"
    )]
    UndoConflict { path: HostPath, kept: PathBuf },
    #[error("the quarantine is undone only in part: {source}{}. Run --undo again", write_hint(source))]
    Undo { source: io::Error },
    #[error("{0} is about the guard itself, and cannot be accepted; remove its cause, or mute its alarm")]
    NotAcceptable(String),
    #[error("--reason is empty; say why the change is intended")]
    NoReason,
    #[error("{path} is damaged or empty, and was not repaired, because {doubt}; see `holdfast guard check`")]
    NotRepaired { path: HostPath, doubt: Doubt },
    #[error(
        "you are logged in as {0}, and approvals need an ssh key; log in with one, or accept the findings by their IDs"
    )]
    LoginWithoutKey(Login),
    #[error(
        "the guard cannot tell whether you logged in with an ssh key; see \"Not checked\" in `holdfast guard check`"
    )]
    LoginUnknown,
    #[error(
        "this process belongs to no ssh login, perhaps because of tmux or cron; give a command such as `-- bash`, or --key and --from"
    )]
    NoLogin,
    #[error(
        "--key {0} is neither a file with one public key nor a fingerprint; `ssh-keygen -l -f FILE` prints SHA256:..."
    )]
    NoKey(String),
    #[error("--reason and --account have at most {MAX_APPROVAL_TEXT_BYTES} printable bytes; shorten them")]
    ApprovalText,
    #[error("an approval lasts at most {} hours; choose a shorter --for", MAX_APPROVAL_SECONDS / 3600)]
    ApprovalTooLong,
    #[error(
        "this host has {MAX_APPROVALS} approvals that are open or have just ended; end some with --end ID, and wait 2 minutes"
    )]
    TooManyApprovals,
    #[error(
        "no such approval is open on this host; it has expired, or must be ended on the host that gave it, which its notice names"
    )]
    NoApproval,
    #[error("no watching guard answers, and an approval needs one; see `systemctl status holdfast-guard`")]
    NotWatching,
    #[error("cannot run {program}: {source}")]
    Command { program: PathBuf, source: io::Error },
}

fn rights(error: &io::Error) -> &'static str {
    if error.kind() == io::ErrorKind::PermissionDenied { "; run this as root" } else { "" }
}

/// Returns advice for a failed change of a file, to follow its error.
pub fn write_hint(error: &io::Error) -> &'static str {
    match error.raw_os_error() {
        Some(libc::EPERM) => {
            "; run this as root, and check with lsattr that the file and its folder are not immutable"
        }
        Some(libc::EBUSY) => "; something is mounted over the file, see findmnt",
        Some(libc::EROFS) => "; mount its file system for writing",
        _ => rights(error),
    }
}
