//! The commands for snapshots, clones and rollbacks that `holdfast volume` and `holdfast vm` share.

use crate::failure::Failure;
use crate::global::Context;
use crate::schedule::{self, ScheduleOptions};
use crate::{output, task, value};
use clap::Args;
use holdfast_api::bin::HELD_SPACE;
use holdfast_api::size::show;
use holdfast_api::snapshots::{
    self, CreateClone, CreateSnapshot, FLATTEN_VOLUME, Snapshot, SnapshotQuery, SpaceUsage, SubjectType,
};
use holdfast_api::{ApiError, Client, ErrorKind};

/// Arguments of `snapshot`.
#[derive(Args)]
pub struct Take {
    /// Name of the volume or virtual machine
    #[arg(value_parser = value::name)]
    name: String,
    /// Snapshot name; a title like "Before update" becomes before-update [default: the current time]
    snapshot: Option<String>,
    /// Text to show in the list of snapshots
    #[arg(long, value_name = "TEXT", conflicts_with = "rm")]
    description: Option<String>,
    /// Delete the snapshot instead; its clones stay
    #[arg(long, requires = "snapshot")]
    rm: bool,
}

impl Take {
    pub fn run(self, context: &Context, of: SubjectType) -> Result<(), Failure> {
        let (name, noun) = (&self.name, of.object_type());
        if let Some(snapshot) = self.snapshot.as_ref().filter(|_| self.rm) {
            value::name(snapshot).map_err(|_| {
                ApiError::new(ErrorKind::Invalid, format!("{snapshot:?} is not a snapshot name"))
                    .hint(format!("list the names with `holdfast {} snapshots {name}`", of.command()))
            })?;
            let done = context.ask(&of.endpoints().delete, (String::from(name), String::from(snapshot)))?;
            return output::done(
                context.json(),
                &done,
                &format!(
                    "Snapshot {snapshot} of {noun} {name} is deleted.{}",
                    crate::bin::deleted_text(&done)
                ),
            );
        }
        let request = CreateSnapshot { name: self.snapshot, description: self.description };
        let taken = context.send(&of.endpoints().create, name, &request)?;
        let frozen = if taken.frozen { ", with its file systems frozen" } else { "" };
        output::done(
            context.json(),
            &taken,
            &format!("Snapshot {} of {noun} {name} is taken{frozen}.", taken.name),
        )
    }
}

/// Arguments of `snapshots`.
#[derive(Args)]
pub struct List {
    /// Name of the volume or virtual machine
    #[arg(value_parser = value::name)]
    name: String,
    /// Do not count the space of each snapshot, which takes a while for large volumes
    #[arg(long)]
    no_sizes: bool,
}

impl List {
    pub fn run(self, context: &Context, of: SubjectType) -> Result<(), Failure> {
        let list =
            context.query(&of.endpoints().list, &self.name, &SnapshotQuery { sizes: !self.no_sizes })?;
        let row = |name: &str, created: String, kind: String, usage: Option<SpaceUsage>, notes: String| {
            let size = |part: fn(SpaceUsage) -> u64| output::or_dash(usage.map(part).map(show));
            [name.into(), created, kind, size(|u| u.total), size(|u| u.exclusive), size(|u| u.shared), notes]
        };
        let of_snapshot = |s: &Snapshot| {
            row(&s.name, output::time(s.created_ms), output::api_name(&s.kind), s.usage, notes(s))
        };
        let current = row("(current)", "-".into(), "-".into(), list.current, String::new());
        let head = ["SNAPSHOT", "CREATED", "KIND", "TOTAL", "EXCLUSIVE", "SHARED", "NOTES"];
        let mut text =
            output::table_text(head, list.items.iter().map(of_snapshot).chain([current]).collect());
        text.extend(list.schedule.clone().map(|its| format!("\n\nSchedule: {}.", schedule::text(its))));
        output::done(context.json(), &list, &text)
    }
}

fn notes(snapshot: &Snapshot) -> String {
    let clones = match &snapshot.clones[..] {
        [] => None,
        [clone] => Some(format!("origin of {clone}")),
        clones => Some(format!("origin of {} clones", clones.len())),
    };
    let frozen = snapshot.frozen.then(|| "file systems frozen".into());
    let doubtful = snapshot.doubtful.then(|| "may be inconsistent after a salvage or recovery".into());
    let disks =
        |what: &str, names: &[String]| (!names.is_empty()).then(|| format!("{what} {}", names.join(" and ")));
    let (detached, missing) =
        (disks("includes detached", &snapshot.detached), disks("lacks", &snapshot.missing));
    let notes = [snapshot.description.clone(), frozen, clones, doubtful, detached, missing];
    notes.into_iter().flatten().collect::<Vec<String>>().join(", ")
}

/// Arguments of `rollback`.
#[derive(Args)]
pub struct Rollback {
    /// Name of the volume or virtual machine
    #[arg(value_parser = value::name)]
    name: String,
    /// The snapshot to return to
    #[arg(value_parser = value::name)]
    snapshot: String,
    /// Proceed even if initiators are connected or a host does not answer; their caches are then wrong
    #[arg(long)]
    force: bool,
}

impl Rollback {
    pub fn run(
        self,
        context: &Context,
        of: SubjectType,
        (restart, partial): (bool, bool),
    ) -> Result<(), Failure> {
        let (Self { name, snapshot, force }, client) = (self, context.client()?);
        context.block_on(async {
            let begun = client
                .send(
                    &of.endpoints().rollback,
                    (String::from(&name), String::from(&snapshot)),
                    &snapshots::Rollback { restart, force, partial },
                )
                .await?;
            let done = task::follow(&client, begun.id, context.json())
                .await
                .map_err(|failure| failure.hint("remove the cause, then run the rollback again"))?;
            let all = snapshots_after_task(&client, of, &name).await?;
            let previous = all.iter().rfind(|snapshot| snapshot.kind == snapshots::SnapshotKind::Rollback);
            let kept = previous.map(|kept| format!(" Its previous state is snapshot {}.", kept.name));
            let wanted = all.iter().filter(|other| other.name == snapshot);
            let left_out: Vec<&str> =
                wanted.flat_map(|s| s.detached.iter().chain(&s.missing)).map(String::as_str).collect();
            let left_out =
                (!left_out.is_empty()).then(|| format!(" Disks left out: {}.", left_out.join(", ")));
            let text = format!(
                "The {} {name} is back at snapshot {snapshot}.{}{}",
                of.object_type(),
                kept.unwrap_or_default(),
                left_out.unwrap_or_default()
            );
            output::done(context.json(), &done, &text)
        })
    }
}

/// Returns the snapshots for the report of a task. The task has succeeded even if its subject was deleted since.
async fn snapshots_after_task(
    client: &Client,
    of: SubjectType,
    name: &str,
) -> Result<Vec<Snapshot>, ApiError> {
    match client.query(&of.endpoints().list, name, &SnapshotQuery { sizes: false }).await {
        Err(error) if error.kind == ErrorKind::NotFound => Ok(Vec::new()),
        list => Ok(list?.items),
    }
}

/// Arguments of `clone`.
#[derive(Args)]
pub struct Clone {
    /// NAME for the current state, or NAME@SNAPSHOT
    #[arg(value_parser = origin)]
    origin: (String, Option<String>),
    /// Name of the clone
    #[arg(value_parser = value::name)]
    name: String,
}

fn origin(text: &str) -> Result<(String, Option<String>), String> {
    match text.split_once('@') {
        Some((name, snapshot)) => Ok((value::name(name)?, Some(value::name(snapshot)?))),
        None => Ok((value::name(text)?, None)),
    }
}

impl Clone {
    /// Returns the name of the original, and the request.
    pub fn into_request(self, partial: bool) -> (String, CreateClone) {
        (self.origin.0, CreateClone { name: self.name, snapshot: self.origin.1, partial })
    }
}

/// Runs `volume flatten`.
pub fn flatten(context: &Context, name: &str) -> Result<(), Failure> {
    let client = context.client()?;
    context.block_on(async {
        let begun = client.ask(&FLATTEN_VOLUME, name).await?;
        let done = task::follow(&client, begun.id, context.json()).await.map_err(|failure| {
            failure.hint("flattening changes no content; remove the cause, then run the command again")
        })?;
        let older = snapshots_after_task(&client, SubjectType::Volume, name).await?;
        let older: Vec<&str> = older.iter().filter(|s| s.reads_origin).map(|s| s.name.as_str()).collect();
        let mut text = format!("Volume {name} no longer needs its origin.");
        if !older.is_empty() {
            text += &format!(
                " These of its snapshots keep the origin until you delete them: {}.",
                older.join(", ")
            );
        }
        if !client.query(&HELD_SPACE, (), &SnapshotQuery { sizes: false }).await?.items.is_empty() {
            text += " `holdfast bin held` lists the space that clones still hold.";
        }
        output::done(context.json(), &done, &text)
    })
}

/// Arguments of `schedule`.
#[derive(Args)]
pub struct Schedule {
    /// Name of the volume or virtual machine
    #[arg(value_parser = value::name)]
    name: String,
    #[command(flatten)]
    options: ScheduleOptions,
}

impl Schedule {
    pub fn run(self, context: &Context, of: SubjectType) -> Result<(), Failure> {
        let (name, schedule) = (&self.name, self.options.schedule());
        let done = match &schedule {
            Some(schedule) => context.send(&of.endpoints().schedule, name, schedule),
            None => context.ask(&of.endpoints().unschedule, name),
        }?;
        output::done(
            context.json(),
            &done,
            &schedule::outcome(&format!("Snapshots of {} {name}", of.object_type()), schedule),
        )
    }
}
