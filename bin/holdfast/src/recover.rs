//! `holdfast recover`.

use super::failures::recovery_failed;
use holdfast_api::recovery::{FollowReport, RecoverReport, VolumeLoss};
use holdfast_api::{ApiError, ErrorKind};
use holdfast_cli::failure::Failure;
use holdfast_cli::global::Context;
use holdfast_cli::output;
use holdfast_cli::recover::Recover;
use holdfast_cli::start_advice::start_advice;
use holdfast_daemon::recover::{Loss, RaftPosition, RecoveryPlan, StoppedHost};

/// Makes this stopped host the whole control plane, after the cluster has lost its majority. The other survivors then
/// join it with `--follow` and the printed ticket. If no host is named as lost or surviving, only shows the state.
pub fn run(command: Recover, context: &Context) -> Result<(), Failure> {
    let survivors = command.survivor.iter().map(survivor).collect::<Result<_, _>>()?;
    let stopped = StoppedHost::open(context.local_dir()?).map_err(recovery_failed)?;
    let dir = context.dir().display().to_string();
    if let Some(ticket) = &command.follow {
        return follow(context, stopped, ticket, command.discard);
    }

    let choice = RecoveryPlan { lost: command.lost, survivors, accept_loss: command.accept_loss };
    let mut report = report(&stopped);
    if choice.lost.is_empty() && choice.survivors.is_empty() {
        let text = format!("{}\n\n{}", table(&stopped), what_next(&stopped, &dir));
        return print(context, &report, &text);
    }

    let (lost, losses) = stopped.validate(&choice).map_err(recovery_failed)?;
    report.lost = lost.iter().map(|n| n.0).collect();
    report.losses = losses.iter().map(loss).collect();
    if command.dry_run {
        return print(context, &report, &format!("{}\nNothing was changed.", loss_table(&losses)));
    }

    let name = stopped.map().host_name(stopped.host());
    let without =
        if lost.is_empty() { String::new() } else { format!(", without {}", stopped.map().host_names(lost)) };

    let done = stopped.recover(&choice).map_err(recovery_failed)?;
    report.ticket = Some(done.ticket.clone());
    report.backup_path = Some(done.kept.display().to_string());

    let mut text = format!(
        "Host {name} is now the whole control plane of cluster {}{without}.\n\n{}\n\nThen, on every other surviving \
         host, stop the daemon and run:\n  holdfast recover --follow {ticket}\n\nIf a lost host comes \
         back, stop its daemon and run this there. --discard drops the control plane changes\nthat the \
         recovered host never received:\n  holdfast recover --follow {ticket} --discard\n\n",
        report.name,
        start_advice(context),
        ticket = done.ticket
    );
    if !report.lost.is_empty() {
        text += "The VMs of a lost host wait until you run `holdfast host confirm-off HOST`.\n";
    }
    text += &format!("Backup of the previous control plane database: {}", done.kept.display());
    print(context, &report, &text)
}

fn survivor((host, position): &(String, String)) -> Result<(String, RaftPosition), ApiError> {
    let invalid = |error| {
        ApiError::new(
            ErrorKind::Invalid,
            format!("'{host}={position}' is no HOST=POSITION for --survivor: {error}"),
        )
    };
    Ok((host.clone(), position.parse().map_err(invalid)?))
}

fn follow(context: &Context, stopped: StoppedHost, ticket: &str, discard: bool) -> Result<(), Failure> {
    let host = stopped.host().0;
    let ticket = stopped.parse_ticket(ticket).map_err(recovery_failed)?;
    let leader = stopped.map().host_name(ticket.host);
    let kept = stopped.follow(&ticket, discard).map_err(recovery_failed)?.display().to_string();
    let report = FollowReport { host, follows: ticket.host.0, backup_path: kept };
    if context.json() {
        return output::json(&report);
    }
    output::line(&format!(
        "This host will rejoin the control plane of {leader} once both daemons are running.\n\n{}\n\nBackup \
         of the previous control plane database: {}",
        start_advice(context),
        report.backup_path
    ))
}

fn print(context: &Context, report: &RecoverReport, text: &str) -> Result<(), Failure> {
    match context.json() {
        true => output::json(report),
        false => output::line(text),
    }
}

fn report(stopped: &StoppedHost) -> RecoverReport {
    let map = stopped.map();
    RecoverReport {
        cluster: map.cluster.to_string(),
        name: map.name.clone(),
        host: stopped.host().0,
        position: stopped.position().map(|p| p.to_string()),
        voters: stopped.voters().iter().map(|n| n.0).collect(),
        ..RecoverReport::default()
    }
}

fn table(stopped: &StoppedHost) -> String {
    let map = stopped.map();
    let voters = stopped.voters();
    let rows = map.hosts.values().map(|host| {
        let votes = if voters.contains(&host.id) { "yes" } else { "no" };
        let here = if host.id == stopped.host() {
            "this host"
        } else if host.is_expelled {
            "expelled"
        } else {
            ""
        };
        [host.id.to_string(), host.name.clone(), host.address.clone(), votes.into(), here.into()]
    });
    let rows = rows.collect();
    output::table_text(["ID", "NAME", "ADDRESS", "VOTER", ""], rows)
}

fn what_next(stopped: &StoppedHost, dir: &str) -> String {
    let Some(position) = stopped.position() else {
        return format!(
            "This host has nothing to recover from: it never joined the control plane, or it lost its \
             database. If it was a member, its position for --survivor is {}.",
            RaftPosition::NONE
        );
    };

    let others: Vec<String> = stopped.others().map(|n| stopped.map().host_name(n)).collect();
    let mut text =
        format!("The log of {} ends at position {position}.", stopped.map().host_name(stopped.host()));
    if others.is_empty() {
        return text + " It is the only host, so no recovery is needed: start its daemon.";
    }

    text += &format!(
        "\n\nNothing was changed. Recover only if a majority of the voters is permanently lost, and only on\n\
         the surviving host with the highest position. If all other hosts are lost, run:\n  \
         holdfast recover --dir {} --lost {}\n\
         If another host survives, remove it from --lost and add --survivor HOST=POSITION.\n\
         Add --dry-run to see first which volumes could lose writes.",
        holdfast_text::shell_word(dir),
        others.join(",")
    );
    text
}

fn loss(loss: &Loss) -> VolumeLoss {
    VolumeLoss {
        volume: loss.volume.clone(),
        segments: loss.segments as u64,
        in_doubt: loss.in_doubt as u64,
        lost: loss.gone as u64,
    }
}

fn loss_table(losses: &[Loss]) -> String {
    if losses.is_empty() {
        return "No acknowledged write would be lost, according to this host's log.".into();
    }
    let row =
        |l: &Loss| [l.volume.clone(), l.segments.to_string(), l.in_doubt.to_string(), l.gone.to_string()];
    let rows = losses.iter().map(row).collect();
    let table = output::table_text(["VOLUME", "SEGMENTS", "IN DOUBT", "LOST"], rows);
    format!(
        "{table}\n\nIn doubt: acknowledged writes may exist only on the lost hosts. Lost: no in-sync copy \
         remains."
    )
}
