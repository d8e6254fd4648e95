//! `holdfast trust`.

use crate::failure::Failure;
use crate::global::Context;
use crate::local::Local;
use crate::start_advice::start_advice;
use crate::{join, output, value};
use clap::Subcommand;
use holdfast_api::trust::{
    HostFingerprints, RESET_TRUST, ResetTrust, TRUST, TrustReport, TrustState, TrustStatus,
};
use holdfast_api::{ApiError, ErrorKind};
use std::time::{Duration, Instant};

const POLL_INTERVAL: Duration = Duration::from_millis(200);
/// Time after which the command reports an unfinished reset. The reset goes on.
const RESET_TIMEOUT: Duration = Duration::from_secs(120);

/// Show the cluster's keys, and replace them after a break-in
#[derive(Subcommand)]
pub enum Trust {
    /// Show the fingerprints of the authority and the hosts, and the progress of a reset
    #[command(after_help = "Examples:
  holdfast trust show
  holdfast trust show --local")]
    Show {
        /// Read this host's own fingerprints from its files, to compare them with the cluster's
        #[arg(long)]
        local: bool,
    },
    /// Replace the authority and all host keys, and end all tokens, passwords, links and sessions
    #[command(after_help = "Examples:
  holdfast trust reset --dry-run
  holdfast trust reset --since 3d --yes
  holdfast trust reset --lock-out gamma

Run it on a host that you trust, after `holdfast host expel` for every compromised one. VMs keep
running. A host that does not answer has ten minutes, during which the old keys stay valid. It is
then locked out until `holdfast trust rejoin`.")]
    Reset {
        /// List what was added since this time: 2h, 3d or '2026-12-20 03:12' in UTC [default: everything]
        #[arg(long, value_name = "TIME", value_parser = value::since)]
        since: Option<u64>,
        /// Lock out these hosts, which must be down, instead of waiting for them
        #[arg(long, value_name = "HOST", value_delimiter = ',')]
        lock_out: Vec<String>,
        /// Only list what to review and which secrets to change
        #[arg(long)]
        dry_run: bool,
    },
    /// Bring back this host after it has missed a reset; it keeps its data
    #[command(after_help = "Examples:
  holdfast trust rejoin -

Stop this host's daemon first. `holdfast join-token create` on a running host prints a token.")]
    Rejoin {
        /// A join token, or - to keep it out of the process list: the command then asks for it, or reads standard input
        token: join::TokenArgument,
    },
}

impl Trust {
    pub fn run(self, context: &Context) -> Result<(), Failure> {
        match self {
            Trust::Show { local: true } => {
                let fingerprints = context.machine.fingerprints(context.local_dir()?)?;
                output::done(context.json(), &fingerprints, &own_text(&fingerprints))
            }

            Trust::Show { local: false } => {
                let status = context.ask(&TRUST, ())?;
                output::done(context.json(), &status, &status_text(&status))
            }

            Trust::Reset { since, lock_out, dry_run } => {
                let request = ResetTrust { since_ms: since, lock_out };
                let plan = context.dry_run(true).send(&RESET_TRUST, (), &request)?;
                let effect = effect_text(&plan);
                if dry_run {
                    let text = format!("{}\n\n{effect}\nNothing was changed.", review_text(&plan));
                    return output::done(context.json(), &plan, &text);
                }

                let name = &plan.status.cluster_name;
                reset(&context.about(name, &format!("{effect}\nThis is cluster {name}.")), &request)
            }

            Trust::Rejoin { token } => {
                let dir = context.local_dir()?;
                let token = token.read()?;
                context.run_locally(Local::Rejoin(token))?;
                let fingerprints = context.machine.fingerprints(dir)?;
                let text = format!(
                    "This host has a new key.\n{}\n\n{}",
                    own_text(&fingerprints),
                    start_advice(context)
                );
                output::done(context.json(), &fingerprints, &text)
            }
        }
    }
}

fn reset(context: &Context, request: &ResetTrust) -> Result<(), Failure> {
    let mut report = context.send(&RESET_TRUST, (), request)?;
    if !context.json() {
        output::line(&format!(
            "{}\n\n{}\n\nAll tokens are revoked. Replacing the keys...\n",
            review_text(&report),
            effect_text(&report)
        ))?;
    }

    report.status = match wait_for_end(context) {
        Ok(status) => status,
        Err(error) => {
            // No later command can list the revoked tokens.
            if context.json() {
                output::json(&report)?;
            }
            return Err(error.hint("the reset continues by itself; follow it with `holdfast trust show`"));
        }
    };

    let text = format!(
        "{}\n\nThe trust is reset. Compare each key with `holdfast trust show --local` on that host.\n\
         Then copy the new admin.token, create new API tokens, and back up each host again.",
        status_text(&report.status)
    );
    output::done(context.json(), &report, &text)
}

fn wait_for_end(context: &Context) -> Result<TrustStatus, Failure> {
    let deadline = Instant::now() + RESET_TIMEOUT;
    while Instant::now() < deadline {
        match context.ask(&TRUST, ()) {
            Ok(status) if status.phase.is_none() => return Ok(status),
            Ok(_) => {}
            Err(Failure::Api(error)) if error.kind == ErrorKind::Unavailable => {}
            Err(error) => return Err(error),
        }
        std::thread::sleep(POLL_INTERVAL);
    }
    Err(ApiError::new(ErrorKind::Unknown, "the reset has not finished yet, so old keys may still be valid")
        .into())
}

fn own_text(own: &HostFingerprints) -> String {
    output::fields(11, &[("authority", own.authority.clone()), ("key", own.key.clone())])
}

fn locked_out(status: &TrustStatus) -> Option<String> {
    names(status, &[TrustState::LockedOut])
}

fn names(status: &TrustStatus, states: &[TrustState]) -> Option<String> {
    let hosts = status.hosts.iter().filter(|host| states.contains(&host.state));
    let names = Vec::from_iter(hosts.map(|host| output::printable(&host.name)));
    (!names.is_empty()).then(|| names.join(", "))
}

fn effect_text(report: &TrustReport) -> String {
    let mut text = format!(
        "A reset ends all tokens, passwords, links and sessions, and turns login providers off.\n\
         These hosts get the new authority's key and admin token: {}.\n\
         If you do not know one of them, expel it with `holdfast host expel`, then reset again.",
        names(&report.status, &[TrustState::Trusted, TrustState::Awaited]).unwrap_or_default()
    );
    if let Some(names) = locked_out(&report.status) {
        text += &format!("\nThe reset locks out the hosts that are down: {names}.");
    }
    if !report.absent_hosts.is_empty() {
        let names = output::printable(&report.absent_hosts.join(", "));
        text += &format!(
            "\nThe reset waits up to ten minutes for: {names}. --lock-out HOST gives a host up at once."
        );
    }
    if !report.waiting_volumes.is_empty() {
        let volumes = output::printable(&report.waiting_volumes.join(", "));
        text += &format!("\nThese volumes wait for the locked-out hosts to rejoin: {volumes}.");
    }
    text
}

fn status_text(status: &TrustStatus) -> String {
    let reset = match (&status.phase, status.reset_ms) {
        (Some(phase), _) => format!("in progress: {}", output::api_name(phase)),
        (None, Some(began)) => format!("finished; it began at {}", output::time(began)),
        (None, None) => "never".into(),
    };
    let head =
        output::fields(11, &[("authority", output::or_dash(status.authority.as_ref())), ("reset", reset)]);
    let rows = status
        .hosts
        .iter()
        .map(|it| [it.name.clone(), output::api_name(&it.state), output::or_dash(it.key.as_ref())]);
    let mut text = format!("{head}\n\n{}", output::table_text(["HOST", "STATE", "KEY"], rows.collect()));
    if let Some(names) = locked_out(status) {
        text += &format!(
            "\n\nLocked out: {names}. For each, run `holdfast join-token create` here.\n\
             On that host, stop the daemon, run `holdfast trust rejoin -` with the token, and start the daemon."
        );
    }
    text
}

fn review_text(report: &TrustReport) -> String {
    let added = report
        .review
        .iter()
        .map(|it| [it.kind.clone(), it.name.clone(), output::or_dash(it.created_ms.map(output::time))]);
    let secrets = report.secrets.iter().map(|it| output::printable(&format!("  {}: {}", it.what, it.advice)));
    format!(
        "Check that you added these yourself:\n{}\n\nChange these secrets after the reset:\n{}",
        output::table_text(["KIND", "NAME", "ADDED"], added.collect()),
        Vec::from_iter(secrets).join("\n")
    )
}
