//! Serves the guard's summary, journal and activity to the host's daemon and to the commands. Each connection carries
//! one [`GuardRequest`] and one JSON document.

use crate::activity::Activity;
use crate::job::Job;
use crate::state::State;
use holdfast_alarm::{Approval, GuardSummary};
use holdfast_guard_core::{Author, GuardRequest, SharedApprovals};
use holdfast_journal::Journal;
use holdfast_types::RaisedLink;
use parking_lot::Mutex;
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;
use std::io::{self, BufRead, BufReader, Read, Write};
use std::os::unix::fs::FileTypeExt;
use std::os::unix::net::{UnixListener, UnixStream};
use std::path::Path;
use std::sync::Arc;
use std::time::{Duration, Instant};

const TIMEOUT: Duration = Duration::from_secs(1);
/// Time without progress after which the guard stops answering. Its summary would otherwise hide that it hangs.
const STALE_AFTER: Duration = Duration::from_secs(10);
const MAX_ASKED_AUTHORS: usize = 100;
const MAX_REQUEST_BYTES: u64 = 4 << 20;

/// The answer to [`GuardRequest::Approvals`].
#[derive(Serialize, Deserialize)]
pub struct ApprovalProgress {
    /// This host's approvals, as its guard applies them.
    pub own: Vec<Approval>,
    /// `None` if no daemon has spoken to the guard lately.
    pub cluster: Option<SharedApprovals>,
    /// True if the guard has judged and stored all changes that it has seen.
    pub is_idle: bool,
}

#[derive(Default)]
struct Answers {
    /// The cluster's approvals, with the time when the daemon told them.
    shared: Option<(Instant, SharedApprovals)>,
    /// The processes that commands have asked about, each with its author once that is looked up.
    authors: BTreeMap<u32, Option<Author>>,
    is_idle: bool,
    summary: GuardSummary,
    activity: Activity,
    raised_links: Vec<RaisedLink>,
    journal: Option<Journal>,
    /// The time when the guard last declared that it is at work.
    confirmed: Option<Instant>,
}

/// The state that the socket serves.
#[derive(Clone, Default)]
pub struct Published(Arc<Mutex<Answers>>);

impl Published {
    pub fn set(&self, summary: GuardSummary, activity: Activity) {
        let mut answers = self.0.lock();
        answers.summary = summary.bounded();
        answers.activity = activity;
    }

    pub fn set_raised_links(&self, links: Vec<RaisedLink>) {
        self.0.lock().raised_links = links;
    }

    pub fn set_journal(&self, journal: Option<Journal>) {
        self.0.lock().journal = journal;
    }

    /// Looks up the authors that commands have asked for.
    pub fn answer_authors(&self, mut author: impl FnMut(u32) -> Author) {
        let asked = Vec::from_iter(self.0.lock().authors.keys().copied().take(MAX_ASKED_AUTHORS));
        let running = asked.into_iter().filter(|pid| crate::proc::stat(*pid).is_some());
        let authors = running.map(|pid| (pid, Some(author(pid)))).collect();
        self.0.lock().authors = authors;
    }

    pub fn set_idle(&self, is_idle: bool) {
        self.0.lock().is_idle = is_idle;
    }

    /// Returns the approvals that the daemon last sent. They stay valid while the daemon restarts.
    pub fn shared_approvals(&self) -> SharedApprovals {
        self.0.lock().shared.as_ref().map(|(_, shared)| shared.clone()).unwrap_or_default()
    }

    /// Declares that the guard is at work.
    pub fn confirm(&self) {
        self.0.lock().confirmed = Some(Instant::now());
    }

    /// Answers requests on a thread of its own until the process ends. The umask admits only the guard's user.
    pub fn serve(&self, path: &Path) -> io::Result<()> {
        path.parent().map_or(Ok(()), std::fs::create_dir_all)?;
        if path.metadata().is_ok_and(|about| about.file_type().is_socket())
            && UnixStream::connect(path).is_err()
        {
            std::fs::remove_file(path)?;
        }
        let listener = UnixListener::bind(path)?;
        let published = self.clone();
        std::thread::Builder::new().spawn(move || {
            for stream in listener.incoming() {
                let Ok(stream) = stream.inspect_err(|_| std::thread::sleep(TIMEOUT)) else { continue };
                // Ignore a failed connection, because the daemon repeats its request.
                _ = published.answer(stream);
            }
        })?;
        Ok(())
    }

    /// Reads one JSON request, and answers it from the published state. It closes the connection without an answer if the
    /// guard has not confirmed that state recently.
    fn answer(&self, mut stream: UnixStream) -> io::Result<()> {
        let mut line = String::new();
        stream.set_read_timeout(Some(TIMEOUT))?;
        stream.set_write_timeout(Some(TIMEOUT))?;
        BufReader::new((&stream).take(MAX_REQUEST_BYTES)).read_line(&mut line)?;

        let mut answers = self.0.lock();
        let json = match (serde_json::from_str(&line)?, &answers.journal) {
            _ if answers.confirmed.is_none_or(|at| at.elapsed() >= STALE_AFTER) => return Ok(()),
            (GuardRequest::Summary, _) => serde_json::to_vec(&answers.summary)?,
            (GuardRequest::Exchange(shared), _) => {
                answers.shared = Some((Instant::now(), shared));
                serde_json::to_vec(&answers.summary)?
            }
            (GuardRequest::Approvals, _) => serde_json::to_vec(&ApprovalProgress {
                own: answers.summary.approvals.clone(),
                cluster: answers
                    .shared
                    .clone()
                    .filter(|(at, _)| at.elapsed() < STALE_AFTER)
                    .map(|(_, shared)| shared),
                is_idle: answers.is_idle,
            })?,
            (GuardRequest::Author { pid }, _) => serde_json::to_vec(answers.authors.entry(pid).or_default())?,
            (GuardRequest::Activity, _) => serde_json::to_vec(&answers.activity)?,
            (GuardRequest::RaisedLinks, _) => serde_json::to_vec(&answers.raised_links)?,
            (GuardRequest::Journal { from }, Some(journal)) => serde_json::to_vec(journal.page(from))?,
            (GuardRequest::Journal { .. }, None) => return Ok(()),
        };

        drop(answers);
        stream.write_all(&json)
    }
}

/// Returns the answer of the guard that watches with this state folder, if there is one.
pub fn ask<T: DeserializeOwned + Send + 'static>(state: &State, request: GuardRequest) -> Option<T> {
    let path = state.watching().ok()?.filter(|_| state.is_watched())?.socket;
    // Use a timeout for the connection too, because it blocks if a stopped guard's queue is full.
    let ask = move |_| {
        let mut stream = UnixStream::connect(path).ok()?;
        writeln!(stream, "{}", serde_json::to_string(&request).ok()?).ok()?;
        serde_json::from_reader(BufReader::new(stream)).ok()
    };
    Job::start(ask).ok()?.finish(2 * TIMEOUT, || {}).ok()?
}
