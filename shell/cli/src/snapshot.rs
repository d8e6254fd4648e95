//! The commands for snapshots, clones and rollbacks that `holdfast volume` and `holdfast vm` share.

mod nouns;

pub use nouns::{VmSchedule, VmSnapshot, VolumeSchedule, VolumeSnapshot};

use crate::failure::Failure;
use crate::global::Context;
use crate::schedule::{self, Rules};
use crate::{output, task, value};
use clap::Args;
use holdfast_api::bin::HELD_SPACE;
use holdfast_api::size::show;
use holdfast_api::snapshots::{
    self, CreateClone, CreateSnapshot, FLATTEN_VOLUME, Schedule, Snapshot, SnapshotQuery, SpaceUsage,
    SubjectType,
};
use holdfast_api::{ApiError, Client, ErrorKind};
use std::time::Duration;

/// Arguments of `snapshot create`.
#[derive(Args)]
pub struct Take {
    /// Name of the volume or virtual machine
    #[arg(value_parser = value::object)]
    name: String,
    /// Snapshot name; a title like "Before update" becomes before-update [default: the current time]
    snapshot: Option<String>,
    /// Text to show in the list of snapshots
    #[arg(long, value_name = "TEXT")]
    description: Option<String>,
}

impl Take {
    pub fn run(self, context: &Context, of: SubjectType) -> Result<(), Failure> {
        let name = &self.name;
        let noun = of.object_type();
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

/// Arguments of `snapshot ls`.
#[derive(Args)]
pub struct List {
    /// Name of the volume or virtual machine
    #[arg(value_parser = value::object)]
    name: String,
    /// Do not count the space of each snapshot, which takes a while for large volumes
    #[arg(long)]
    no_sizes: bool,
}

impl List {
    pub fn run(self, context: &Context, of: SubjectType) -> Result<(), Failure> {
        let list =
            context.query(&of.endpoints().list, &self.name, &SnapshotQuery { sizes: !self.no_sizes })?;
        let current = row("(current)", "-".into(), "-".into(), list.current, String::new());
        let mut text =
            output::table_text(COLUMNS, list.items.iter().map(snapshot_row).chain([current]).collect());
        text.extend(list.schedule.clone().map(|its| format!("\n\nSchedule: {}.", schedule::text(its))));
        output::done(context.json(), &list, &text)
    }
}

/// The arguments that select one snapshot.
#[derive(Args)]
pub struct One {
    /// Name of the volume or virtual machine
    #[arg(value_parser = value::object)]
    name: String,
    /// Snapshot name
    #[arg(value_parser = value::name)]
    snapshot: String,
}

impl One {
    fn show(self, context: &Context, of: SubjectType) -> Result<(), Failure> {
        let Self { name, snapshot } = self;
        let list = context.query(&of.endpoints().list, &name, &SnapshotQuery { sizes: true })?;
        let found = list.items.iter().find(|it| it.name == snapshot).ok_or_else(|| {
            ApiError::new(
                ErrorKind::NotFound,
                format!("{} {name} has no snapshot {snapshot}", of.object_type()),
            )
            .hint(format!("list them with `holdfast {} snapshot ls {name}`", of.command()))
        })?;
        let more = [("volumes", found.volumes.join(", ")), ("clones", found.clones.join(", "))];
        output::record(context.json(), found, COLUMNS, snapshot_row(found), &more)
    }

    fn remove(self, context: &Context, of: SubjectType) -> Result<(), Failure> {
        let Self { name, snapshot } = self;
        let noun = of.object_type();
        let listed = context.query(&of.endpoints().list, &name, &SnapshotQuery { sizes: false })?.items;
        if listed.iter().any(|it| it.name == snapshot && it.is_only_undo) {
            output::warnings(&["Only this snapshot can undo the unfinished rollback or restore.".into()])?;
        }

        let done = context.ask(&of.endpoints().delete, (name.clone(), snapshot.clone()))?;
        let held = crate::bin::deleted_text(&done);
        output::done(
            context.json(),
            &done,
            &format!("Snapshot {snapshot} of {noun} {name} is deleted.{held}"),
        )
    }
}

const COLUMNS: [&str; 7] = ["SNAPSHOT", "CREATED", "KIND", "TOTAL", "EXCLUSIVE", "SHARED", "NOTES"];

fn row(name: &str, created: String, kind: String, usage: Option<SpaceUsage>, notes: String) -> [String; 7] {
    let size = |part: fn(SpaceUsage) -> u64| output::or_dash(usage.map(part).map(show));
    [name.into(), created, kind, size(|u| u.total), size(|u| u.exclusive), size(|u| u.shared), notes]
}

fn snapshot_row(s: &Snapshot) -> [String; 7] {
    row(&s.name, output::time(s.created_ms), output::api_name(&s.kind), s.usage, notes(s))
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
    let detached = disks("includes detached", &snapshot.detached);
    let missing = disks("lacks", &snapshot.missing);
    let notes = [snapshot.description.clone(), frozen, clones, doubtful, detached, missing];
    notes.into_iter().flatten().collect::<Vec<String>>().join(", ")
}

/// Arguments of `rollback`.
#[derive(Args)]
pub struct Rollback {
    /// Name of the volume or virtual machine
    #[arg(value_parser = value::object)]
    name: String,
    /// The snapshot to return to
    #[arg(value_parser = value::name)]
    snapshot: String,
    /// Proceed even if initiators are connected or may be on a silent host; their caches are then wrong
    #[arg(long)]
    force: bool,
}

impl Rollback {
    /// Rolls a VM or a volume back to a snapshot, and waits for the task. `restart` allows stopping a running VM for it.
    /// `partial` allows leaving out disks that are detached or missing.
    pub fn run(
        self,
        context: &Context,
        subject_type: SubjectType,
        (restart, partial): (bool, bool),
    ) -> Result<(), Failure> {
        let Self { name, snapshot, force } = self;
        let client = context.client()?;
        context.block_on(async {
            let begun = client
                .send(
                    &subject_type.endpoints().rollback,
                    (String::from(&name), String::from(&snapshot)),
                    &snapshots::Rollback { restart, force, partial },
                )
                .await?;
            output::warnings(&begun.warnings)?;

            // The task outlives a lost connection.
            let next = format!(
                "if `holdfast task show {}` says that it failed, remove the cause and run the rollback again",
                begun.id
            );
            let done = task::follow(&client, begun.id, context.json())
                .await
                .map_err(|failure| failure.hint(&next))?;

            // The rollback has saved the previous state as the newest snapshot of the kind `Rollback`.
            let all = snapshots_after_task(&client, subject_type, &name).await?;
            let previous = all.iter().rfind(|snapshot| snapshot.kind == snapshots::SnapshotKind::Rollback);
            let kept = previous.map(|kept| format!(" Its previous state is snapshot {}.", kept.name));

            let wanted = all.iter().filter(|other| other.name == snapshot);
            let left_out: Vec<&str> =
                wanted.flat_map(|s| s.detached.iter().chain(&s.missing)).map(String::as_str).collect();
            let left_out =
                (!left_out.is_empty()).then(|| format!(" Disks left out: {}.", left_out.join(", ")));

            let text = format!(
                "The {} {name} is back at snapshot {snapshot}.{}{}",
                subject_type.object_type(),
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
    /// Number of copies; the origin's number is the default and the maximum
    #[arg(long, value_parser = clap::value_parser!(u8).range(1..=5))]
    copies: Option<u8>,
}

/// Parses NAME or NAME@SNAPSHOT.
pub fn origin(text: &str) -> Result<(String, Option<String>), String> {
    match text.split_once('@') {
        Some((name, snapshot)) => Ok((value::object(name)?, Some(value::name(snapshot)?))),
        None => Ok((value::object(text)?, None)),
    }
}

impl Clone {
    /// Returns the name of the original, and the request.
    pub fn into_request(self, partial: bool) -> (String, CreateClone) {
        (
            self.origin.0,
            CreateClone { name: self.name, snapshot: self.origin.1, partial, copies: self.copies },
        )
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

/// The argument that selects the owner of a schedule.
#[derive(Args)]
pub struct Owner {
    /// Name of the volume or virtual machine
    #[arg(value_parser = value::object)]
    name: String,
}

impl Owner {
    fn schedule(&self, context: &Context, of: SubjectType) -> Result<Option<Schedule>, Failure> {
        Ok(context.query(&of.endpoints().list, &self.name, &SnapshotQuery { sizes: false })?.schedule)
    }

    fn schedule_text(&self, of: SubjectType, schedule: Option<Schedule>) -> String {
        let state =
            schedule.map_or("not scheduled".into(), |its| format!("scheduled {}", schedule::text(its)));
        format!("Snapshots of {} {} are {state}.", of.object_type(), self.name)
    }

    fn show_schedule(self, context: &Context, of: SubjectType) -> Result<(), Failure> {
        let schedule = self.schedule(context, of)?;
        output::done(context.json(), &schedule, &self.schedule_text(of, schedule.clone()))
    }

    fn end_schedule(self, context: &Context, of: SubjectType) -> Result<(), Failure> {
        let done = context.ask(&of.endpoints().unschedule, &self.name)?;
        output::done(context.json(), &done, &(self.schedule_text(of, None) + " Existing ones stay."))
    }
}

/// Arguments of `snapshot-schedule set`.
#[derive(Args)]
pub struct SetSchedule {
    #[command(flatten)]
    owner: Owner,
    /// Interval, such as 4h; initially $interval, and the first run is at once
    #[arg(long, value_name = "TIME", value_parser = value::duration)]
    every: Option<Duration>,
    #[command(flatten)]
    rules: Rules,
}

impl SetSchedule {
    fn run(self, context: &Context, of: SubjectType) -> Result<(), Failure> {
        let old = self.owner.schedule(context, of)?;
        let base = old.clone().unwrap_or(Schedule {
            every_seconds: holdfast_api::defaults::schedule_seconds(),
            ..Schedule::default()
        });
        let every_seconds = self.every.map_or(base.every_seconds, |every| every.as_secs());
        let new = self.rules.applied_to(Schedule { every_seconds, ..base });
        let done = context.send(&of.endpoints().schedule, &self.owner.name, &new)?;
        let earlier = old
            .filter(|old| *old != new)
            .map(|old| format!(" Until now, they were taken {}.", schedule::text(old)));
        output::done(
            context.json(),
            &done,
            &(self.owner.schedule_text(of, Some(new)) + &earlier.unwrap_or_default()),
        )
    }
}
