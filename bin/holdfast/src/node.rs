//! `holdfast node`.

mod expel;

use crate::failure::Failure;
use crate::global::Context;
use crate::log::{self, LogFormat};
use crate::maintenance::{self, Switch};
use crate::{disk, output};
use clap::Subcommand;
use holdfast_api::cluster::STATUS;
use holdfast_api::nodes::{
    self, CHANGE_NODE, DeclareLost, LOSE_NODE, NODE, NODES, REMOVE_NODE, RENAME_NODE, STOP_NODE,
};
use holdfast_api::volumes::Session;
use holdfast_control::config::RunOptions;
use holdfast_grammar::guard;
use std::path::PathBuf;
use std::time::Duration;

/// Default delay before unavailable copies are rebuilt on other disks. It is long enough for a host to
/// reboot, including its firmware. Waiting is cheaper than rebuilding, because a returning copy needs only
/// the writes that it missed.
const REPLACE_AFTER_SECONDS: u64 = 600;
/// Default time for which a disk must be slow before it is evacuated. It outlasts a burst of load.
const EVACUATE_AFTER_SECONDS: u64 = 3600;
const SCRUB_EVERY_SECONDS: u64 = 7 * 24 * 3600;

/// Run, stop, remove and inspect nodes
#[derive(Subcommand)]
pub enum Node {
    /// Run the daemon of this host's node, in the foreground
    #[command(after_help = "Examples:
  holdfast node run
  holdfast node run --dir ./one
  HOLDFAST_LOG=debug holdfast node run --log-format json

The daemon logs to standard error. HOLDFAST_LOG sets the level: error, warn, info, debug or trace.
SIGTERM has the same effect as `holdfast node stop`. systemd may pass in the iSCSI and NBD
sockets.")]
    Run {
        /// Log output format
        #[arg(long, value_enum, default_value_t = LogFormat::Text)]
        log_format: LogFormat,
        /// Seconds to wait before rebuilding a copy elsewhere when its node is down or its disk is full; only
        /// the value on the control plane's leader is used
        #[arg(long, value_name = "SECONDS", default_value_t = REPLACE_AFTER_SECONDS, env = "HOLDFAST_REPLACE_AFTER")]
        replace_after: u64,
        /// Seconds for which a disk must be slow before it is evacuated; 0 disables all automatic evacuations;
        /// only the value on the control plane's leader is used
        #[arg(long, value_name = "SECONDS", default_value_t = EVACUATE_AFTER_SECONDS, env = "HOLDFAST_EVACUATE_AFTER")]
        evacuate_after: u64,
        /// Seconds between scrubs, which read and compare all copies of each segment that this node owns; 0
        /// disables scrubbing
        #[arg(long, value_name = "SECONDS", default_value_t = SCRUB_EVERY_SECONDS, env = "HOLDFAST_SCRUB_EVERY")]
        scrub_every: u64,
        /// Do not warn if KVM or time synchronisation is missing; a node with a loopback address never does
        #[arg(long, env = "HOLDFAST_DEMO")]
        demo: bool,
        /// Socket on which this host's guard serves its findings
        #[arg(long, value_name = "PATH", default_value = guard::DEFAULT_SOCKET, env = guard::SOCKET_VARIABLE)]
        guard_socket: PathBuf,
    },
    /// Hand over a node's segments and leadership to other nodes, then stop its daemon; client I/O pauses for
    /// at most one second
    #[command(after_help = "Examples:
  holdfast node stop
  holdfast node stop beta --node 192.0.2.1 --token-file admin.token")]
    Stop {
        /// Node ID or name [default: the local node, or the node selected with --node]
        name: Option<String>,
    },
    /// Declare an unreachable node permanently lost and immediately rebuild its data copies on other nodes
    #[command(after_help = "Examples:
  holdfast node lost gamma
  holdfast node lost 3 --accept-loss

Make sure that the node is not running. An isolated node may still accept writes, which would be
lost. Its disks count as failed from now on, and start empty if the host comes back.

The command refuses if a segment would have too few in-sync copies left, because its last writes
may exist nowhere else. With --accept-loss, that segment waits for `holdfast volume salvage`. If a
majority of the nodes is lost, see `holdfast recover`.")]
    Lost {
        /// Node ID or name
        name: String,
        /// Proceed even if this node may hold the only copy of acknowledged writes
        #[arg(long)]
        accept_loss: bool,
        /// Check whether the command would succeed, without changing anything
        #[arg(long)]
        dry_run: bool,
    },
    /// Confirm that a node's host is powered off, so that its virtual machines may start elsewhere at once
    #[command(after_help = "Examples:
  holdfast node confirm-off beta

A host that is cut off does not freeze a guest that nobody could start elsewhere, such as one with
--no-ha. If that has changed since, its VM waits for this command. Look at the host or its BMC first:
a guest that still runs there would be on the network twice. Its disks are safe in any case.")]
    ConfirmOff {
        /// Node ID or name
        name: String,
        /// Skip the confirmation prompt; required without a terminal
        #[arg(long, short)]
        yes: bool,
    },
    /// End the quarantine of a host that was reset repeatedly
    #[command(after_help = "Examples:
  holdfast node end-quarantine beta

A quarantined host gets only the VMs that no other host can take. Three further resets within
30 minutes quarantine it again.")]
    EndQuarantine {
        /// Node ID or name
        name: String,
    },
    /// Expel a compromised node at once, whether it answers or not; its virtual machines restart elsewhere
    #[command(after_help = "Examples:
  holdfast node expel beta --dry-run
  holdfast node expel beta --yes

Run this on a host that you trust. The other nodes close all connections with the node, remove its
vote and rebuild its copies. The admin token is replaced. Join tokens, console sessions and all
named tokens but those of viewers end. This cannot be undone. Run `holdfast trust reset` next.

The command refuses if the other nodes would have no majority, or if acknowledged writes may exist
only on this node. See \"After a break-in\" in the manual.")]
    Expel(expel::Expel),
    /// Evacuate a node for maintenance by live-migrating its virtual machines, or end maintenance
    #[command(after_help = "Examples:
  holdfast node maintenance on beta --dry-run
  holdfast node maintenance on beta
  holdfast node maintenance off beta

`on` waits until the virtual machines have migrated. If you interrupt it, the migrations continue.
No machine starts on the node until `off`. Its disks keep serving; `holdfast node stop` hands over
its segments.")]
    Maintenance {
        /// Enter or leave maintenance mode
        #[arg(value_enum)]
        switch: Switch,
        /// Node ID or name [default: the local node, or the node selected with --node]
        name: Option<String>,
        /// Show what would happen, without changing anything
        #[arg(long)]
        dry_run: bool,
    },
    /// Remove a permanently lost node, including its disks and its control plane vote
    #[command(after_help = "Examples:
  holdfast node rm gamma
  holdfast node rm 3

The node must be down and its copies must already be on other nodes, so no data is lost. If its
daemon starts again, it learns that it was removed. The host can join again as a new node.

Unless it was expelled, the host still has the admin token. Replace it with `holdfast token rotate`.
Expel a node that you do not know instead, then run `holdfast trust reset` again.")]
    Rm {
        /// Node ID or name
        name: String,
    },
    /// Give a node another name
    #[command(after_help = "Examples:
  holdfast node rename beta rack2-a
  holdfast node rename 3 gamma

Nothing restarts, and the node may be down. Its ID and the host's own name stay as they are.")]
    Rename {
        /// Node ID or name
        name: String,
        /// The new name
        #[arg(value_parser = crate::value::name)]
        new_name: String,
    },
    /// Set the rack or room with which a host may fail
    #[command(after_help = "Examples:
  holdfast node set beta --failure-domain rack2
  holdfast node set beta --failure-domain ''

In a cluster of more than seven nodes, the control plane spreads its voters over the failure
domains. The copies of volumes are not placed by them.")]
    Set {
        /// Node ID or name
        name: String,
        /// Name of the rack or room; empty for none
        #[arg(long, value_name = "NAME")]
        failure_domain: String,
    },
    /// List the nodes
    #[command(after_help = "Examples:
  holdfast node ls
  holdfast --json node ls | jq -r '.[] | select(.state == \"down\").name'")]
    Ls,
    /// Show one node with its disks and sessions
    #[command(after_help = "Examples:
  holdfast node show
  holdfast node show beta")]
    Show {
        /// Node ID or name [default: the local node, or the node selected with --node]
        name: Option<String>,
    },
}

impl Node {
    pub fn run(self, context: &Context) -> Result<(), Failure> {
        match self {
            Node::Run { log_format, replace_after, evacuate_after, scrub_every, demo, guard_socket } => {
                let _log = log::start(log_format)?;
                let options = RunOptions {
                    dir: context.dir().path().to_owned(),
                    replace_after: Duration::from_secs(replace_after),
                    evacuate_after: Duration::from_secs(evacuate_after),
                    scrub_every: Duration::from_secs(scrub_every),
                    guard_socket,
                    is_demo: demo,
                };
                holdfast_node::run(&options).map_err(Failure::Daemon)
            }
            Node::Stop { name } => {
                let name = name_or_connected_node(context, name)?;
                let done = context.ask(&STOP_NODE, &name)?;
                output::done(
                    context.json(),
                    &done,
                    &format!("Node {name} will hand over its segments and stop."),
                )
            }
            Node::Lost { name, accept_loss, dry_run } => {
                let done = context.dry_run(dry_run).send(&LOSE_NODE, &name, &DeclareLost { accept_loss })?;
                let what = if dry_run {
                    "and its disks would be marked as lost. Nothing was changed"
                } else {
                    "and its disks are marked as lost"
                };
                output::done(context.json(), &done, &format!("Node {name} {what}."))
            }
            Node::ConfirmOff { name, yes } => confirm_off(context, &name, yes),
            Node::EndQuarantine { name } => {
                let done = context.ask(&nodes::END_QUARANTINE, &name)?;
                output::done(context.json(), &done, &format!("Node {name} is no longer quarantined."))
            }
            Node::Expel(expel) => expel.run(context),
            Node::Maintenance { switch, name, dry_run } => {
                maintenance::run(context, &name_or_connected_node(context, name)?, switch, dry_run)
            }
            Node::Rm { name } => {
                let done = context.ask(&REMOVE_NODE, &name)?;
                let said = format!(
                    "Node {name} is removed. Unless it was expelled, its host still has the admin token; \
                     `holdfast token rotate` replaces it.\n\
                     If you did not add this node, run `holdfast trust reset` now, even if you have run it before."
                );
                output::done(context.json(), &done, &said)
            }
            Node::Rename { name, new_name } => {
                let said = format!("Node {name} is now named {new_name}.");
                let done = context.send(&RENAME_NODE, &name, &nodes::RenameNode { name: new_name })?;
                output::done(context.json(), &done, &said)
            }
            Node::Set { name, failure_domain } => {
                let (said, request) =
                    (format!("Node {name} is changed."), nodes::ChangeNode { failure_domain });
                let done = context.send(&CHANGE_NODE, &name, &request)?;
                output::done(context.json(), &done, &said)
            }
            Node::Ls => {
                let nodes = context.all_pages(&NODES, ())?;
                if context.json() {
                    return output::json(&nodes);
                }
                output::table(COLUMNS, rows(&nodes), "No nodes.")
            }
            Node::Show { name } => {
                let name = name_or_connected_node(context, name)?;
                let node = context.ask(&NODE, &name)?;
                if context.json() {
                    return output::json(&node);
                }
                output::line(&text(&node))
            }
        }
    }
}

fn confirm_off(context: &Context, name: &str, yes: bool) -> Result<(), Failure> {
    let risk = format!("If the host of node {name} still runs, its VMs may be on the network twice.");
    crate::volume::require_confirmation(yes, name, &risk)?;
    let done = context.ask(&nodes::CONFIRM_OFF, name)?;
    output::done(
        context.json(),
        &done,
        &format!(
            "The host of node {name} counts as off until its daemon is heard again. `holdfast vm ls` shows which VMs still wait."
        ),
    )
}

fn name_or_connected_node(context: &Context, name: Option<String>) -> Result<String, Failure> {
    if let Some(name) = name {
        return Ok(name);
    }
    context.require_specific_node()?;
    Ok(context.ask(&STATUS, ())?.whole.answered_by.to_string())
}

pub const COLUMNS: [&str; 7] = ["NODE", "NAME", "ADDRESS", "STATE", "DISKS", "OWNED", "COPIES"];

pub fn rows(nodes: &[nodes::Node]) -> Vec<[String; 7]> {
    let row = |n: &nodes::Node| {
        let leads = if n.leader { ", leader" } else { "" };
        let maintenance = if n.maintenance { ", in maintenance" } else { "" };
        let quarantined = if n.quarantine_reason.is_some() { ", quarantined" } else { "" };
        let state = format!("{}{leads}{maintenance}{quarantined}", output::api_name(&n.state));
        let counts = [n.disks.to_string(), n.owned_segments.to_string(), n.copies.to_string()];
        let [disks, owned, copies] = counts;
        [n.id.to_string(), n.name.clone(), n.address.clone(), state, disks, owned, copies]
    };
    nodes.iter().map(row).collect()
}

fn text(detail: &nodes::NodeDetail) -> String {
    let n = &detail.node;
    let mut text = format!(
        "node     {} ({})\nstate    {}\naddress  {}\napi      {}\niscsi    {}\nnbd      {}\nowned    {} segments\n",
        n.id,
        n.name,
        output::api_name(&n.state),
        n.address,
        output::or_dash(detail.api),
        output::or_dash(detail.iscsi),
        output::or_dash(detail.nbd),
        n.owned_segments
    );
    text.push_str(if n.voter { "voter    yes\n" } else { "voter    no\n" });
    if let Some(host) = &detail.hardware {
        let guests = match (host.qemu.as_str(), host.kvm) {
            ("", _) => "none, because QEMU is not installed".into(),
            (qemu, true) => format!("KVM, QEMU {qemu}"),
            (qemu, false) => format!("emulated without KVM, QEMU {qemu}"),
        };
        let (cpu, memory) =
            (format!("{} x {}", host.cpus, host.processor), holdfast_api::size::show(host.memory));
        text += &(output::fields(9, &[("cpu", cpu), ("memory", memory), ("guests", guests)]) + "\n");
    }
    text.extend(n.failure_domain.iter().map(|name| format!("domain   {name}\n")));
    text.extend(n.fault.iter().map(|fault| format!("fault    {fault}\n")));
    if let Some(guard) = &n.guard {
        let state = if guard.running { "running" } else { "not running" };
        let witnesses =
            Vec::from_iter(guard.witnesses.iter().map(|node| format!("node {node}"))).join(" and ");
        let witnesses = if witnesses.is_empty() { "nobody" } else { &witnesses };
        text.push_str(&format!(
            "guard    {state}, witnessed by {witnesses}, open findings: {}\n",
            guard.total
        ));
        for finding in &guard.findings {
            text.push_str(&format!("  {} {} {}\n", finding.severity, finding.id, finding.text));
        }
        for approval in &guard.approvals {
            let until = output::time(approval.until_ms);
            text.push_str(&format!("  approval {} until {until}: {}\n", approval.id, approval.text));
        }
        text.extend(guard.not_checked.iter().map(|what| format!("  not checked: {what}\n")));
    }
    if let Some(reason) = &n.quarantine_reason {
        text.push_str(&format!("\nThis node is quarantined: {reason}. See `holdfast why node:{}`.\n", n.id));
    }
    text.push_str(&format!("\n{}\n", output::table_text(disk::COLUMNS, disk::rows(&detail.attached))));
    text.push_str(&format!("\n{}", output::table_text(SESSION_COLUMNS, session_rows(&detail.sessions))));
    text
}

pub const SESSION_COLUMNS: [&str; 4] = ["SESSION", "NODE", "VOLUME", "INITIATOR"];

pub fn session_rows(sessions: &[Session]) -> Vec<[String; 4]> {
    let row = |s: &Session| {
        [s.protocol.clone(), s.node.to_string(), output::or_dash(s.volume.as_ref()), s.initiator.clone()]
    };
    sessions.iter().map(row).collect()
}
