//! `holdfast recover`.

use crate::failure::Failure;
use crate::global::Context;
use crate::output;
use crate::start_advice::start_advice;
use clap::Args;
use holdfast_api::recovery::{FollowReport, RecoverReport, VolumeLoss};
use holdfast_daemon::recover::{Loss, ParseRecoveryError, RaftPosition, RecoveryPlan, StoppedHost};

/// Recover the control plane after a majority of its hosts is permanently lost
#[derive(Args)]
#[command(after_help = "Examples:
  holdfast recover
  holdfast recover --lost beta --dry-run
  holdfast recover --lost gamma,delta,epsilon --survivor beta=7.1234
  holdfast recover --survivor beta=0.0
  holdfast recover --follow 1-7.1234-00000001a5c3e2f0-6d1b84c7

Stop this host's daemon first. Without options, the command shows this host's position and changes
nothing. Run that on every remaining host. Then run the second example on only one host: the one
with the highest position. Make sure that the lost hosts are not running, or two control planes
would serve the same cluster.

A host that lost its control plane database is normally readmitted by a majority of the others. A
cluster of two hosts has no such majority. Run the fourth example on the intact host, then let the
host at position 0.0 follow it.")]
pub struct Recover {
    /// Permanently lost hosts, by name or ID
    #[arg(long, value_name = "HOST", value_delimiter = ',')]
    lost: Vec<String>,
    /// Another surviving host and its log position, as printed by `holdfast recover` on that host. May be
    /// repeated
    #[arg(long, value_name = "HOST=POSITION", value_parser = survivor)]
    survivor: Vec<(String, RaftPosition)>,
    /// Proceed even if the lost hosts may hold the only copy of acknowledged writes
    #[arg(long, requires = "lost")]
    accept_loss: bool,
    /// Show which volumes could lose writes in the recovery, without changing anything
    #[arg(long)]
    dry_run: bool,
    /// Rejoin a control plane that was recovered on another host, using the ticket that `holdfast recover`
    /// printed there
    #[arg(long, value_name = "TICKET", conflicts_with_all = ["lost", "survivor", "dry_run"])]
    follow: Option<String>,
    /// With --follow: proceed even if this host has newer control plane state than the host that printed the
    /// ticket, and discard that state
    #[arg(long, requires = "follow")]
    discard: bool,
}

fn survivor(text: &str) -> Result<(String, RaftPosition), String> {
    let (host, position) = text.split_once('=').ok_or("write HOST=POSITION, like beta=7.1234")?;
    Ok((host.to_owned(), position.parse().map_err(|e: ParseRecoveryError| e.to_string())?))
}

impl Recover {
    /// Makes this stopped host the whole control plane, after the cluster has lost its majority. The other survivors then
    /// join it with `--follow` and the printed ticket. If no host is named as lost or surviving, only shows the state.
    pub fn run(self, context: &Context) -> Result<(), Failure> {
        let stopped = StoppedHost::open(context.local_dir()?.path())?;
        let dir = context.dir().path().display().to_string();
        if let Some(ticket) = &self.follow {
            return follow(context, stopped, ticket, self.discard);
        }

        let choice =
            RecoveryPlan { lost: self.lost, survivors: self.survivor, accept_loss: self.accept_loss };
        let mut report = report(&stopped);
        if choice.lost.is_empty() && choice.survivors.is_empty() {
            let text = format!("{}\n\n{}", table(&stopped), what_next(&stopped, &dir));
            return print(context, &report, &text);
        }

        let (lost, losses) = stopped.validate(&choice)?;
        report.lost = lost.iter().map(|n| n.0).collect();
        report.losses = losses.iter().map(loss).collect();
        if self.dry_run {
            return print(context, &report, &format!("{}\nNothing was changed.", loss_table(&losses)));
        }

        let name = stopped.map().host_name(stopped.host());
        let without = if lost.is_empty() {
            String::new()
        } else {
            format!(", without {}", stopped.map().host_names(lost))
        };

        let done = stopped.recover(&choice)?;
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
}

fn follow(context: &Context, stopped: StoppedHost, ticket: &str, discard: bool) -> Result<(), Failure> {
    let host = stopped.host().0;
    let ticket = stopped.parse_ticket(ticket)?;
    let leader = stopped.map().host_name(ticket.host);
    let kept = stopped.follow(&ticket, discard)?.display().to_string();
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
