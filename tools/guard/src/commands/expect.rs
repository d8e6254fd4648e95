//! `holdfast guard expect`, which approves planned work beforehand (docs/design/guard.md#approvals).
//!
//! The command only stores the approval, and waits until the guards apply it. The watching guard does the rest.

use super::Options;
use crate::error::Error;
use crate::host::now;
use crate::socket::{self, ApprovalProgress};
use crate::state::State;
use crate::{output, proc};
use base64::Engine;
use base64::engine::general_purpose::STANDARD_NO_PAD;
use holdfast_alarm::{
    Approval, ApprovedCommand, GuardSummary, Login, MAX_APPROVAL_TEXT_BYTES, MAX_APPROVALS,
};
use holdfast_guard_core::{Author, GuardRequest, SharedApprovals, approval_key};
use holdfast_types::UnixSeconds;
use rustix::fs::Mode;
use serde_json::{Value, json};
use sha2::{Digest, Sha256};
use std::ffi::OsString;
use std::io::Read;
use std::net::IpAddr;
use std::os::unix::process::ExitStatusExt;
use std::process::{Command, ExitCode};
use std::time::{Duration, Instant};

const DEFAULT_SECONDS: u64 = 3600;
/// Time that the guards get to record the last changes of the work.
const RECORDING_SECONDS: u64 = 3;
const CONFIRM_TIMEOUT: Duration = Duration::from_secs(30);
const POLL_INTERVAL: Duration = Duration::from_millis(100);
const MAX_KEY_FILE_BYTES: u64 = 64 << 10;

pub fn run(options: &Options<'_>, umask: Mode) -> Result<ExitCode, Error> {
    let state = options.history()?;
    let arguments = options.arguments;

    if let Some(id) = arguments.get_one::<String>("end") {
        end(options, &state, |it| approval_key(it).id() == id)?;
    } else if arguments.contains_id("end") {
        let login = caller(&state)?.login;
        end(options, &state, |it| it.command.is_none() && it.login == login)?;
    } else if !arguments.contains_id("reason") {
        list(options, &state)?;
    } else {
        let approval = begin(options, &state)?;
        if let [program, words @ ..] =
            &Vec::from_iter(arguments.get_many::<OsString>("command").into_iter().flatten())[..]
        {
            // The command runs with the caller's umask, and not with the guard's strict one.
            let own = rustix::process::umask(umask);
            let status = Command::new(program).args(words).status();
            rustix::process::umask(own);

            if let Err(error) = end(options, &state, |it| it.command == approval.command) {
                output::failure(&error, options.json);
            }
            let status = status.map_err(|source| Error::Command { program: program.into(), source })?;
            return Ok(ExitCode::from(status.code().unwrap_or(128 + status.signal().unwrap_or(0)) as u8));
        }
    }
    Ok(ExitCode::SUCCESS)
}

/// Returns this process with its parents and its login. Only the watching guard knows the parents that have exited.
fn caller(state: &State) -> Result<Author, Error> {
    let deadline = Instant::now() + CONFIRM_TIMEOUT;
    while state.is_watched() && Instant::now() < deadline {
        match socket::ask::<Author>(state, GuardRequest::Author { pid: std::process::id() }) {
            None => std::thread::sleep(POLL_INTERVAL),
            Some(author) if author.can_be_approved() && author != Author::UNKNOWN => return Ok(author),
            Some(author) => return Err(author.login.map_or(Error::LoginUnknown, Error::LoginWithoutKey)),
        }
    }
    Err(Error::NotWatching)
}

/// Returns the fingerprint as sshd logs it, from a fingerprint or from the path of a public key.
fn fingerprint(given: &str) -> Option<String> {
    if let Some(hash) = given.strip_prefix("SHA256:") {
        return (STANDARD_NO_PAD.decode(hash).ok()?.len() == Sha256::output_size()).then(|| given.into());
    }

    let mut bytes = Vec::new();
    std::fs::File::open(given).ok()?.take(MAX_KEY_FILE_BYTES).read_to_end(&mut bytes).ok()?;
    let [key] = &holdfast_text::ssh_keys::parse(&holdfast_text::decode(&bytes).ok()?).ok()?[..] else {
        return None;
    };
    // sshd logs the fingerprint of the key within a certificate.
    let is_certificate = key.line.split(' ').next()?.contains("-cert-");
    (!is_certificate).then(|| format!("SHA256:{}", STANDARD_NO_PAD.encode(Sha256::digest(&key.bytes))))
}

fn new_approval(options: &Options<'_>, caller: &Author) -> Result<Approval, Error> {
    let arguments = options.arguments;
    let own = proc::stat(std::process::id())
        .map(|stat| stat.process())
        .filter(|_| arguments.contains_id("command"));
    let command = own.map(|own| ApprovedCommand { pid: own.pid, started_ms: own.started_ms });

    let login = match arguments.get_one::<String>("key") {
        Some(key) => Some(Login {
            account: arguments.get_one::<String>("account").map_or("root".into(), Clone::clone),
            address: arguments.get_one::<IpAddr>("from").map(|address| address.to_canonical().to_string()),
            key: Some(fingerprint(key).ok_or_else(|| Error::NoKey(key.clone()))?),
        }),
        None if command.is_some() => None,
        None => Some(caller.direct_login().cloned().ok_or(Error::NoLogin)?),
    };

    let mut approver = caller.login.as_ref().map_or(caller.to_string(), Login::to_string);
    approver.truncate(approver.floor_char_boundary(MAX_APPROVAL_TEXT_BYTES));
    let seconds = arguments.get_one::<Duration>("for").map_or(DEFAULT_SECONDS, Duration::as_secs);
    let approval =
        Approval { reason: options.reason()?, approver, login, command, from: now(), seconds, ended: None };

    match approval.is_valid() {
        true => Ok(approval),
        false if seconds > holdfast_alarm::MAX_APPROVAL_SECONDS => Err(Error::ApprovalTooLong),
        false => Err(Error::ApprovalText),
    }
}

fn begin(options: &Options<'_>, state: &State) -> Result<Approval, Error> {
    let approval = new_approval(options, &caller(state)?)?;
    let added = state.change_approvals(|all| (all.len() < MAX_APPROVALS).then(|| all.push(approval.clone())));
    added.map_err(|error| state.error(error))?.ok_or(Error::TooManyApprovals)?;
    let gap = confirm(state, &approval)
        .inspect_err(|_| _ = state.change_approvals(|all| all.retain(|it| *it != approval)))?;
    tell(options, &to_json(&approval), &format!("Approval {}", describe(&approval)), gap);
    Ok(approval)
}

/// Ends the chosen approvals of this host. Accepts an approval that has just ended, so that a playbook can run again.
fn end(options: &Options<'_>, state: &State, is_chosen: impl Fn(&Approval) -> bool) -> Result<(), Error> {
    let last = UnixSeconds(now().0 + RECORDING_SECONDS);
    let ended = state.change_approvals(|all| {
        all.iter_mut().filter(|it| is_chosen(it)).for_each(|it| _ = it.ended.get_or_insert(last));
        Vec::from_iter(all.iter().filter(|it| is_chosen(it)).cloned())
    });
    let ended = ended.map_err(|error| state.error(error))?;
    let gap = confirm(state, ended.iter().max_by_key(|it| it.ended).ok_or(Error::NoApproval)?)?;
    let keys = Vec::from_iter(ended.iter().map(approval_key));
    let accepted = state.accepted().map_err(|error| state.error(error))?;
    let accepted =
        accepted.values().filter(|it| it.approval.as_ref().is_some_and(|key| keys.contains(key))).count();
    let open = socket::ask::<GuardSummary>(state, GuardRequest::Summary).map(|summary| summary.total);
    let ids = Vec::from_iter(keys.iter().map(|key| key.id()));
    let text = format!(
        "Approval {} has ended. On this host: {} accepted{}.",
        ids.join(" and "),
        output::count(accepted, "finding"),
        String::from_iter(open.map(|open| format!(", {open} still open")))
    );
    tell(options, &json!({ "ended": ids, "accepted": accepted, "open_findings": open }), &text, gap);
    Ok(())
}

/// Waits until the guards apply this state of an approval. Returns a warning if some of the other hosts do not.
fn confirm(state: &State, approval: &Approval) -> Result<Option<String>, Error> {
    let deadline = Instant::now() + CONFIRM_TIMEOUT;
    loop {
        let progress = socket::ask::<ApprovalProgress>(state, GuardRequest::Approvals);
        let is_late = Instant::now() >= deadline;
        if let Some(ApprovalProgress { cluster, is_idle, .. }) =
            progress.filter(|it| it.own.contains(approval))
        {
            let gap = gap_in_cluster(approval, cluster.as_ref());
            let is_settled = approval.ended.is_none_or(|last| now() > last && is_idle);
            if is_late || is_settled && (gap.is_none() || cluster.is_none()) {
                output::progress("");
                return Ok(gap);
            }
        } else if is_late {
            return Err(Error::NotWatching);
        }
        output::progress("Waiting for the guards");
        std::thread::sleep(POLL_INTERVAL);
    }
}

/// Returns a warning if other hosts should apply this state of an approval, but do not yet.
fn gap_in_cluster(approval: &Approval, cluster: Option<&SharedApprovals>) -> Option<String> {
    approval.login.as_ref()?;
    let Some(cluster) = cluster else {
        return Some("no daemon runs here, so no other host knows this yet".into());
    };
    let Some((_, behind)) = cluster.own.iter().find(|(it, _)| it == approval) else {
        return Some("no other host knows this yet; see `holdfast status` for a lost majority".into());
    };
    let hosts = behind.join(", ");
    (!behind.is_empty()).then(|| {
        format!("these hosts have not confirmed this yet: {hosts}; check their guards and their clocks")
    })
}

/// Prints a result. Standard output belongs to the approved command, if there is one.
fn tell(options: &Options<'_>, value: &Value, text: &str, warning: Option<String>) {
    let mut value = value.clone();
    value["warning"] = json!(warning);
    let text = if options.json { value.to_string() } else { text.into() };
    if options.arguments.contains_id("command") {
        output::log(text)
    } else {
        output::line(text)
    }
    warning.iter().filter(|_| !options.json).for_each(|warning| output::log(format!("holdfast: {warning}")));
}

fn list(options: &Options<'_>, state: &State) -> Result<(), Error> {
    let progress =
        socket::ask::<ApprovalProgress>(state, GuardRequest::Approvals).ok_or(Error::NotWatching)?;
    let lists = [progress.own, progress.cluster.unwrap_or_default().foreign];
    let [own, foreign] = lists.map(|all| Vec::from_iter(all.into_iter().filter(|it| now() <= it.until())));
    if options.json {
        let [own, foreign] = [own, foreign].map(|all| Vec::from_iter(all.iter().map(to_json)));
        output::json(&json!({ "approvals": own, "of_other_hosts": foreign }));
    } else if own.is_empty() && foreign.is_empty() {
        output::line("No work is approved.");
    } else {
        own.iter().for_each(|it| output::line(format!("Approval {}", describe(it))));
        foreign.iter().for_each(|it| output::line(format!("Another host's approval {}", describe(it))));
    }
    Ok(())
}

fn describe(approval: &Approval) -> String {
    format!("{} covers, until {}, {approval}", approval_key(approval).id(), output::time(approval.until()))
}

fn to_json(approval: &Approval) -> Value {
    json!({
        "id": approval_key(approval).id(),
        "reason": approval.reason,
        "approver": approval.approver,
        "login": approval.login,
        "process": approval.command.map(|command| command.pid),
        "from": output::time(approval.from),
        "until": output::time(approval.until()),
    })
}
