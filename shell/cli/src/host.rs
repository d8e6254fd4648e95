//! `holdfast host`.

mod expel;

use crate::failure::Failure;
use crate::global::Context;
use crate::host_names::HostNames;
use crate::local::{Local, LogFormat};
use crate::maintenance::{self, Switch};
use crate::{disk, output};
use clap::Subcommand;
use holdfast_api::cluster::STATUS;
use holdfast_api::hosts::{
    self, CHANGE_HOST, DeclareLost, HOST, HOSTS, LOSE_HOST, REMOVE_HOST, RENAME_HOST, STOP_HOST,
};
use holdfast_api::volumes::Session;
use holdfast_grammar::guard;
use std::path::PathBuf;

/// Default delay before unavailable copies are rebuilt on other disks. It is long enough for a host to
/// reboot, including its firmware. Waiting is cheaper than rebuilding, because a returning copy needs only
/// the writes that it missed.
const REPLACE_AFTER_SECONDS: u64 = 600;
/// Default time for which a disk must be slow before it is evacuated. It outlasts a burst of load.
const EVACUATE_AFTER_SECONDS: u64 = 3600;
/// Default time after which copies follow a VM. It outlasts a reboot of the VM's former host.
const LOCALIZE_AFTER_SECONDS: u64 = 3600;
const SCRUB_EVERY_SECONDS: u64 = 7 * 24 * 3600;

/// The options of the daemon.
#[derive(clap::Args)]
pub struct Run {
    /// Log output format
    #[arg(long, value_enum, default_value_t = LogFormat::Text)]
    pub log_format: LogFormat,
    /// Seconds to wait before rebuilding a copy elsewhere when its host is down or its disk is full; only
    /// the value on the control plane's leader is used
    #[arg(long, value_name = "SECONDS", default_value_t = REPLACE_AFTER_SECONDS, env = "HOLDFAST_REPLACE_AFTER")]
    pub replace_after: u64,
    /// Seconds for which a disk must be slow before it is evacuated; 0 disables all automatic evacuations;
    /// only the value on the control plane's leader is used
    #[arg(long, value_name = "SECONDS", default_value_t = EVACUATE_AFTER_SECONDS, env = "HOLDFAST_EVACUATE_AFTER")]
    pub evacuate_after: u64,
    /// Seconds for which a VM must run on a host before copies of its disks move there; 0 disables these moves;
    /// only the value on the control plane's leader is used
    #[arg(long, value_name = "SECONDS", default_value_t = LOCALIZE_AFTER_SECONDS, env = "HOLDFAST_LOCALIZE_AFTER")]
    pub localize_after: u64,
    /// Seconds between scrubs, which read and compare all copies of each segment that this host owns; 0
    /// disables scrubbing
    #[arg(long, value_name = "SECONDS", default_value_t = SCRUB_EVERY_SECONDS, env = "HOLDFAST_SCRUB_EVERY")]
    pub scrub_every: u64,
    /// Do not warn if KVM or time synchronisation is missing; a host with a loopback address never does
    #[arg(long, env = "HOLDFAST_DEMO")]
    pub demo: bool,
    /// Socket on which this host's guard serves its findings
    #[arg(long, value_name = "PATH", default_value = guard::DEFAULT_SOCKET, env = guard::SOCKET_VARIABLE)]
    pub guard_socket: PathBuf,
}

/// Run, stop, remove and inspect hosts
#[derive(Subcommand)]
pub enum Host {
    /// Run this host's daemon, in the foreground
    #[command(after_help = "Examples:
  holdfast host run
  holdfast host run --dir ./one
  HOLDFAST_LOG=debug holdfast host run --log-format json

The daemon logs to standard error. HOLDFAST_LOG sets the level: error, warn, info, debug or trace.
SIGTERM has the same effect as `holdfast host stop`. systemd may pass in the iSCSI and NBD
sockets.")]
    Run(Run),
    /// Hand over a host's segments and leadership to other hosts, then stop its daemon; client I/O pauses for
    /// at most one second
    #[command(after_help = "Examples:
  holdfast host stop
  holdfast host stop beta --connect 192.0.2.1 --token-file admin.token")]
    Stop {
        /// Host ID or name [default: the local host, or the host selected with --connect]
        name: Option<String>,
    },
    /// Declare an unreachable host permanently lost and immediately rebuild its data copies on other hosts
    #[command(after_help = "Examples:
  holdfast host lost gamma
  holdfast host lost gamma --accept-loss

Make sure that the host is not running. An isolated host may still accept writes, which would be
lost. Its disks count as failed from now on, and start empty if the host comes back.

The command refuses if a segment would have too few in-sync copies left, because its last writes
may exist nowhere else. With --accept-loss, that segment waits for `holdfast volume salvage`. If a
majority of the hosts is lost, see `holdfast recover`.")]
    Lost {
        /// Host ID or name
        name: String,
        /// Proceed even if this host may hold the only copy of acknowledged writes
        #[arg(long)]
        accept_loss: bool,
        /// Check whether the command would succeed, without changing anything
        #[arg(long)]
        dry_run: bool,
    },
    /// Confirm that a host is powered off, so that its virtual machines may start elsewhere at once
    #[command(after_help = "Examples:
  holdfast host confirm-off beta

A host that is cut off does not freeze a guest that nobody could start elsewhere, such as one with
--no-ha. If that has changed since, its VM waits for this command. Look at the host or its BMC first:
a guest that still runs there would be on the network twice. Its disks are safe in any case.")]
    ConfirmOff {
        /// Host ID or name
        name: String,
    },
    /// End the quarantine of a host that was reset repeatedly
    #[command(after_help = "Examples:
  holdfast host end-quarantine beta

A quarantined host gets only the VMs that no other host can take. Three further resets within
30 minutes quarantine it again.")]
    EndQuarantine {
        /// Host ID or name
        name: String,
    },
    /// Expel a compromised host at once, whether it answers or not; its virtual machines restart elsewhere
    #[command(after_help = "Examples:
  holdfast host expel beta --dry-run
  holdfast host expel beta --yes

Run this on a host that you trust. The other hosts close all connections with the host, remove its
vote and rebuild its copies. The admin token is replaced. Join tokens, sessions, passwords and all
named tokens but those of viewers end. This cannot be undone. Run `holdfast trust reset` next.

The command refuses if the other hosts would have no majority, or if acknowledged writes may exist
only on this host. See \"After a break-in\" in the manual.")]
    Expel(expel::Expel),
    /// Evacuate a host for maintenance by live-migrating its virtual machines, or end maintenance
    #[command(after_help = "Examples:
  holdfast host maintenance on beta --dry-run
  holdfast host maintenance on beta
  holdfast host maintenance off beta
  holdfast host maintenance off beta --return-vms

`on` waits until the virtual machines have migrated. If you interrupt it, the migrations continue.
No machine starts on the host until `off`. Its disks keep serving; `holdfast host stop` hands over
its segments.")]
    Maintenance {
        /// Enter or leave maintenance mode
        #[arg(value_enum)]
        switch: Switch,
        /// With `off`: migrate the virtual machines back that ran on the host, and wait for them
        #[arg(long)]
        return_vms: bool,
        /// Host ID or name [default: the local host, or the host selected with --connect]
        name: Option<String>,
        /// Show what would happen, without changing anything
        #[arg(long)]
        dry_run: bool,
    },
    /// Remove a permanently lost host, including its disks and its control plane vote
    #[command(after_help = "Examples:
  holdfast host rm gamma
  holdfast host rm gamma

The host must be down and its copies must already be on other hosts, so no data is lost. If its
daemon starts again, it learns that it was removed. The host can join again as a new member.

Unless it was expelled, the host still has the admin token. Replace it with `holdfast admin-token rotate`.
Expel a host that you do not know instead, then run `holdfast trust reset` again.")]
    Rm {
        /// Host ID or name
        name: String,
    },
    /// Give a host another name
    #[command(after_help = "Examples:
  holdfast host rename beta rack2-a
  holdfast host rename 3 gamma

Nothing restarts, and the host may be down. Its ID and the system's hostname stay as they are.")]
    Rename {
        /// Host ID or name
        name: String,
        /// The new name
        #[arg(value_parser = crate::value::name)]
        new_name: String,
    },
    /// Set the rack or room with which a host may fail
    #[command(after_help = "Examples:
  holdfast host set beta --failure-domain rack2
  holdfast host set beta --failure-domain ''

The names alone only spread the votes of a cluster with more than seven hosts. After
`holdfast domain spread on`, copies follow too, and this command first shows how many will move.")]
    Set {
        /// Host ID or name
        name: String,
        /// Name of the rack or room; empty for none
        #[arg(long, value_name = "NAME")]
        failure_domain: String,
        /// Show how much would move, without changing anything
        #[arg(long)]
        dry_run: bool,
    },
    /// List the hosts
    #[command(after_help = "Examples:
  holdfast host ls
  holdfast --json host ls | jq -r '.[] | select(.state == \"down\").name'")]
    Ls,
    /// Show one host with its disks and sessions
    #[command(after_help = "Examples:
  holdfast host show
  holdfast host show beta")]
    Show {
        /// Host ID or name [default: the local host, or the host selected with --connect]
        name: Option<String>,
    },
}

impl Host {
    pub fn run(self, context: &Context) -> Result<(), Failure> {
        match self {
            Host::Run(run) => context.run_locally(Local::Daemon(run)),

            Host::Stop { name } => {
                let name = name_or_connected_host(context, name)?;
                let done = context.ask(&STOP_HOST, &name)?;
                output::done(
                    context.json(),
                    &done,
                    &format!("Host {name} will hand over its segments and stop."),
                )
            }

            Host::Lost { name, accept_loss, dry_run } => {
                let done = context.dry_run(dry_run).send(&LOSE_HOST, &name, &DeclareLost { accept_loss })?;
                let text = if dry_run {
                    let losses: String = done.losses.iter().map(|loss| format!("{loss} ")).collect();
                    format!("Host {name} and its disks would be marked as lost. {losses}Nothing was changed.")
                } else {
                    format!("Host {name} and its disks are marked as lost.")
                };
                output::done(context.json(), &done, &text)
            }

            Host::ConfirmOff { name } => confirm_off(context, &name),
            Host::EndQuarantine { name } => {
                let done = context.ask(&hosts::END_QUARANTINE, &name)?;
                output::done(context.json(), &done, &format!("Host {name} is no longer quarantined."))
            }
            Host::Expel(expel) => expel.run(context),
            Host::Maintenance { switch, return_vms, name, dry_run } => maintenance::run(
                context,
                &name_or_connected_host(context, name)?,
                switch,
                return_vms,
                dry_run,
            ),

            Host::Rm { name } => {
                let done = context.ask(&REMOVE_HOST, &name)?;
                let said = format!(
                    "Host {name} is removed. Unless it was expelled, it still has the admin token; \
                     `holdfast admin-token rotate` replaces it.\n\
                     If you did not add this host, run `holdfast trust reset` now, even if you have run it before.{}",
                    crate::bin::losses_text(&done.losses)
                );
                output::done(context.json(), &done, &said)
            }

            Host::Rename { name, new_name } => {
                let said = format!("Host {name} is now named {new_name}.");
                let done = context.send(&RENAME_HOST, &name, &hosts::RenameHost { name: new_name })?;
                output::done(context.json(), &done, &said)
            }

            Host::Set { name, failure_domain, dry_run } => {
                set_domain(context, &name, failure_domain, dry_run)
            }

            Host::Ls => {
                let hosts = context.all_pages(&HOSTS, ())?;
                if context.json() {
                    return output::json(&hosts);
                }
                output::table(COLUMNS, rows(&hosts), "No hosts.")
            }

            Host::Show { name } => {
                let name = name_or_connected_host(context, name)?;
                let host = context.ask(&HOST, &name)?;
                if context.json() {
                    return output::json(&host);
                }
                output::line(&text(&host, &context.host_names()?))
            }
        }
    }
}

fn set_domain(context: &Context, name: &str, failure_domain: String, dry_run: bool) -> Result<(), Failure> {
    // Nothing moves unless the cluster spreads.
    let spreads = context.ask(&STATUS, ())?.whole.domains.is_some_and(|domains| domains.spread);
    let request = hosts::ChangeHost { failure_domain };
    let done = context.asking(spreads).dry_run(dry_run).send(&CHANGE_HOST, name, &request)?;

    let verb = if dry_run { "would be" } else { "is" };
    crate::domain::report(context, &done, dry_run, &format!("Host {name} {verb} changed."))
}

fn confirm_off(context: &Context, name: &str) -> Result<(), Failure> {
    let done = context.ask(&hosts::CONFIRM_OFF, name)?;
    output::done(
        context.json(),
        &done,
        &format!(
            "Host {name} counts as off until its daemon is heard again. `holdfast vm ls` shows which VMs still wait."
        ),
    )
}

fn name_or_connected_host(context: &Context, name: Option<String>) -> Result<String, Failure> {
    if let Some(name) = name {
        return Ok(name);
    }
    context.require_specific_host()?;
    let status = context.ask(&STATUS, ())?;
    Ok(HostNames::new(&status.hosts).of(status.whole.answered_by))
}

pub const COLUMNS: [&str; 7] = ["ID", "NAME", "ADDRESS", "STATE", "DISKS", "OWNED", "COPIES"];

pub fn rows(hosts: &[hosts::Host]) -> Vec<[String; 7]> {
    let row = |n: &hosts::Host| {
        let leads = if n.leader { ", leader" } else { "" };
        let maintenance = if n.maintenance { ", in maintenance" } else { "" };
        let quarantined = if n.quarantine_reason.is_some() { ", quarantined" } else { "" };
        let role = if n.tie_breaker { ", tie-breaker" } else { "" };
        let state = format!("{}{role}{leads}{maintenance}{quarantined}", output::api_name(&n.state));
        let counts = [n.disks.to_string(), n.owned_segments.to_string(), n.copies.to_string()];
        let [disks, owned, copies] = counts;
        [n.id.to_string(), n.name.clone(), n.address.clone(), state, disks, owned, copies]
    };
    hosts.iter().map(row).collect()
}

/// Returns the lines about a host's guard.
fn guard_text(guard: &hosts::Guard, names: &HostNames) -> String {
    let state = if guard.running { "running" } else { "not running" };
    let witnesses = Vec::from_iter(guard.witnesses.iter().map(|host_id| names.of(*host_id))).join(" and ");
    let witnesses = if witnesses.is_empty() { "nobody" } else { &witnesses };
    let mut text = format!("guard    {state}, witnessed by {witnesses}, open findings: {}\n", guard.total);

    for finding in &guard.findings {
        text.push_str(&format!("  {} {} {}\n", finding.severity, finding.id, finding.text));
    }
    for approval in &guard.approvals {
        let until = output::time(approval.until_ms);
        text.push_str(&format!("  approval {} until {until}: {}\n", approval.id, approval.text));
    }
    text.extend(guard.not_checked.iter().map(|what| format!("  not checked: {what}\n")));
    text
}

fn text(detail: &hosts::HostDetail, names: &HostNames) -> String {
    let info = &detail.host;
    let local = |address: Option<std::net::SocketAddr>| {
        address.map_or("shown only on that host".into(), |it| it.to_string())
    };
    let mut text = format!(
        "host     {} (ID {})\nstate    {}\naddress  {}\napi      {}\niscsi    {}\nnbd      {}\nowned    {} segments\n",
        info.name,
        info.id,
        output::api_name(&info.state),
        info.address,
        output::or_dash(detail.api),
        local(detail.iscsi),
        local(detail.nbd),
        info.owned_segments
    );
    text.push_str(if info.voter { "voter    yes\n" } else { "voter    no\n" });

    if let Some(hardware) = &detail.hardware {
        let guests = match (hardware.qemu.as_str(), hardware.kvm) {
            _ if info.tie_breaker => "none, because this host is a tie-breaker".into(),
            ("", _) => "none, because QEMU is not installed".into(),
            (qemu, true) => format!("KVM, QEMU {qemu}"),
            (qemu, false) => format!("emulated without KVM, QEMU {qemu}"),
        };
        let cpu = format!("{} x {}", hardware.cpus, hardware.processor);
        let memory = holdfast_api::size::show(hardware.memory);
        text += &(output::fields(9, &[("cpu", cpu), ("memory", memory), ("guests", guests)]) + "\n");
    }

    if let Some(live) = &detail.live {
        let load = live.load.zip(detail.hardware.as_ref());
        let load = load.map(|(load, has)| crate::summary::load_text(load, has.cpus.into(), has.memory));
        let version = format!("Holdfast {}, Linux {}", live.version, live.kernel);
        text += &(output::fields(9, &[("load", output::or_dash(load)), ("version", version)]) + "\n");
    }

    if let Some(encryption) = detail.encryption {
        let word = |is_encrypted: bool| if is_encrypted { "encrypted" } else { "not encrypted" };
        text += &format!("data dir {}\n", word(encryption.data_directory));
        text += &format!("swap     {}\n", encryption.swap.map_or("none", word));
    }

    text.extend(info.failure_domain.iter().map(|name| format!("domain   {name}\n")));
    text.extend(info.fault.iter().map(|fault| format!("fault    {fault}\n")));

    if let Some(guard) = &info.guard {
        text += &guard_text(guard, names);
    }

    if let Some(reason) = &info.quarantine_reason {
        text.push_str(&format!(
            "\nThis host is quarantined: {reason}. See `holdfast why host:{name}`.\n",
            name = info.name
        ));
    }

    text.push_str(&format!("\n{}\n", output::table_text(disk::COLUMNS, disk::rows(&detail.attached, names))));
    text.push_str(&format!(
        "\n{}",
        output::table_text(SESSION_COLUMNS, session_rows(&detail.sessions, names))
    ));
    text
}

pub const SESSION_COLUMNS: [&str; 4] = ["SESSION", "HOST", "VOLUME", "INITIATOR"];

pub fn session_rows(sessions: &[Session], names: &HostNames) -> Vec<[String; 4]> {
    let row = |s: &Session| {
        [s.protocol.clone(), names.of(s.host), output::or_dash(s.volume.as_ref()), s.initiator.clone()]
    };
    sessions.iter().map(row).collect()
}
