//! Collects a bundle of this host: logs, configuration and the output of a few commands.
//!
//! Collection does not modify the host and stops at [`MAX_TOTAL`] bytes. Key files are omitted, and
//! password-like values are redacted, also in compressed logs. `COLLECT.txt` lists everything that was
//! unreadable or truncated. An oversized log or journal is cut to its newest part. Links are stored as links.

mod capture;
mod limit;
mod redact;
mod unpack;

use std::collections::BTreeSet;
use std::ffi::OsString;
use std::fs::{self, File};
use std::io::{self, BufRead, BufReader, Read, Seek, SeekFrom, Write};
use std::os::fd::AsRawFd;
use std::os::unix::ffi::OsStrExt;
use std::os::unix::fs::{MetadataExt, OpenOptionsExt};
use std::path::{Path, PathBuf};
use std::time::Duration;

use holdfast_evidence::read::is_packed;
use holdfast_evidence::text::printable;
use holdfast_grammar::guard::DEFAULT_STATE;
use rustix::fs::{Mode, OFlags};

pub use limit::Limit;
pub use redact::redact;

/// Maximum bundle size in bytes, before compression.
pub const MAX_TOTAL: u64 = 1 << 30;
/// Maximum number of bytes per file. Only the end of a longer file is collected.
const MAX_FILE: u64 = 64 << 20;
/// Maximum size of a command's output, in bytes.
const MAX_OUTPUT: u64 = 32 << 20;
/// Timeout for each command.
const COMMAND_TIMEOUT: Duration = Duration::from_secs(20);
/// Maximum directory depth below each collected path.
const MAX_DEPTH: usize = 6;

/// The configuration that goes into a bundle.
const TREES: [&str; 24] = [
    "etc/hostname",
    "etc/timezone",
    "etc/machine-id",
    "etc/crontab",
    "etc/cron.d",
    "etc/cron.hourly",
    "etc/cron.daily",
    "var/spool/cron",
    "etc/init.d",
    "etc/rc.d",
    "etc/rc0.d",
    "etc/rc1.d",
    "etc/rc2.d",
    "etc/rc3.d",
    "etc/rc4.d",
    "etc/rc5.d",
    "etc/rc6.d",
    "etc/rcS.d",
    "etc/corosync",
    "etc/iscsi/initiatorname.iscsi",
    "etc/ocfs2",
    "etc/drbd.d",
    "etc/ld.so.preload",
    "etc/pve/corosync.conf",
];

const COMMANDS: [(&str, &[&str]); 10] = [
    ("dmesg", &["dmesg"]),
    // `-r` prints the newest entry first, so that truncating the output drops the oldest entries.
    (JOURNAL, &["journalctl", "--no-pager", "-r", "-o", "export", "-n", "200000"]),
    ("ip_link", &["ip", "-d", "-s", "link"]),
    ("ip_addr", &["ip", "addr"]),
    ("timedatectl", &["timedatectl"]),
    ("last_x", &["last", "-x", "-F", "-n", "500"]),
    // Only local file systems, because a dead NFS server would hang the command.
    ("df", &["df", "-hl"]),
    ("df_inodes", &["df", "-hil"]),
    ("free", &["free", "-m"]),
    ("ps", &["ps", "-eo", "pid,ppid,lstart,user,comm"]),
];

const JOURNAL: &str = "journalctl";
const LOGS: &str = "var/log";
const FULL: &str = "the bundle is full";

/// Default data directory of a host, relative to the file system root.
const DATA_DIR: &str = "var/lib/holdfast";
/// The entries of a host's data directory that go into the bundle. Tokens, the host identity and control
/// plane state are never collected.
const DATA: [&str; 2] = ["events", "daemon.log"];

/// The guard's journal in its state folder. The rest of that folder is not collected, because it holds the content of
/// files.
pub const GUARD_JOURNAL: &str = "journal.jsonl";

/// Name fragments of files that are never collected. `btmp` contains passwords typed at the user name prompt
/// by mistake.
const EXCLUDED_NAMES: [&str; 9] =
    ["shadow", "gshadow", "id_rsa", "id_ed25519", "authkey", ".pem", ".key", "private", "btmp"];

/// Summary of a collection run.
#[derive(Debug, Default)]
pub struct Collected {
    /// Number of files and command outputs in the bundle.
    pub taken: u64,
    /// Bytes before compression.
    pub bytes: u64,
    /// Unreadable files and failed commands, each with the reason.
    pub refused: Vec<String>,
    /// Items that were deliberately omitted or truncated, each with the reason.
    pub left_out: Vec<String>,
}

impl Collected {
    /// Returns the number of items that failed or were omitted or truncated.
    pub fn omission_count(&self) -> usize {
        self.refused.len() + self.left_out.len()
    }
}

/// Name of the file that lists a bundle's omissions. The next two constants are its section headings.
const NOTE: &str = "COLLECT.txt";
const REFUSED: &str = "could not be read:";
const LEFT_OUT: &str = "left out or cut:";

/// Parses `note`, the content of `COLLECT.txt`, into the items that the bundle lacks. Each item has a flag
/// that is true if it was unreadable, and false if it was left out or truncated. Yields nothing if `path`
/// names another file.
pub fn parse_omissions<'a>(path: &str, note: &'a str) -> impl Iterator<Item = (bool, &'a str)> {
    let is_note = path.rsplit('/').next() == Some(NOTE);
    let below = |head: &mut &'a str, line: &'a str| {
        let lack = line.strip_prefix("  ");
        if lack.is_none() {
            *head = line;
        }
        Some(lack.filter(|_| [REFUSED, LEFT_OUT].contains(head)).map(|lack| (*head == REFUSED, lack)))
    };
    note.lines().scan("", below).flatten().filter(move |_| is_note)
}

/// The places that a bundle is made from.
#[derive(Debug, Clone, Copy)]
pub struct Sources<'a> {
    /// The root of the host's tree. If it is `/`, the output of commands such as `dmesg` is included too.
    pub root: &'a Path,
    /// The host's data directory, if it is not the usual one. Its daemon need not run.
    pub data: Option<&'a Path>,
    /// The guard's state folder, if it is not the usual one.
    pub guard: Option<&'a Path>,
}

impl<'a> Sources<'a> {
    /// Returns the usual places below a root.
    pub fn below(root: &'a Path) -> Sources<'a> {
        Sources { root, data: None, guard: None }
    }
}

/// Writes a tar.gz bundle to a new file, which only its owner can read.
pub fn collect(sources: Sources<'_>, limit: Option<Limit>, out: &Path) -> io::Result<Collected> {
    let file = File::options().write(true).create_new(true).mode(0o600).open(out)?;
    let done = write_bundle(sources, limit, &file, &fs::canonicalize(out)?)?;
    file.sync_all().map(|()| done)
}

/// Writes a tar.gz bundle to `out`. Omits the file `own`, so that the bundle does not contain itself.
pub fn write_bundle(
    sources: Sources<'_>,
    limit: Option<Limit>,
    out: impl Write,
    own: &Path,
) -> io::Result<Collected> {
    let name = ["etc/hostname", "proc/sys/kernel/hostname"]
        .iter()
        .find_map(|file| {
            fs::read_to_string(sources.root.join(file)).ok().filter(|name| !name.trim().is_empty())
        })
        .unwrap_or_default();
    let host = Some(name.trim()).filter(|name| !name.is_empty() && !name.contains('/')).unwrap_or("host");
    let tar = tar::Builder::new(flate2::write::GzEncoder::new(out, flate2::Compression::fast()));
    let mut bundle = Bundle { tar, host, limit, done: Collected::default() };
    let mut items = list_sources(sources, &mut bundle.done);
    items.retain(|item| !matches!(&item.content, Content::File(path) if path == own));
    if sources.root == Path::new("/") {
        items.extend(run_commands(bundle.limit.as_ref(), &mut bundle.done));
    }
    if let Some(limit) = &mut bundle.limit {
        bundle.done.left_out.extend(limit.plan(&mut items));
    }
    items.iter().try_for_each(|item| bundle.add(item))?;
    bundle.finish()
}

/// A part of a bundle that has not been written yet.
struct Item {
    /// The path below the host's folder.
    name: String,
    bytes: u64,
    /// Time of the last change in seconds since 1970, or 0 for the output of a command.
    modified: u64,
    content: Content,
}

enum Content {
    /// A file, by a path that had no link in it when it was listed.
    File(PathBuf),
    /// The target of a link.
    Link(PathBuf),
    /// The redacted output of a command.
    Output(Vec<u8>),
}

/// Lists the files to collect: the fixed trees below `root`, the guard's journal, parts of the daemon's data folder, and
/// the logs. Each gets its usual path in the bundle, wherever it really is. Omissions are noted in `done`.
fn list_sources(Sources { root, data, guard }: Sources<'_>, done: &mut Collected) -> Vec<Item> {
    // Follow only the links that lead to a collected tree, which the administrator has made. Anybody may have made the
    // links inside the tree.
    let mut tree = |path: PathBuf, name: &str| {
        let may_resolve = root == Path::new("/") || !path.is_symlink();
        let real_path = if may_resolve { fs::canonicalize(&path).unwrap_or(path) } else { path };
        let depth = 0;
        list(&real_path, name, depth, done)
    };

    let mut items = Vec::from_iter(TREES.iter().flat_map(|name| tree(root.join(name), name)));
    let state = DEFAULT_STATE.trim_start_matches('/');
    items.extend(tree(
        guard.unwrap_or(&root.join(state)).join(GUARD_JOURNAL),
        &format!("{state}/{GUARD_JOURNAL}"),
    ));

    let folder = data.map_or_else(|| root.join(DATA_DIR), Path::to_owned);
    items.extend(DATA.iter().flat_map(|part| tree(folder.join(part), &format!("{DATA_DIR}/{part}"))));
    items.extend(tree(root.join(LOGS), LOGS));

    if data.is_some() && !items.iter().any(|item| item.name.starts_with(&format!("{DATA_DIR}/"))) {
        done.left_out
            .push(format!("{}: no events of a host in it; is it a host's data folder?", folder.display()));
    }
    items
}

/// Lists a file or a tree, which has the path `name` in the bundle.
fn list(path: &Path, name: &str, depth: usize, done: &mut Collected) -> Vec<Item> {
    // The outer error is a failure to read. The inner error is the reason for leaving the file out on purpose.
    let mut listed = || -> io::Result<Result<Vec<Item>, String>> {
        let meta = fs::symlink_metadata(path)?;
        let own_name = file_name(name);
        let modified = u64::try_from(meta.mtime()).unwrap_or(0);
        let item = |content| Ok(vec![Item { name: name.to_owned(), bytes: meta.len(), modified, content }]);

        // A cron job must not escape collection by having a name that is excluded.
        Ok(if !is_job(name) && EXCLUDED_NAMES.iter().any(|part| own_name.contains(part)) {
            Err("may hold secrets".into())
        } else if meta.is_dir() && depth >= MAX_DEPTH {
            Err(format!("more than {MAX_DEPTH} folders in one another"))
        } else if meta.is_dir() {
            let entries = BTreeSet::from_iter(fs::read_dir(path)?.flatten().map(|entry| entry.file_name()));
            let below = |entry: OsString| {
                list(&path.join(&entry), &format!("{name}/{}", entry.display()), depth + 1, done)
            };
            Ok(entries.into_iter().flat_map(below).collect())
        } else if meta.is_symlink() {
            item(Content::Link(fs::read_link(path)?))
        } else if !is_job(name) && is_journal(own_name) {
            Err("a binary journal, whose secrets cannot be blanked; `journalctl --file FILE -o export` reads it".into())
        } else if meta.is_file() {
            item(Content::File(path.to_owned()))
        } else {
            Ok(Vec::new())
        })
    };

    match listed() {
        Ok(Ok(items)) => return items,
        Ok(Err(why)) => done.left_out.push(format!("{name}: {why}")),
        Err(e) if e.kind() == io::ErrorKind::NotFound => {}
        Err(e) => done.refused.push(format!("{name}: {e}")),
    }
    Vec::new()
}

/// Runs the commands side by side, so that all of them together take one timeout at most.
///
/// Returns their output without secrets. Failures and truncations are noted in `done`.
fn run_commands(limit: Option<&Limit>, done: &mut Collected) -> Vec<Item> {
    let journal_options = limit.map(Limit::journal_options).unwrap_or_default();
    let run = |(name, command): (&str, &[&str])| {
        let options = journal_options.iter().map(String::as_str).filter(|_| name == JOURNAL);
        capture::run_command(
            &Vec::from_iter(command.iter().copied().chain(options)),
            MAX_OUTPUT,
            COMMAND_TIMEOUT,
        )
    };
    let answers = std::thread::scope(|scope| {
        COMMANDS.map(|it| scope.spawn(move || run(it))).map(|thread| thread.join())
    });

    let mut items = Vec::new();
    for ((name, command), answer) in COMMANDS.into_iter().zip(answers) {
        let command_line = command.join(" ");
        match answer.unwrap_or_else(|_| Err(io::Error::other("its thread has failed"))) {
            Ok(answer) => {
                done.refused.extend(answer.failed.iter().map(|why| format!("{command_line}: {why}")));
                done.left_out.extend(answer.truncated.iter().map(|why| format!("{command_line}: {why}")));
                let clean =
                    if name == JOURNAL { redact::journal(&answer.bytes) } else { redact(&answer.bytes) };

                // Empty output is kept only if the command succeeded, because then it is the real answer.
                if !clean.is_empty() || answer.failed.is_none() && answer.truncated.is_none() {
                    let name = format!("commands/{name}");
                    let bytes = clean.len() as u64;
                    items.push(Item { name, bytes, modified: 0, content: Content::Output(clean) });
                }
            }
            Err(e) if e.kind() == io::ErrorKind::NotFound => {
                done.left_out.push(format!("{command_line}: not installed"))
            }
            Err(e) => done.refused.push(format!("{command_line}: {e}")),
        }
    }
    items
}

/// A bundle that is being written. Its methods fail only if writing the output fails.
struct Bundle<'a, W: Write> {
    tar: tar::Builder<flate2::write::GzEncoder<W>>,
    host: &'a str,
    limit: Option<Limit>,
    done: Collected,
}

impl<W: Write> Bundle<'_, W> {
    /// Adds a command's output, a link or a file to the bundle. An item that does not fit or cannot be read is left out,
    /// so an error means that the bundle could not be written.
    fn add(&mut self, item: &Item) -> io::Result<()> {
        let refusal = self.limit.as_mut().and_then(|limit| limit.begin(item).err());
        if let Some(why) = refusal.or((self.done.bytes >= MAX_TOTAL).then_some(FULL)) {
            self.done.left_out.push(format!("{}: {why}", item.name));
            return Ok(());
        }

        match &item.content {
            Content::Output(bytes) => self.append(&item.name, bytes, 0),
            Content::Link(target) => {
                let target_bytes = target.as_os_str().as_bytes();
                let fits =
                    self.limit.as_mut().is_none_or(|limit| limit.take(&item.name, target_bytes).is_some());
                if !fits {
                    self.done.left_out.push(format!("{}: {FULL}", item.name));
                    return Ok(());
                }

                let mut header = header(0, 0);
                header.set_entry_type(tar::EntryType::Symlink);
                self.done.taken += 1;
                self.tar.append_link(&mut header, format!("{}/{}", self.host, item.name), target)
            }
            Content::File(path) => match self.read(item, path) {
                Ok(files) => {
                    files.iter().try_for_each(|(name, modified, bytes)| self.append(name, bytes, *modified))
                }
                Err(e) => {
                    self.done.refused.push(format!("{}: {e}", item.name));
                    Ok(())
                }
            },
        }
    }

    /// Returns the redacted content of a file, or of each file that is packed in it.
    fn read(&mut self, item: &Item, path: &Path) -> io::Result<Vec<unpack::Leaf>> {
        let Item { name, bytes, modified, .. } = item;
        let (file, opened) = open_listed(path)?;
        let mut head = Vec::new();
        (&file).take(512).read_to_end(&mut head)?;

        if is_packed(&head) {
            if self.limit.as_ref().is_some_and(|limit| !limit.has_room_for(*bytes)) {
                self.done.left_out.push(format!("{name}: {FULL}"));
                return Ok(Vec::new());
            }
            let folder = &name[..name.len() - file_name(name).len()];
            let leaves = unpack::unpack(&opened, *modified, name, &mut self.done).into_iter();
            return Ok(leaves
                .map(|(leaf, modified, bytes)| (format!("{folder}{leaf}.gz"), modified, bytes))
                .collect());
        }

        // Of a plain file, take at most `most` bytes before the offset `end`. Login records are binary and stay
        // unredacted.
        let (end, most) = self
            .limit
            .as_ref()
            .map_or((*bytes, MAX_FILE), |limit| (limit.end_of(&file, item), limit::MAX_FILE));
        if end < *bytes {
            self.done.left_out.push(format!("{name}: the lines long after the incident"));
        }
        if end > most {
            self.done.left_out.push(format!("{name}: only the last {most} of {end} bytes"));
        }

        let content = tail(&file, end, most)?;
        let content =
            if is_login_record(file_name(name)) && !is_job(name) { content } else { redact(&content) };
        Ok(vec![(name.clone(), *modified, content)])
    }

    fn append(&mut self, name: &str, bytes: &[u8], modified: u64) -> io::Result<()> {
        let Some(part) = self.limit.as_mut().map_or(Some(bytes), |limit| limit.take(name, bytes)) else {
            self.done.left_out.push(format!("{name}: {FULL}"));
            return Ok(());
        };
        if part.len() < bytes.len() {
            self.done.left_out.push(format!("{name}: only the last {} bytes fit", part.len()));
        }
        self.done.taken += 1;
        self.done.bytes += part.len() as u64;
        self.tar.append_data(&mut header(part.len() as u64, modified), format!("{}/{name}", self.host), part)
    }

    fn finish(mut self) -> io::Result<Collected> {
        let most = if self.limit.take().is_some() { limit::MAX_OMISSIONS } else { usize::MAX };
        let mut note = format!("files {}\nbytes {}\n", self.done.taken, self.done.bytes);
        for (head, lines) in [(REFUSED, &mut self.done.refused), (LEFT_OUT, &mut self.done.left_out)] {
            lines.sort();
            // A crafted file name must neither add a heading nor control a terminal.
            lines.iter_mut().for_each(|line| *line = printable(line.as_bytes(), limit::MAX_OMISSION_CHARS));
            note.push_str(&format!("{head}\n"));
            note.extend(lines.iter().take(most).map(|line| format!("  {line}\n")));
            note.extend(lines.get(most).map(|_| format!("  {} more\n", lines.len() - most)));
        }
        self.append(NOTE, note.as_bytes(), 0)?;
        self.tar.into_inner()?.finish()?.flush()?;
        Ok(self.done)
    }
}

/// Opens a listed file, and returns it with a path that refers only to the opened file. Since the listing, the owner of a
/// folder may have replaced the file by a link or a FIFO.
fn open_listed(path: &Path) -> io::Result<(File, PathBuf)> {
    let flags = OFlags::RDONLY | OFlags::NOFOLLOW | OFlags::NONBLOCK | OFlags::NOCTTY | OFlags::CLOEXEC;
    let file = File::from(rustix::fs::open(path, flags, Mode::empty())?);
    let opened = PathBuf::from(format!("/proc/self/fd/{}", file.as_raw_fd()));
    let is_same = file.metadata()?.is_file() && fs::read_link(&opened)? == path;
    is_same.then_some((file, opened)).ok_or_else(|| io::Error::other("it was replaced during the collection"))
}

fn file_name(path: &str) -> &str {
    path.rsplit('/').next().unwrap_or(path)
}

fn is_job(path: &str) -> bool {
    ["etc/cron", "var/spool/cron", "etc/init.d"].iter().any(|folder| path.starts_with(folder))
}

fn is_journal(name: &str) -> bool {
    name.ends_with(".journal") || name.ends_with(".journal~")
}

fn is_login_record(name: &str) -> bool {
    name.starts_with("wtmp")
}

/// Reads at most the `most` bytes before `end`, starting at a line boundary. A partial first line is
/// dropped, because it could contain a secret without the keyword that triggers redaction.
fn tail(mut file: &File, end: u64, most: u64) -> io::Result<Vec<u8>> {
    file.seek(SeekFrom::Start(end.saturating_sub(most)))?;
    let mut part = BufReader::new(file.take(end.min(most)));
    let mut bytes = Vec::new();
    if end > most {
        part.skip_until(b'\n')?;
    }
    part.read_to_end(&mut bytes).map(|_| bytes)
}

fn header(len: u64, mtime: u64) -> tar::Header {
    let mut header = tar::Header::new_gnu();
    header.set_size(len);
    header.set_mode(0o600);
    header.set_mtime(mtime);
    header
}

#[cfg(test)]
mod tests;
