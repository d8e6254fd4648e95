//! `holdfast domain`.

use crate::failure::Failure;
use crate::global::Context;
use crate::output;
use clap::Subcommand;
use holdfast_api::cluster::STATUS;
use holdfast_api::domains::{
    self, CHANGE_DOMAINS, ChangeDomains, DOMAIN, DOMAINS, DomainObstacleCode, DomainPromise, Domains,
    DomainsChanged, LOSE_DOMAIN,
};
use holdfast_api::hosts::DeclareLost;
use holdfast_api::size;

/// Survive the failure of a whole rack or room
#[derive(Subcommand)]
pub enum Domain {
    /// List the failure domains, and say whether any one of them may fail
    #[command(after_help = "Examples:
  holdfast domain ls
  holdfast --json domain ls | jq .promise.any_may_fail

`holdfast host set beta --failure-domain rack2` puts a host into a domain.")]
    Ls,
    /// Show the hosts, votes, memory and space of one failure domain
    #[command(after_help = "Examples:
  holdfast domain show rack2

`holdfast ha what-if --domain rack2` shows what its failure would do.")]
    Show {
        /// Domain name
        name: String,
    },
    /// Place copies, votes and spare memory such that any one failure domain may fail
    #[command(after_help = "Examples:
  holdfast domain spread on --dry-run
  holdfast domain spread on
  holdfast domain spread off

Each host needs a domain first, except a tie-breaker. Copies then move in the background.")]
    Spread {
        /// With off, no copy moves back
        #[arg(value_parser = ["on", "off"])]
        state: String,
        /// Show how much would move, without changing anything
        #[arg(long)]
        dry_run: bool,
    },
    /// Declare all hosts of a failure domain permanently lost, and rebuild their copies in the other domains
    #[command(after_help = "Examples:
  holdfast domain lost rack2 --dry-run
  holdfast domain lost rack2

A domain that is only down is not rebuilt elsewhere. Use this command if it will not return, and
make sure that none of its hosts is running. It works like `holdfast host lost` for each of them.")]
    Lost {
        /// Domain name
        name: String,
        /// Proceed even if this domain may hold the only copy of acknowledged writes
        #[arg(long)]
        accept_loss: bool,
        /// Check whether the command would succeed, without changing anything
        #[arg(long)]
        dry_run: bool,
    },
}

impl Domain {
    pub fn run(self, context: &Context) -> Result<(), Failure> {
        match self {
            Domain::Ls => {
                let all = context.ask(&DOMAINS, ())?;
                output::done(context.json(), &all, &list_text(&all))
            }

            Domain::Show { name } => {
                let domain = context.ask(&DOMAIN, &name)?;
                output::done(context.json(), &domain, &text(&domain))
            }

            Domain::Spread { state, dry_run } => {
                let request = ChangeDomains { spread: state == "on" };
                let done = context.dry_run(dry_run).send(&CHANGE_DOMAINS, (), &request)?;
                let verb = if dry_run { "would be" } else { "is" };
                report(
                    context,
                    &done,
                    dry_run,
                    &format!("The spreading over failure domains {verb} {state}."),
                )
            }

            Domain::Lost { name, accept_loss, dry_run } => {
                let done =
                    context.dry_run(dry_run).send(&LOSE_DOMAIN, &name, &DeclareLost { accept_loss })?;
                let text = if dry_run {
                    let losses: String = done.losses.iter().map(|loss| format!("{loss} ")).collect();
                    format!(
                        "The hosts of {name} and their disks would be marked as lost. {losses}Nothing was changed."
                    )
                } else {
                    format!("The hosts of {name} and their disks are marked as lost.")
                };
                output::done(context.json(), &done, &text)
            }
        }
    }
}

/// Prints the answer to a change that may move copies.
pub fn report(context: &Context, done: &DomainsChanged, dry_run: bool, said: &str) -> Result<(), Failure> {
    let mut lines = vec![said];
    if dry_run {
        lines.extend(done.losses.iter().map(String::as_str));
        lines.push("Nothing was changed.");
    } else {
        let is_of_plan = |sentence| done.plan.as_ref().is_some_and(|plan| plan.sentences.contains(sentence));
        lines.extend(done.losses.iter().filter(|sentence| !is_of_plan(sentence)).map(String::as_str));
        let pointer = "`holdfast domain ls` shows the moves, and whether any one domain may fail.";
        lines.extend(done.plan.is_some().then_some(pointer));
    }
    output::done(context.json(), done, &lines.join("\n"))
}

/// Returns the promise of a cluster that spreads over domains. It only refines a text, so a failure to get it is ignored.
pub fn promise_if_spreading(context: &Context) -> Option<DomainPromise> {
    context.ask(&STATUS, ()).ok()?.whole.domains.filter(|promise| promise.spread)
}

/// Names the failure after which all VMs can restart, given that they can after that of any one host.
pub fn covered_failure(promise: Option<&DomainPromise>) -> &'static str {
    let strands_vms = |code| matches!(code, DomainObstacleCode::Capacity | DomainObstacleCode::StrictRule);
    match promise {
        Some(promise) if promise.any_may_fail => "any one failure domain",
        Some(promise) if promise.obstacles.iter().any(|it| strands_vms(it.code)) => {
            "any one host (but not of every failure domain)"
        }
        _ => "any one host",
    }
}

/// Returns the lines of `status` about the promise, each with its line break.
pub fn promise_text(promise: &DomainPromise) -> String {
    let obstacles = promise.obstacles.iter().map(|it| format!("{}; {}", it.text, it.advice));
    let verdict = match promise.any_may_fail {
        true => Some("any one failure domain may fail".to_owned()),
        false => promise.spread.then(|| "not every failure domain may fail:".to_owned()),
    };
    let lines = verdict.into_iter().chain(obstacles).chain(promise.exempt.clone());
    let labels = ["domains"].into_iter().chain(std::iter::repeat(""));
    labels.zip(lines).map(|(label, line)| format!("{label:<10}{}\n", output::printable(&line))).collect()
}

fn share(free: u64, all: u64) -> String {
    format!("{} of {}", size::show(free), size::show(all))
}

fn list_text(all: &Domains) -> String {
    let Some(promise) = &all.promise else {
        return "No failure domains; `holdfast host set HOST --failure-domain NAME` puts a host into one."
            .into();
    };

    let row = |domain: &domains::Domain| {
        let pools = || domain.pools.iter();
        [
            domain.name.clone(),
            holdfast_types::text::name_some(&domain.hosts, 4),
            format!("{} of {}", domain.hosts_up, domain.hosts.len()),
            domain.votes.to_string(),
            share(domain.free_memory, domain.memory),
            share(pools().map(|pool| pool.free).sum(), pools().map(|pool| pool.size).sum()),
            pools().map(|pool| pool.copies).sum::<u64>().to_string(),
        ]
    };
    let head = ["NAME", "HOSTS", "UP", "VOTES", "FREE MEMORY", "FREE SPACE", "COPIES"];
    let table = output::table_text(head, all.domains.iter().map(row).collect());

    let moves = all.plan.iter().filter(|plan| plan.copies > 0);
    let moves: String = moves.map(|plan| format!("moves     {}\n", plan.sentences.join(" "))).collect();
    format!("{}{moves}\n{table}", promise_text(promise))
}

fn text(domain: &domains::Domain) -> String {
    let mut rows = vec![
        ("domain", domain.name.clone()),
        ("hosts", format!("{} ({} up)", domain.hosts.join(", "), domain.hosts_up)),
        ("votes", domain.votes.to_string()),
        ("memory", format!("{} free for VMs", share(domain.free_memory, domain.memory))),
    ];
    for pool in &domain.pools {
        rows.push((
            "pool",
            format!("{}: {} free, copies: {}", pool.name, share(pool.free, pool.size), pool.copies),
        ));
    }
    output::fields(9, &rows)
}
