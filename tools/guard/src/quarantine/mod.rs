//! Freezes a finding's processes and moves its files aside, in a way that can be taken back (docs/design/guard.md#repair-and-quarantine).
//!
//! Each step is written to the quarantine's record before it is taken. An undo looks at what is there, so it can
//! follow a crash at any point, also one of its own.

mod files;
mod freezer;
mod plan;

pub use freezer::holder_of;
pub use plan::Plan;

use crate::error::Error;
use crate::host::{Host, now};
use crate::path::HostPath;
use crate::state::{self, State};
use files::{FileStep, Progress};
use freezer::{Freezer, FrozenProcess, Thawed};
use holdfast_atomic::sync_dir;
use holdfast_types::UnixSeconds;
use serde::{Deserialize, Serialize};
use std::path::{Path, PathBuf};
use std::{fs, io};

const STORE: &str = "quarantine";
const RECORD: &str = "record.json";

/// The steps of one quarantine, and its evidence.
#[derive(Debug, Serialize, Deserialize)]
pub struct Record {
    pub id: String,
    pub at: UnixSeconds,
    /// The finding, in one line.
    pub finding: String,
    pub files: Vec<FileStep>,
    pub processes: Vec<FrozenProcess>,
}

/// A quarantine in the store. A finding that returns gets another one, with the next number.
pub struct Quarantine {
    number: u32,
    folder: PathBuf,
    record: Record,
}

/// The present state of a quarantine's steps.
#[derive(Default)]
pub struct Contents<'a> {
    pub files: Vec<&'a FileStep>,
    pub processes: Vec<&'a FrozenProcess>,
    /// A sentence for each step that was never taken, or whose result is gone.
    pub remarks: Vec<String>,
}

impl Quarantine {
    /// Returns the quarantines of a host, the oldest first.
    pub fn all(state: &State) -> io::Result<Vec<Quarantine>> {
        let mut all = Vec::new();
        for number in crate::proc::numbers_in(&state.folder().join(STORE)) {
            let folder = state.folder().join(STORE).join(number.to_string());
            all.extend(state::load(&folder.join(RECORD))?.map(|record| Quarantine {
                number,
                folder,
                record,
            }));
        }
        all.sort_by_key(|quarantine| quarantine.number);
        Ok(all)
    }

    pub fn record(&self) -> &Record {
        &self.record
    }

    pub fn folder(&self) -> &Path {
        &self.folder
    }

    /// Returns what the quarantine holds now. Examines the files and the processes, because the record has only the
    /// plan.
    pub fn contents(&self, host: &Host) -> Contents<'_> {
        let mut contents = Contents::default();
        for (at, step) in self.record.files.iter().enumerate() {
            let progress = step.progress(host.tree(), &self.kept(at));
            contents.files.extend(matches!(progress, Ok(Progress::Taken)).then_some(step));
            contents.remarks.extend(match progress {
                Ok(Progress::Taken) => None,
                Ok(Progress::AsBefore) => Some(format!("{} is not in quarantine", step.path)),
                Ok(Progress::Conflict) => {
                    Some(format!("{} has changed since, and the quarantine has its earlier state", step.path))
                }
                Err(error) => Some(error.to_string()),
            });
        }

        for process in &self.record.processes {
            match holder_of(process.id.pid).as_ref() == Some(&self.record.id) {
                true => contents.processes.push(process),
                false => {
                    contents.remarks.push(format!("process {} has ended, or is not frozen", process.id.pid))
                }
            }
        }

        contents
    }

    /// Carries out a plan. The caller holds the state's lock.
    pub fn begin(host: &Host, state: &State, plan: &Plan) -> io::Result<Quarantine> {
        let store = state.folder().join(STORE);
        let number = crate::proc::numbers_in(&store).max().unwrap_or(0) + 1;
        let files = plan.files().to_vec();
        let finding = plan.finding().summary();
        let record =
            Record { id: plan.finding().id().into(), at: now(), finding, files, processes: Vec::new() };
        let mut quarantine = Quarantine { number, folder: store.join(number.to_string()), record };
        fs::create_dir_all(&quarantine.folder)?;
        [&store, state.folder()].into_iter().try_for_each(sync_dir)?;
        quarantine.save()?;
        // Freeze the processes first, because a running program would put its files back.
        quarantine.freeze(host, plan)?;
        for (at, step) in quarantine.record.files.iter().enumerate() {
            step.take(host.tree(), &quarantine.kept(at))?;
        }
        Ok(quarantine)
    }

    fn save(&self) -> io::Result<()> {
        state::save(&self.folder.join(RECORD), &self.record)
    }

    fn kept(&self, step: usize) -> PathBuf {
        self.folder.join(format!("file-{}", step + 1))
    }

    fn freezer(&self) -> io::Result<Freezer> {
        Freezer::new(&self.record.id, self.number)
    }

    /// Freezes the plan's processes. Repeats until a search finds no further process, because they may fork meanwhile.
    fn freeze(&mut self, host: &Host, plan: &Plan) -> io::Result<()> {
        /// Maximum number of searches. A frozen process has no more children, so few are needed.
        const MAX_SEARCHES: usize = 100;
        for _ in 0..MAX_SEARCHES {
            let frozen = Vec::from_iter(self.record.processes.iter().map(|process| process.id));
            let found = plan.find_processes(host, &frozen)?;
            let new = Vec::from_iter(found.into_iter().map(FrozenProcess::describe));
            if new.is_empty() {
                return if frozen.is_empty() { Ok(()) } else { self.keep_programs(host) };
            }
            self.record.processes.extend(new);
            self.save()?;
            self.freezer()?.freeze(&self.record.processes[frozen.len()..])?;
        }
        Err(io::Error::other("something keeps starting new processes"))
    }

    fn keep_programs(&self, host: &Host) -> io::Result<()> {
        self.freezer()?.wait()?;
        let processes = self.record.processes.clone();
        let folder = self.folder.clone();
        host.tree().change(move |root| {
            processes
                .iter()
                .inspect(|_| root.step())
                .try_for_each(|it| it.keep_deleted_program(root, &folder))
        })
    }

    /// Puts the files back, and then lets the processes run. Returns the record with the files that were put back. The
    /// caller holds the state's lock.
    pub fn undo(self, host: &Host) -> Result<(Record, Thawed), Error> {
        let failed = |source| Error::Undo { source };
        let mut due = Vec::new();
        for (at, step) in self.record.files.iter().enumerate() {
            match step.progress(host.tree(), &self.kept(at)).map_err(failed)? {
                Progress::Taken => due.push((step, self.kept(at))),
                Progress::AsBefore => {}
                Progress::Conflict => {
                    return Err(Error::UndoConflict { path: HostPath::new(&step.path), kept: self.kept(at) });
                }
            }
        }
        due.iter().rev().try_for_each(|(step, kept)| step.undo(host.tree(), kept)).map_err(failed)?;
        let thawed = match &self.record.processes[..] {
            [] => Thawed::default(),
            frozen => self.freezer().and_then(|freezer| freezer.thaw(frozen)).map_err(failed)?,
        };
        // The quarantine's folder now holds only copies, so it can be deleted.
        fs::remove_dir_all(&self.folder).map_err(failed)?;
        let files = due.into_iter().map(|(step, _)| step.clone()).collect();
        Ok((Record { files, ..self.record }, thawed))
    }
}
