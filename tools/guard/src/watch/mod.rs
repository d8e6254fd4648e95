//! `holdfast guard watch`: records every change with its author, and publishes the findings.
//!
//! The guard goes on without any sensor that the kernel refuses, and if its history stops taking writes. It says so
//! in its log and under "not checked". Findings are published before they are stored, so no alarm waits for a disk.

mod approvals;
mod canary;
mod installers;
mod journal;
mod references;
mod surveys;
#[cfg(test)]
mod tests;

use crate::error::Error;
use crate::facts::shell::LOCAL_FOLDERS;
use crate::host::{self, Host};
use crate::logins::Logins;
use crate::output;
use crate::packages;
use crate::path::HostPath;
use crate::places::is_required;
use crate::sensors::clock;
use crate::sensors::files::{FileEvent, FileSensor, Role};
use crate::sensors::links::{LinkEvent, LinkSensor};
use crate::sensors::processes::{PerfRecord, ProcessSensor};
use crate::sensors::writers::WriterSensor;
use crate::socket::Published;
use crate::state::{State, Watching};
use crate::tree::HostFile;
use approvals::Approvals;
use canary::Canary;
use holdfast_guard_core::{
    Author, Fingerprint, Level, LinkAuthors, Losses, PendingWrites, ProcessEvent, ProcessTable, Record,
    Source, Write, Writers, summarise,
};
use holdfast_types::{Duration, Time};
use installers::Installers;
use journal::JournalWriter;
use nix::sys::signal::{SigSet, Signal};
use nix::sys::signalfd::SignalFd;
use rustix::event::{PollFd, PollFlags, Timespec, poll};
use std::collections::{BTreeMap, BTreeSet};
use std::fs::File;
use std::io;
use std::os::fd::AsFd;
use std::os::linux::net::SocketAddrExt;
use std::os::unix::ffi::OsStrExt;
use std::os::unix::net::{SocketAddr, UnixDatagram};
use std::path::Path;
use surveys::Surveys;

/// Interval between looks at the package database and the acceptances.
const TICK_INTERVAL: Duration = Duration::from_secs(1);
/// Interval between scans of all places, which find what no event has reported.
const SCAN_INTERVAL: Duration = Duration::from_secs(3600);
/// Interval between scans for the changes that events do not cover, and between attempts to write a failed history.
const SHORT_SCAN_INTERVAL: Duration = Duration::from_secs(3);
/// Time that a scan may take for each file. A host with many files is scanned less often.
const SCAN_TIME_PER_FILE: Duration = Duration::from_millis(40);
/// Time that polling may take for each symbolic link. Checking a link costs about a millisecond.
const POLL_TIME_PER_LINK: Duration = Duration::from_millis(250);
/// Time for which the guard reads or stores files before it publishes, and looks for new work.
const STEP_TIME: Duration = Duration::from_millis(300);
/// Maximum number of times that a search is repeated while it finds new folders.
const MAX_SEARCHES: usize = 4;
/// Maximum number of new folders that are searched in one tick. A later scan finds the rest, so a user who creates many
/// folders cannot stall the guard.
const SEARCHES_PER_TICK: u32 = 50;
const JOURNAL_LIMIT: &str = "new entries of the journal";
const LOGINS_LIMIT: &str = "the logins of some authors";
const HISTORY_LIMIT: &str = "new versions and their authors";

pub fn boot_id() -> String {
    std::fs::read_to_string("/proc/sys/kernel/random/boot_id").unwrap_or_default().trim().to_owned()
}

struct Watch {
    host: Host,
    state: State,
    files: Option<FileSensor>,
    processes: Option<ProcessSensor>,
    links: Option<LinkSensor>,
    writers: Option<WriterSensor>,
    table: ProcessTable,
    logins: Logins,
    approvals: Approvals,
    pending: PendingWrites,
    link_authors: LinkAuthors,
    published: Published,
    /// The findings that the log has reported as open.
    logged: BTreeSet<(Fingerprint, Level)>,
    /// The things that the guard cannot observe, by name, each with the reason.
    limits: BTreeMap<&'static str, String>,
    losses: Losses,
    canary: Canary,
    journal: JournalWriter,
    next_flush: Time,
    /// The watched paths that are symbolic links. Any folder on the way may change their targets, so they are polled.
    symbolic_links: BTreeSet<HostPath>,
    /// The real path of each watched link, and of each file that a job runs.
    references: BTreeMap<HostPath, HostPath>,
    installers: Installers,
    surveys: Surveys,
    searches_left: u32,
    next_poll: Time,
    earliest_scan: Time,
    next_scan: Time,
    next_save: Time,
    /// The mark of this watching guard, until the state folder has stored it.
    unsaved_mark: Option<Watching>,
    /// True if something has changed since the findings were published.
    is_stale: bool,
    /// The things that the host could not check when the findings were last published.
    not_checked: Vec<String>,
}

/// Watches the host that `open` returns, until SIGTERM or SIGINT arrives.
pub fn run(open: impl FnOnce() -> Result<(Host, State), Error>, socket: &Path) -> Result<(), Error> {
    // Block the signals before any thread starts. A thread would otherwise take the signal and end the process.
    let stop = SigSet::from_iter([Signal::SIGTERM, Signal::SIGINT]);
    let stop =
        stop.thread_block().and_then(|()| SignalFd::new(&stop)).map_err(|errno| Error::Wait(errno.into()))?;

    let (host, state) = open()?;
    let _only_guard = state.lock_for_watching()?;
    let mounts = File::open("/proc/self/mountinfo").map_err(Error::Wait)?;
    let mut watch = Watch::start(host, state, socket);

    let mut next_tick = Time(0);
    loop {
        watch.read_events();
        let now = clock();
        if now >= next_tick {
            next_tick = now + TICK_INTERVAL;
            watch.tick(now);
        }
        watch.record(now, STEP_TIME);

        let next_save = (!watch.is_saved()).then_some(watch.next_save);
        let until = watch.pending.next_due().into_iter().chain(next_save).fold(next_tick, Time::min);
        if watch.wait(until, &stop, &mounts).map_err(Error::Wait)? {
            return watch.stop(stop.read_signal().ok().flatten().map(|signal| signal.ssi_pid));
        }
    }
}

/// Tells systemd that the sensors work, so that cron may start (sd_notify(3)).
fn notify_ready() -> io::Result<()> {
    let Some(name) = std::env::var_os("NOTIFY_SOCKET") else { return Ok(()) };
    let address = match name.as_bytes().strip_prefix(b"@") {
        Some(name) => SocketAddr::from_abstract_name(name),
        None => SocketAddr::from_pathname(&name),
    };
    UnixDatagram::unbound()?.send_to_addr(b"READY=1", &address?).map(drop)
}

impl Watch {
    /// Starts the guard: opens the sensors, records every watched file, serves the findings on `socket`, and tells systemd
    /// that it is ready.
    fn start(host: Host, state: State, socket: &Path) -> Watch {
        let mut watch = Watch::new(host, state, socket);

        let was_interrupted = watch.state.watching().is_ok_and(|mark| mark.is_some());
        let start = match (watch.state.has_baseline(), was_interrupted) {
            (Ok(false), _) => "the guard started without a history",
            (_, true) => "the guard started; the last one was killed, or the host has crashed",
            (_, false) => "the guard started",
        };
        watch.journal.add_acceptances(watch.host.judge().accepted);
        watch.refresh_approvals();

        watch.open_sensors();
        watch.inherit_installers(clock());

        let files = watch.search(&HostPath::new("/"));
        // Every verdict needs the database, which can take a minute. The sensors collect the authors meanwhile.
        output::log("reading the package database");
        watch.host.poll_packages();
        while !watch.host.advance_packages() {
            watch.read_events();
        }

        // First record the files that have changed meanwhile, with their authors. Looking one tick ahead makes them due.
        let lock = watch.state.lock();
        watch.read_events();
        let next_tick = clock() + TICK_INTERVAL;
        for path in watch.pending.due(next_tick) {
            watch.record_file(next_tick, &HostPath::new(path));
        }
        watch.host.record_all(files);

        // The first look has shown which files exist, and which of them the jobs run.
        for path in watch.search(&HostPath::new("/")) {
            watch.mark(&path, Role::File);
            watch.pending.touch(clock(), path.as_str());
        }

        watch.publish();
        let served = watch
            .published
            .serve(socket)
            .map_err(|error| io::Error::other(format!("{}: {error}", socket.display())));
        watch.available("alarms in the cluster", served);
        watch.save(lock, Time::NEVER);
        watch.journal.note_start(watch.state.identity(), start);
        watch.flush_journal(clock());

        if let Err(error) = notify_ready() {
            output::log(format!("cannot notify systemd: {error}"));
        }
        let root = watch.host.root().display();
        let folder = watch.state.folder().display();
        output::log(format!("watching {root} with the history in {folder}"));
        watch
    }

    /// Creates a guard that has no sensors yet.
    fn new(host: Host, state: State, socket: &Path) -> Watch {
        let surveys = Surveys::new(clock(), &host);
        let canary = Canary::new(clock(), state.folder());
        let journal = JournalWriter::open(state.folder());

        Watch {
            host,
            state,
            files: None,
            processes: None,
            links: None,
            writers: None,
            logins: Logins::default(),
            approvals: Approvals::new(),
            table: ProcessTable::default(),
            pending: PendingWrites::default(),
            link_authors: LinkAuthors::default(),
            published: Published::default(),
            logged: BTreeSet::new(),
            limits: BTreeMap::new(),
            losses: Losses::default(),
            canary,
            journal,
            next_flush: Time(0),
            next_scan: clock() + SCAN_INTERVAL,
            symbolic_links: BTreeSet::new(),
            references: BTreeMap::new(),
            installers: Installers::default(),
            surveys,
            searches_left: SEARCHES_PER_TICK,
            next_poll: Time(0),
            earliest_scan: Time(0),
            next_save: Time(0),
            unsaved_mark: Some(Watching {
                boot_id: boot_id(),
                socket: std::path::absolute(socket).unwrap_or_default(),
            }),
            is_stale: true,
            not_checked: Vec::new(),
        }
    }

    /// Opens the sensors for processes, files and interfaces, as far as the kernel allows them.
    fn open_sensors(&mut self) {
        self.processes = self.available("the parents of authors (perf events)", ProcessSensor::open());
        if let Some(sensor) = &mut self.processes {
            let sampling = sensor.sample_links();
            self.table.align(clock(), sensor.running());
            self.available("the authors of interface changes (kprobe or tracepoint)", sampling);
        }

        self.files = self.available("the authors of file changes (fanotify)", FileSensor::open());
        self.links = self.available("interfaces (rtnetlink)", LinkSensor::open());
    }

    /// Returns the value, or notes why the guard lacks `name`.
    fn available<T>(&mut self, name: &'static str, result: io::Result<T>) -> Option<T> {
        self.is_stale |= result.is_ok() && self.limits.remove(name).is_some();
        result.map_err(|error| self.limit(name, error.to_string())).ok()
    }

    fn limit(&mut self, name: &'static str, why: String) {
        let before = self.limits.insert(name, why.clone());
        self.is_stale |= before.as_ref() != Some(&why);
        if before.is_none() {
            output::log(format!("not checked: {name}: {why}"));
        }
    }

    fn scan_soon(&mut self) {
        self.next_scan = self.next_scan.min(self.earliest_scan.max(clock() + SHORT_SCAN_INTERVAL));
    }

    /// Waits for an event or until a time. Returns true if the guard must stop.
    fn wait(&mut self, until: Time, stop: &SignalFd, mounts: &File) -> io::Result<bool> {
        let mut sources = vec![PollFd::new(stop, PollFlags::IN), PollFd::new(mounts, PollFlags::PRI)];
        let sensors = [
            self.files.as_ref().map(AsFd::as_fd),
            self.processes.as_ref().map(AsFd::as_fd),
            self.links.as_ref().map(AsFd::as_fd),
        ];
        sources.extend(
            sensors.into_iter().flatten().map(|sensor| PollFd::from_borrowed_fd(sensor, PollFlags::IN)),
        );
        let timeout = Timespec::try_from(std::time::Duration::from_nanos(until.since(clock()).0)).ok();
        rustix::io::retry_on_intr(|| poll(&mut sources, timeout.as_ref()))?;
        let [must_stop, has_new_mounts] = [0, 1].map(|source| !sources[source].revents().is_empty());
        if has_new_mounts {
            // A mount over a file or folder causes no event.
            self.scan_soon();
        }
        Ok(must_stop)
    }

    /// Reads all sensors. The processes come last, so that they cover every change that was read.
    fn read_events(&mut self) {
        let began = clock();
        let file_events = self.files.as_ref().map(FileSensor::read).unwrap_or_default();
        let link_events = self.links.as_ref().map(LinkSensor::read).unwrap_or_default();
        let writer_events = self.writers.as_ref().map(WriterSensor::read).unwrap_or_default();
        let now = clock();

        self.read_processes(now);
        if let Some(sensor) = &mut self.writers {
            for event in writer_events {
                sensor.note(self.table.author(event.pid), event);
            }
        }

        // Handle the file events. The canary is the guard's own test of its sensors, so its events are no changes.
        for event in file_events {
            match event {
                FileEvent::Touched { path, .. } if self.canary.takes_event(&path) => {}
                FileEvent::Touched { path, write, pid } => {
                    self.touched(now, &self.host.canonical(path), write, pid)
                }
                FileEvent::Lost => {
                    self.lost("the authors of some file changes");
                    self.next_scan = now;
                }
            }
        }

        let author = if link_events.is_empty() { Author::UNKNOWN } else { self.link_authors.credit(now) };
        for event in link_events {
            match event {
                LinkEvent::Switched { link, is_up } => {
                    let author = self.logins.identify(&self.host, author.clone());
                    self.host.record_link(link, is_up, author);
                    self.is_stale = true;
                }
                LinkEvent::Lost => self.lost("some interface changes"),
                LinkEvent::Other => {}
            }
        }

        // Every change before this call now has its author.
        self.link_authors.settle(began);
        self.table.settle(began);
    }

    fn read_processes(&mut self, now: Time) {
        let Some(sensor) = &mut self.processes else { return };
        let mut has_gap = false;
        for (at, record) in sensor.read(now) {
            self.canary.note_process_record();
            match record {
                PerfRecord::Process(event) => {
                    has_gap |= event == ProcessEvent::Lost;
                    if matches!(&event, ProcessEvent::Executed { name, .. } if name.starts_with("sshd")) {
                        self.surveys.note_connection(now);
                    }
                    self.table.apply(at, event);
                }
                PerfRecord::LinkSample { pid, tid } if self.table.is_local(tid) => {
                    self.link_authors.sampled(at, pid, self.table.author(pid));
                }
                PerfRecord::LinkSample { .. } => {}
            }
        }

        if has_gap {
            self.table.align(now, sensor.running());
            self.lost("the parents of some authors");
        }
    }

    fn lost(&mut self, name: &'static str) {
        self.losses.note(clock(), name);
        self.limit(name, format!("the kernel dropped events, last at {}", output::time(host::now())));
    }

    fn touched(&mut self, now: Time, path: &HostPath, write: Write, pid: u32) {
        if path.is_within_any(&[packages::FOLDER]) && write != Write::Closed {
            self.note_installer(now, path, write, pid);
            self.host.distrust_packages();
        }
        if self.host.is_watched(path) {
            self.pending.note(now, path.as_str(), write, pid, &self.table.author(pid));
        }
        if write == Write::Replaced {
            self.note_way(now, path, pid);
        }
        if write == Write::Replaced
            && self.host.homes().leads_to_place(path)
            && self.host.is_or_was_folder(path)
        {
            // A folder has come or gone, and with it files that had no mark.
            let Some(left) = self.searches_left.checked_sub(1) else { return self.scan_soon() };
            self.searches_left = left;
            let author = self.table.author(pid).inferred();
            for below in self.search(path).iter().filter(|below| *below != path) {
                self.pending.note(now, below.as_str(), Write::Attributes, pid, &author);
            }
        }
    }

    fn mark(&mut self, path: &HostPath, role: Role) {
        let Some(sensor) = &mut self.files else { return self.scan_soon() };
        // `Host::read` reports a path that cannot be reached.
        let located = self.host.tree().locate(path).ok().flatten();
        if let Err(error) = sensor.mark(path, located.as_ref(), role) {
            self.limit("the authors of changes in some places (fanotify)", format!("{path}: {error}"));
            self.scan_soon();
        }
    }

    /// Marks the folders at and below `start`, and returns the watched files there.
    fn search(&mut self, start: &HostPath) -> BTreeSet<HostPath> {
        let mut marked = BTreeSet::new();
        let mut files = BTreeSet::new();
        // A file may appear between the listing of a folder and its mark, so new folders are listed again.
        for _ in 0..MAX_SEARCHES {
            let mut found = self.host.search(start);

            // Also mark dpkg's folders, and the folders of the watched files that belong to no place.
            let of_dpkg =
                ["", "/info", "/updates"].map(|name| HostPath::new(format!("{}{name}", packages::FOLDER)));
            let of_files = found
                .files
                .iter()
                .filter(|file| self.host.homes().place(file).is_none())
                .map(|file| file.split().0);
            found.folders.extend(
                of_files.chain(of_dpkg).filter(|folder| folder.is_within(start)).map(|folder| (folder, true)),
            );

            found.folders.retain(|folder, _| marked.insert(folder.clone()));
            files = found.files;
            if found.folders.is_empty() {
                break;
            }
            for (folder, holds_files) in found.folders {
                self.mark(&folder, if holds_files { Role::Folder } else { Role::Ancestor });
            }
        }
        files
    }

    fn refresh_accepted(&mut self) {
        if self.host.refresh_accepted() {
            self.journal.add_acceptances(self.host.judge().accepted);
            self.is_stale = true;
        }
    }

    /// Does the periodic work: reloads the operators' decisions, tests the sensors with the canary, forgets exited
    /// processes, and runs the scans and surveys that are due. Touching a path queues it to be read again.
    fn tick(&mut self, now: Time) {
        self.searches_left = SEARCHES_PER_TICK;
        self.refresh_accepted();
        self.refresh_approvals();
        self.published.clone().answer_authors(|pid| {
            // The command that asks may have started after the events were last read.
            self.read_events();
            self.logins.identify(&self.host, self.table.author(pid))
        });
        self.available(LOGINS_LIMIT, self.logins.failure().map_or(Ok(()), |why| Err(io::Error::other(why))));

        for name in self.canary.advance(now, self.files.as_mut(), self.processes.is_some()) {
            self.lost(name);
            // The scan renews the marks.
            self.next_scan = now;
        }

        self.refresh_packages();
        self.pending.forget_exited(now, |pid| self.table.is_running(pid));
        self.installers.forget_exited(now, &self.table);

        // The full scan finds the changes that the sensors have missed.
        if now >= self.next_scan {
            self.host.refresh_accounts();
            let files = self.search(&HostPath::new("/"));
            files.iter().for_each(|path| self.pending.touch(now, path.as_str()));
            self.next_scan = now + SCAN_INTERVAL;
            self.earliest_scan = now + Duration(SCAN_TIME_PER_FILE.0 * self.host.files().count() as u64);
            if self.files.is_none() {
                self.scan_soon();
            }
            if let Err(error) = self.host.forget_removed() {
                output::log(format!("cannot delete the history of a removed file: {error}"));
            }
            for name in self.losses.forget_old(now) {
                self.limits.remove(name);
            }
            // Some findings end with time.
            self.is_stale = true;
        }

        // Poll the symbolic links, whose targets may change without an event.
        if now >= self.next_poll {
            self.next_poll =
                now + SHORT_SCAN_INTERVAL + Duration(POLL_TIME_PER_LINK.0 * self.symbolic_links.len() as u64);
            self.symbolic_links.iter().for_each(|path| self.pending.touch(now, path.as_str()));
        }

        self.is_stale |= self.surveys.advance_activity(now, &mut self.host, |host, pid, since| {
            self.approvals.classify(since, self.logins.identify(host, self.table.author(pid)))
        });
        if self.host.lacks_activity() {
            self.losses.note(now, "processes and listeners");
        }
        self.is_stale |= self.host.set_losses(self.losses.condition(now));

        if let Some(suspects) = self.surveys.advance(now, &mut self.host, self.processes.is_some()) {
            suspects.iter().for_each(|path| self.pending.touch(now, path.as_str()));
            self.is_stale = true;
        }
    }

    fn refresh_packages(&mut self) {
        let was_installing = self.host.is_installing();
        if self.host.poll_packages() || was_installing && !self.host.is_installing() {
            // The scan judges all files by the new checksums, including the files that had to wait for dpkg.
            self.scan_soon();
            self.surveys.inventory_soon(clock());
            self.is_stale = true;
        }
    }

    /// Adds the logins to the writers of a file, and those writers that only the [`WriterSensor`] has seen.
    fn complete(&mut self, path: &HostPath, file: Option<&HostFile>, mut writers: Writers) -> Writers {
        let known = self.host.examined(path).and_then(|known| known.file.as_ref());
        // Look up the writers only for new content, and not for a link, whose creator has not written the target.
        let is_new = file.is_some_and(|it| {
            it.target.is_none() && known.is_none_or(|known| known.sha256 != it.state.sha256)
        });
        if let Some(sensor) = self.writers.as_ref().filter(|_| writers.is_indirect && is_new)
            && let Some(seen) = sensor.writers(self.host.tree(), path)
        {
            writers.authors = seen;
            writers.is_indirect = false;
        }
        let authors = writers.authors.into_iter().map(|author| self.logins.identify(&self.host, author));
        // Without the sensor for processes, no author is known, and so none can count as a stranger.
        let authors = match self.processes {
            Some(_) => authors.map(|author| self.approvals.classify(host::now(), author)).collect(),
            None => authors.collect(),
        };
        Writers { authors, ..writers }
    }

    /// Reads a file that is due, and records it with its writers.
    fn record_file(&mut self, now: Time, path: &HostPath) {
        self.mark_way_to(path);
        self.mark(path, Role::File);
        let read_at = clock().max(now);
        let file = self.host.read(path);

        // Read the events after the file, so that they include every writer of this content.
        self.read_events();
        let (Some(writers), Some(file)) = (self.pending.take(read_at, path.as_str()), file) else { return };
        let writers = self.complete(path, file.as_ref(), writers);

        // A link that only enables its target has no content, and the target has a mark of its own.
        let is_polled = match &file {
            Some(file) => file.target.is_some() && file.content.is_some(),
            None => self.host.tree().target(path).is_some_and(|target| target.as_str() != "/dev/null"),
        };
        let has_reader = self.host.run_by(path).is_some()
            || self.host.homes().place(path).is_some_and(|place| place.is_configuration());
        if !is_polled || !has_reader {
            self.symbolic_links.remove(path);
            if self.host.run_by(path).is_none() {
                self.references.remove(path);
            }
        } else if self.symbolic_links.insert(path.clone()) && !self.references.contains_key(path) {
            self.mark_way_to(path);
        }

        // The change counts as an installation only if all its authors are part of one.
        let is_seen = writers.authors.iter().any(|author| !author.processes.is_empty());
        let source = if is_seen && writers.authors.iter().all(|author| self.installers.explain(author)) {
            Source::Installed
        } else {
            Source::Changed
        };

        // Skip a new content without a known author if a running installation may explain it.
        let is_known = self
            .host
            .examined(path)
            .is_some_and(|known| known.file.as_ref() == file.as_ref().map(|file| &file.state));
        if source == Source::Changed && !is_known {
            // The database is read after the file, so it is either complete or known to be behind.
            self.refresh_packages();
            let is_in_home = self
                .host
                .homes()
                .of(path)
                .is_some_and(|home| !home.is_within_any(&["/etc", "/usr"]) && home.as_str() != "/");
            let may_be_packaged = !is_in_home && file.as_ref().is_none_or(|file| file.state.uid == 0);
            if !is_seen && may_be_packaged && self.host.is_installing() {
                return;
            }
        }

        // A new account brings a home folder with further files to watch.
        let has_new_homes = path.as_str() == "/etc/passwd" && self.host.refresh_accounts();
        let is_new_command = file.is_some()
            && LOCAL_FOLDERS.contains(&path.split().0.as_str())
            && self.host.run_by(path).is_none();
        let has_changed = self.host.record(path, file.as_ref(), source, writers);
        self.is_stale |= has_changed;
        if is_new_command && has_changed {
            // A job may have named this program before it existed.
            let with_effects = self.host.files().filter(|(_, file)| !file.facts.is_empty());
            with_effects.for_each(|(path, _)| self.pending.touch(now, path.as_str()));
        }
        if has_new_homes {
            let files = self.search(&HostPath::new("/"));
            let in_homes = files
                .iter()
                .filter(|path| self.host.homes().of(path).is_some_and(|home| home.as_str() != "/"));
            in_homes.for_each(|path| self.pending.touch(now, path.as_str()));
        }
    }

    /// Records the files that are due at `now`, publishes the findings, and stores versions. Each step ends after
    /// `limit`, and the next call goes on.
    fn record(&mut self, now: Time, limit: Duration) {
        let mut due = Vec::from_iter(self.pending.due(now).iter().map(HostPath::new));
        // Record the files with a known writer and the required files first. Neither a scan nor a flooded folder must
        // delay them.
        due.sort_by_cached_key(|path| (!self.pending.has_writer(path.as_str()), !is_required(path)));

        // Under the lock, no restore can come between reading a file and storing it.
        let is_approving = !self.approvals.windows().is_empty();
        let is_save_due = !self.is_saved() && now >= self.next_save;
        let may_accept = is_approving && self.is_stale;
        let may_write = !due.is_empty() || is_save_due || may_accept;
        let lock = may_write.then(|| self.state.lock());

        let until = clock() + limit;
        for path in due.into_iter().take_while(|_| clock() < until) {
            self.record_file(now, &path);
        }

        // Watch the files that the recorded files run or read.
        for path in if self.is_stale { self.host.follow() } else { Vec::new() } {
            self.mark(&path.split().0, Role::Folder);
            self.pending.touch(now, path.as_str());
        }

        if is_approving && self.is_stale && matches!(lock, Some(Ok(_))) {
            self.accept_approved();
        }
        self.publish();

        if let Some(lock) = lock.filter(|_| !self.is_saved() && now >= self.next_save) {
            self.save(lock, clock() + limit);
        }

        self.published.set_idle(self.pending.next_due().is_none() && self.is_saved());
        if now >= self.next_flush {
            self.flush_journal(clock());
        }
    }

    /// Stores the waiting records. Runs even if none waits, to notice when another program has changed the journal.
    fn flush_journal(&mut self, now: Time) {
        self.next_flush = now + TICK_INTERVAL;
        let flushed = self.journal.flush(&self.published);
        if self.available(JOURNAL_LIMIT, flushed).is_none() {
            self.losses.note(now, JOURNAL_LIMIT);
        }
    }

    fn is_saved(&self) -> bool {
        self.host.is_saved() && self.unsaved_mark.is_none()
    }

    fn save(&mut self, lock: io::Result<File>, until: Time) {
        let saved = lock.and_then(|_lock| {
            self.unsaved_mark.iter().try_for_each(|mark| self.state.set_watching(Some(mark)))?;
            self.unsaved_mark = None;
            self.host.save(|| clock() < until)
        });
        if let Err(error) = saved {
            self.next_save = clock() + SHORT_SCAN_INTERVAL;
            self.limit(HISTORY_LIMIT, format!("cannot write to {}: {error}", self.state.folder().display()));
        } else if self.limits.remove(HISTORY_LIMIT).is_some() {
            // The scan stores the contents that did not fit into memory.
            self.scan_soon();
        }
    }

    fn publish(&mut self) {
        self.published.confirm();
        self.host.take_news().into_iter().for_each(|(owner, record)| self.journal.add(owner, record));
        let before = std::mem::replace(&mut self.not_checked, self.host.not_checked());
        self.is_stale |= before != self.not_checked;
        if !std::mem::take(&mut self.is_stale) {
            return;
        }
        let findings = self.host.findings();
        let limits = self.limits.iter().map(|(name, why)| format!("{name}: {why}"));
        let summary = summarise(&findings, limits.chain(self.not_checked.clone()).collect());
        self.published.set(self.approvals.add_to(summary), self.host.activity().clone());
        self.published.set_raised_links(self.host.links().raised());
        let logged = std::mem::take(&mut self.logged);
        for finding in findings {
            let key = (finding.fact.fingerprint.clone(), finding.fact.level);
            if !logged.contains(&key) {
                output::log(format!("{} {} {}", finding.fact.level, finding.id(), finding.summary()));
                self.journal.add(finding.owner, Record::of_finding(host::now(), &finding));
            }
            self.logged.insert(key);
        }
    }

    /// Records the pending changes, so that their authors are not lost, and marks the stop as orderly.
    fn stop(mut self, sender: Option<u32>) -> Result<(), Error> {
        self.read_events();
        let by =
            sender.map_or(Author::UNKNOWN, |pid| self.logins.identify(&self.host, self.table.author(pid)));
        self.record(clock() + SCAN_INTERVAL, SCAN_INTERVAL);
        self.journal.note(&format!("the guard was stopped by {by}"));
        self.flush_journal(clock());
        self.state.set_watching(None).map_err(|error| self.state.error(error))
    }
}
