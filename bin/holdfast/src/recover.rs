//! `holdfast recover`.

use crate::failure::Failure;
use crate::global::Context;
use crate::output;
use crate::start_advice::start_advice;
use clap::Args;
use holdfast_api::recovery::{FollowReport, RecoverReport, VolumeLoss};
use holdfast_node::recover::{
    Loss, ParseRecoveryError, RaftPosition, RecoveryPlan, RecoveryTicket, StoppedNode,
};

/// Recover the control plane after a majority of its nodes is permanently lost
#[derive(Args)]
#[command(after_help = "Examples:
  holdfast recover
  holdfast recover --lost beta --dry-run
  holdfast recover --lost 3,4,5 --survivor 2=7.1234
  holdfast recover --survivor 2=0.0
  holdfast recover --follow 1-7.1234-00000001a5c3e2f0

Stop this node's daemon first. Without options, the command shows this node's position and changes
nothing. Run that on every remaining node. Then run the second example on only one node: the one
with the highest position. Make sure that the lost nodes are not running, or two control planes
would serve the same cluster.

A node that lost its control plane database is normally readmitted by a majority of the others. A
cluster of two nodes has no such majority. Run the fourth example on the intact node, then let the
node at position 0.0 follow it.")]
pub struct Recover {
    /// Permanently lost nodes, by name or ID
    #[arg(long, value_name = "NODE", value_delimiter = ',')]
    lost: Vec<String>,
    /// Another surviving node and its log position, as printed by `holdfast recover` on that node. May be
    /// repeated
    #[arg(long, value_name = "NODE=POSITION", value_parser = survivor)]
    survivor: Vec<(String, RaftPosition)>,
    /// Proceed even if the lost nodes may hold the only copy of acknowledged writes
    #[arg(long, requires = "lost")]
    accept_loss: bool,
    /// Show which volumes could lose writes in the recovery, without changing anything
    #[arg(long)]
    dry_run: bool,
    /// Rejoin a control plane that was recovered on another node, using the ticket that `holdfast recover`
    /// printed there
    #[arg(long, value_name = "TICKET", conflicts_with_all = ["lost", "survivor"])]
    follow: Option<RecoveryTicket>,
    /// With --follow: proceed even if this node has newer control plane state than the node that printed the
    /// ticket, and discard that state
    #[arg(long, requires = "follow")]
    discard: bool,
}

fn survivor(text: &str) -> Result<(String, RaftPosition), String> {
    let (node, position) = text.split_once('=').ok_or("write NODE=POSITION, like 2=7.1234")?;
    Ok((node.to_owned(), position.parse().map_err(|e: ParseRecoveryError| e.to_string())?))
}

impl Recover {
    pub fn run(self, context: &Context) -> Result<(), Failure> {
        let stopped = StoppedNode::open(context.dir().path())?;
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
        let done = stopped.recover(&choice)?;
        report.ticket = Some(done.ticket.to_string());
        report.backup_path = Some(done.kept.display().to_string());
        let mut text = format!(
            "Node {} is now the whole control plane of cluster {}{}.\n\n{}\n\nThen, on every other surviving \
             node, stop the daemon and run:\n  holdfast recover --follow {ticket}\n\nIf a lost node comes \
             back, stop its daemon and run this there. --discard drops the control plane changes\nthat the \
             recovered node never received:\n  holdfast recover --follow {ticket} --discard\n\n",
            report.node,
            report.name,
            without(&report.lost),
            start_advice(context),
            ticket = done.ticket
        );
        if !report.lost.is_empty() {
            text += "The VMs of a lost node wait until you run `holdfast node confirm-off NODE`.\n";
        }
        text += &format!("Backup of the previous control plane database: {}", done.kept.display());
        print(context, &report, &text)
    }
}

fn follow(
    context: &Context,
    stopped: StoppedNode,
    ticket: &RecoveryTicket,
    discard: bool,
) -> Result<(), Failure> {
    let node = stopped.node().0;
    let kept = stopped.follow(ticket, discard)?.display().to_string();
    let report = FollowReport { node, follows: ticket.node.0, backup_path: kept };
    if context.json() {
        return output::json(&report);
    }
    output::line(&format!(
        "Node {node} will rejoin the control plane of node {} once both daemons are running.\n\n{}\n\nBackup \
         of the previous control plane database: {}",
        report.follows,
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

fn report(stopped: &StoppedNode) -> RecoverReport {
    let map = stopped.map();
    RecoverReport {
        cluster: map.cluster.to_string(),
        name: map.name.clone(),
        node: stopped.node().0,
        position: stopped.position().map(|p| p.to_string()),
        voters: stopped.voters().iter().map(|n| n.0).collect(),
        ..RecoverReport::default()
    }
}

fn table(stopped: &StoppedNode) -> String {
    let map = stopped.map();
    let voters = stopped.voters();
    let rows = map.nodes.values().map(|node| {
        let votes = if voters.contains(&node.id) { "yes" } else { "no" };
        let here = if node.id == stopped.node() { "this node" } else { "" };
        [node.id.to_string(), node.name.clone(), node.address.clone(), votes.into(), here.into()]
    });
    let rows = rows.collect();
    output::table_text(["NODE", "NAME", "ADDRESS", "VOTER", ""], rows)
}

fn what_next(stopped: &StoppedNode, dir: &str) -> String {
    let Some(position) = stopped.position() else {
        return format!(
            "This node has nothing to recover from: it never joined the control plane, or it lost its \
             database. If it was a member, its position for --survivor is {}.",
            RaftPosition::NONE
        );
    };
    let others: Vec<String> = stopped.others().map(|n| n.to_string()).collect();
    let mut text = format!("The log of node {} ends at position {position}.", stopped.node());
    if others.is_empty() {
        return text + " It is the only node, so no recovery is needed: start its daemon.";
    }
    text += &format!(
        "\n\nNothing was changed. Recover only if a majority of the voters is permanently lost, and only on\n\
         the surviving node with the highest position. If all other nodes are lost, run:\n  \
         holdfast recover --dir {dir} --lost {}\n\
         If another node survives, remove it from --lost and add --survivor NODE=POSITION.\n\
         Add --dry-run to see first which volumes could lose writes.",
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
        return "No acknowledged write would be lost, according to this node's log.".into();
    }
    let row =
        |l: &Loss| [l.volume.clone(), l.segments.to_string(), l.in_doubt.to_string(), l.gone.to_string()];
    let rows = losses.iter().map(row).collect();
    let table = output::table_text(["VOLUME", "SEGMENTS", "IN DOUBT", "LOST"], rows);
    format!(
        "{table}\n\nIn doubt: acknowledged writes may exist only on the lost nodes. Lost: no in-sync copy \
         remains."
    )
}

fn without(lost: &[u16]) -> String {
    let numbers: Vec<String> = lost.iter().map(ToString::to_string).collect();
    match numbers.as_slice() {
        [] => String::new(),
        [one] => format!(", without node {one}"),
        _ => format!(", without nodes {}", numbers.join(", ")),
    }
}
