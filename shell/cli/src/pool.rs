//! `holdfast pool`.

use crate::failure::Failure;
use crate::global::Context;
use crate::host_names::HostNames;
use crate::{output, value};
use clap::{ArgGroup, Subcommand};
use holdfast_api::cluster::ObjectType;
use holdfast_api::pools::{self, CREATE_POOL, CreatePool, DELETE_POOL, POOLS, SET_RECLAIM, SetReclaim};
use holdfast_api::rebalancing::{
    BalanceState, CopyMove, DiskFill, REBALANCING, Rebalancing, SET_REBALANCING, SetRebalancing,
};
use holdfast_api::size::show;

/// Inspect and manage pools, the groups of disks on which volumes are placed
#[derive(Subcommand)]
pub enum Pool {
    /// List pools
    #[command(after_help = "Examples:
  holdfast pool ls
  holdfast --json pool ls | jq '.[].free'")]
    Ls,
    /// Show one pool
    #[command(after_help = "Examples:
  holdfast pool show default")]
    Show {
        /// Pool name
        #[arg(value_parser = value::object)]
        name: String,
    },
    /// Create a pool, to keep one kind of disks apart
    #[command(after_help = "Examples:
  holdfast pool create fast
  holdfast disk add /dev/nvme1n1 --pool fast
  holdfast volume create db --size 100G --pool fast

A volume with three copies needs a disk of its pool on three hosts.")]
    Create {
        /// Pool name
        #[arg(value_parser = value::name)]
        name: String,
    },
    /// Delete a pool that has no disks and no volumes
    #[command(after_help = "Examples:
  holdfast pool rm fast

Delete its volumes first, also from the bin. Then evacuate and remove its disks.")]
    Rm {
        /// Pool name
        #[arg(value_parser = value::object)]
        name: String,
    },
    /// Preview, pause or resume the automatic moves from fuller disks to emptier ones
    #[command(group = ArgGroup::new("action").required(true), after_help = "Examples:
  holdfast pool rebalance --dry-run
  holdfast --json pool rebalance --dry-run | jq '.moves[].volume'
  holdfast pool rebalance default --pause
  holdfast pool rebalance default --resume

Rebalancing is automatic and slow. Each copy is rebuilt on another disk before it is dropped, so no
volume has fewer copies meanwhile. Nothing moves while a host is down or copies are being rebuilt.")]
    Rebalance {
        /// Pool name
        #[arg(default_value = holdfast_api::defaults::DEFAULT_POOL)]
        pool: String,
        /// Show how full the disks are and which copies would move next, without changing anything
        #[arg(long, group = "action")]
        dry_run: bool,
        /// Start no further moves; rebuilds and evacuations continue
        #[arg(long, group = "action")]
        pause: bool,
        /// Let copies move again
        #[arg(long, group = "action")]
        resume: bool,
    },
    /// Allow or forbid deleting the bin and older scheduled snapshots when a disk is short of space
    #[command(group = ArgGroup::new("action").required(true), after_help = "Examples:
  holdfast pool set default --reclaim-after 10m
  holdfast pool set default --no-reclaim

This is off by default: the alarm space-reclaimable lists what could be deleted, and a full disk
refuses writes. When it is on, a guest that rewrites its whole disk, as ransomware does, can cause
the deletion of the snapshots that would undo it.")]
    Set {
        /// Pool name
        #[arg(value_parser = value::object)]
        pool: String,
        /// Delete when a disk has been short of space for this long, such as 10m
        #[arg(long, group = "action", value_name = "TIME", value_parser = seconds)]
        reclaim_after: Option<u32>,
        /// Delete nothing early
        #[arg(long, group = "action")]
        no_reclaim: bool,
    },
}

impl Pool {
    pub fn run(self, context: &Context) -> Result<(), Failure> {
        match self {
            Pool::Ls => {
                let pools = context.all_pages(&POOLS, ())?;
                if context.json() {
                    return output::json(&pools);
                }
                output::table(COLUMNS, rows(&pools), "No pools.")
            }

            Pool::Show { name } => {
                let pool = context.find(&POOLS, ObjectType::Pool, &name, |it| it.name.clone())?;
                output::record(context.json(), &pool, COLUMNS, row(&pool), &[])
            }

            Pool::Create { name } => {
                let said =
                    format!("Pool {name} is created. Add disks with `holdfast disk add PATH --pool {name}`.");
                let pool = context.send(&CREATE_POOL, (), &CreatePool { name })?;
                output::done(context.json(), &pool, &said)
            }

            Pool::Rm { name } => {
                let done = context.ask(&DELETE_POOL, &name)?;
                output::done(context.json(), &done, &format!("Pool {name} is deleted."))
            }

            Pool::Rebalance { pool, dry_run: true, .. } => {
                let plan = context.ask(&REBALANCING, &pool)?;
                output::done(context.json(), &plan, &plan_text(&plan, &context.host_names()?))
            }

            Pool::Rebalance { pool, pause, .. } => {
                let plan = context.send(&SET_REBALANCING, &pool, &SetRebalancing { paused: pause })?;
                output::done(context.json(), &plan, &state_text(&plan))
            }

            Pool::Set { pool, reclaim_after: after, .. } => {
                let pool = context.send(&SET_RECLAIM, &pool, &SetReclaim { after_seconds: after })?;
                let name = output::printable(&pool.name);
                let text = match pool.reclaim_after_seconds {
                    None => format!("Pool {name} deletes nothing early."),
                    Some(_) => format!(
                        "Pool {name} deletes the bin and older scheduled snapshots {} of shortage on a disk.",
                        reclaim_text(&pool)
                    ),
                };
                output::done(context.json(), &pool, &text)
            }
        }
    }
}

fn seconds(text: &str) -> Result<u32, String> {
    u32::try_from(value::duration(text)?.as_secs())
        .map_err(|_| "the time is too long; use --no-reclaim instead".into())
}

fn reclaim_text(pool: &pools::Pool) -> String {
    pool.reclaim_after_seconds
        .map_or("off".into(), |seconds| format!("after {}", value::duration_text(seconds.into())))
}

fn state_text(plan: &Rebalancing) -> String {
    output::printable(&format!(
        "Balance of pool {}: {} ({}).",
        plan.pool,
        output::api_name(&plan.state),
        plan.reason
    ))
}

/// Formats a rebalancing plan as a table of the pool's disks and a table of the next moves.
fn plan_text(plan: &Rebalancing, names: &HostNames) -> String {
    let short_id = |d: &DiskFill| d.id.chars().take(8).collect::<String>();
    let used = |d: &DiskFill| format!("{:.0}%", 100.0 * d.used as f64 / d.size.max(1) as f64);
    let disk_row = |d: &DiskFill| [short_id(d), names.of(d.host), show(d.size), used(d), d.path.clone()];
    let disks = plan.disks.iter().map(disk_row).collect();
    let disks = output::table_text(["DISK", "HOST", "SIZE", "USED", "PATH"], disks);

    let place = |d: &DiskFill| format!("{} on {}", short_id(d), names.of(d.host));
    let move_row = |copy_move: &CopyMove| {
        let state = if copy_move.running { "moving" } else { "planned" };
        let why = format!("{} used, target {}", used(&copy_move.from), used(&copy_move.to));
        let segment = copy_move.segment.to_string();
        [
            copy_move.volume.clone(),
            segment,
            place(&copy_move.from),
            place(&copy_move.to),
            show(copy_move.max_bytes),
            state.into(),
            why,
        ]
    };

    let moves = match plan.moves.is_empty() {
        // The plan does not list the moves to other failure domains before they start.
        true if matches!(plan.state, BalanceState::Rebalancing | BalanceState::Waiting) => {
            "No copy would move to an emptier disk.".to_owned()
        }
        true => "No copy would move.".to_owned(),
        false => {
            let head = ["VOLUME", "SEGMENT", "FROM", "TO", "AT MOST", "STATE", "WHY"];
            let table = output::table_text(head, plan.moves.iter().map(move_row).collect());
            format!(
                "{table}\n\nThese are the next moves. Up to about {} would move in all.",
                show(plan.excess)
            )
        }
    };

    format!("{}\n\n{disks}\n\n{moves} Nothing was changed.", state_text(plan))
}

pub const COLUMNS: [&str; 10] =
    ["POOL", "DISKS", "SIZE", "USED", "FREE", "PROVISIONED", "VOLUMES", "BALANCE", "RECLAIM", "FULL ON"];

pub fn rows(pools: &[pools::Pool]) -> Vec<[String; 10]> {
    pools.iter().map(row).collect()
}

fn row(p: &pools::Pool) -> [String; 10] {
    let [size, used, free, provisioned] = [p.size, p.used, p.free, p.provisioned].map(show);
    let disks = p.disks.to_string();
    let volumes = p.volumes.to_string();
    let balance = output::api_name(&p.balance);
    let full = output::or_dash(p.full_ms.map(|ms| format!("{:.10}", output::time(ms))));
    [p.name.clone(), disks, size, used, free, provisioned, volumes, balance, reclaim_text(p), full]
}
