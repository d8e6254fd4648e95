//! The places from which a program starts by itself or somebody gains access, and the search for their files.

mod pattern;
mod table;
#[cfg(test)]
mod tests;

use crate::facts::{Account, Effect, Source};
use crate::path::HostPath;
use crate::tree::Tree;
use holdfast_guard_core::FindingCode;
use pattern::Pattern;
pub use pattern::matches_name;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::LazyLock;
pub use table::PLACES;

/// Endings of the files that editors, dpkg and atomic writers use while they replace another one.
const SCRATCH_ENDINGS: [&str; 6] = ["~", ".swp", ".swx", ".tmp", ".dpkg-new", ".dpkg-tmp"];
/// Endings of the copies that administrators and package scripts leave beside a file.
const BACKUP_ENDINGS: [&str; 11] = [
    ".bak",
    ".old",
    ".orig",
    ".save",
    ".disabled",
    ".dpkg-old",
    ".dpkg-dist",
    ".dpkg-bak",
    ".dpkg-remove",
    ".ucf-old",
    ".ucf-dist",
];
/// The endings of scratch files and backup copies that systemd does not skip.
const UNUSUAL_ENDINGS: [&str; 5] = [".orig", ".save", ".disabled", ".tmp", ".swx"];
/// Maximum number of home folders that are searched.
const MAX_HOMES: usize = 1000;
/// Limit on the paths that the search visits in the subfolders of one home folder. `.ssh` and a home of `/` are exempt.
const MAX_HOME_PATHS: usize = 300;

static PATTERNS: LazyLock<Vec<(Pattern, &Place)>> = LazyLock::new(|| {
    PLACES.iter().flat_map(|place| Pattern::parse(place.paths).map(move |pattern| (pattern, place))).collect()
});

/// The way in which a file's reader understands it.
#[derive(Clone, Copy, Debug)]
pub enum Grammar {
    /// Text that is only versioned and checked for damage.
    Text,
    /// A crontab with a user column.
    SystemCrontab,
    /// The crontab of the user whose name the file has.
    UserCrontab,
    /// A program that runs if it is executable. Its whole content is one effect.
    Program,
    /// A file whose whole content is one effect, whatever its mode is.
    Content,
    /// A program or library that matters if it takes the place of a packaged one.
    Binary,
    /// A line is an effect if it contains one of these, in any case.
    Keywords(&'static [&'static str]),
    /// A line is an effect if the function returns true.
    Lines(fn(&str) -> bool),
    Parsed(fn(&Source<'_>) -> Vec<Effect>),
}

impl Grammar {
    pub fn is_crontab(self) -> bool {
        matches!(self, Grammar::SystemCrontab | Grammar::UserCrontab)
    }
}

/// The names in a place's folders that its reader uses. Other files have only a history.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Names {
    /// Every name that the pattern matches.
    All,
    /// Letters, digits, `_` and `-` (run-parts(8)).
    RunParts,
    /// Names without a dot (sudoers(5)). Those with one are copies.
    WithoutDot,
    /// Names without a dot, or that end with `.conf` (apt.conf(5)).
    Apt,
    /// Names that are neither hidden nor those of backup copies.
    NoBackups,
    /// Units and their drop-ins (systemd.unit(5)).
    Units,
}

/// A row of the table.
#[derive(Clone, Copy, Debug)]
pub struct Place {
    /// The patterns of its files.
    pub paths: &'static str,
    pub grammar: Grammar,
    /// The description of an effect.
    pub text: &'static str,
    pub code: FindingCode,
    pub names: Names,
    /// True if the content is never shown, and never restored without being asked.
    pub is_secret: bool,
    /// True if a link to another file of the place only enables that file.
    pub links_enable: bool,
    /// True if no line depends on another one, so that a line can be taken out.
    pub has_single_lines: bool,
    /// True if an effect is code that runs, unless the grammar says otherwise.
    pub has_code: bool,
}

impl Place {
    /// Returns the place of a file outside the home folders.
    pub fn of(path: &HostPath) -> Option<&'static Place> {
        Homes::default().place(path)
    }

    /// Returns the place of a file, whichever folder above it is a home.
    pub fn in_any_home(path: &HostPath) -> Option<&'static Place> {
        Homes(path.ancestors().skip(1).map(|folder| (folder, true)).collect()).place(path)
    }

    /// Returns true unless the place holds programs and libraries, which have neither a grammar nor a history.
    pub fn is_configuration(&self) -> bool {
        !matches!(self.grammar, Grammar::Binary)
    }

    /// Returns true if the place's reader uses a file of this name.
    pub fn is_read(&self, path: &HostPath) -> bool {
        let name = path.split().1;
        let ends_with = |endings: &[&str]| endings.iter().any(|ending| name.ends_with(ending));
        match self.names {
            Names::All => true,
            Names::RunParts => name.bytes().all(|b| b.is_ascii_alphanumeric() || b"_-".contains(&b)),
            Names::Apt => !name.contains('.') || name.ends_with(".conf"),
            Names::WithoutDot => !name.contains('.'),
            // A folder of programs has few rules for names.
            Names::NoBackups if matches!(self.grammar, Grammar::Program) && ends_with(&UNUSUAL_ENDINGS) => {
                true
            }
            Names::NoBackups => !name.starts_with('.') && !is_backup(name),
            Names::Units => {
                ends_with(&[".service", ".socket", ".timer", ".path", ".target", ".mount", ".conf"])
            }
        }
    }

    fn has(&self, path: &HostPath) -> bool {
        let name = path.split().1;
        match self.grammar {
            // Users can leave any number of files there. crontab(1) writes "tmp." and six random characters first.
            Grammar::UserCrontab => {
                !name.starts_with('.') && name.strip_prefix("tmp.").is_none_or(|rest| rest.len() != 6)
            }
            _ if self.names == Names::All || self.names == Names::NoBackups && self.is_read(path) => {
                !name.ends_with(".dpkg-new") && !name.ends_with(".dpkg-tmp")
            }
            _ => !SCRATCH_ENDINGS.iter().any(|ending| name.ends_with(ending)),
        }
    }
}

pub fn is_backup(name: &str) -> bool {
    BACKUP_ENDINGS.iter().chain(&SCRATCH_ENDINGS).any(|ending| name.ends_with(ending))
}

/// Returns true for a file that the host needs, so that losing its content is damage.
pub fn is_required(path: &HostPath) -> bool {
    table::REQUIRED.contains(&path.as_str())
}

/// Returns true for a path that belongs to the package manager. It has a history only once it has had a finding.
pub fn is_vendor(path: &HostPath) -> bool {
    let names = path.names();
    matches!(names[..], ["usr", ..]) && !matches!(names[..], ["usr", "local", ..])
}

/// The result of a search for the files of the places.
#[derive(Debug, Default)]
pub struct Found {
    /// The files outside the package manager's folders, which may not exist.
    pub files: BTreeSet<HostPath>,
    /// The folders on the way, each with a flag that is true if it holds a place's files itself.
    pub folders: BTreeMap<HostPath, bool>,
    /// The folders that could not be searched, with the reason.
    pub errors: BTreeMap<HostPath, std::io::Error>,
}

/// The home folders of a host, each with a flag that is true if an account with a login shell has it.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Homes(BTreeMap<HostPath, bool>);

impl Homes {
    pub fn new(accounts: &[Account]) -> Homes {
        // New accounts get their first files from this folder.
        let mut homes = BTreeMap::from([(HostPath::new("/etc/skel"), true)]);
        for account in accounts.iter().take(MAX_HOMES) {
            *homes.entry(account.home.clone()).or_default() |= account.has_shell();
        }
        Homes(homes)
    }

    /// Returns the innermost home folder that holds a path.
    pub fn of(&self, path: &HostPath) -> Option<HostPath> {
        path.ancestors().find(|folder| self.0.contains_key(folder))
    }

    /// Returns each pattern that may apply to a path, with the number of the path's names that it skips.
    fn patterns(&self, path: &HostPath) -> impl Iterator<Item = (&'static Pattern, &'static Place, usize)> {
        let homes = path.ancestors().filter_map(|folder| Some((*self.0.get(&folder)?, folder.names().len())));
        let system = PATTERNS.iter().filter(|(pattern, _)| !pattern.is_in_home);
        let in_homes = homes.flat_map(|(has_shell, depth)| {
            // The ssh keys of an account without a shell count too, because a key can still open tunnels.
            let is_used =
                move |pattern: &Pattern| pattern.is_in_home && (has_shell || pattern.names[0] == ".ssh");
            let used = PATTERNS.iter().filter(move |(pattern, _)| is_used(pattern));
            used.map(move |(pattern, place)| (pattern, *place, depth))
        });
        system.map(|(pattern, place)| (pattern, *place, 0)).chain(in_homes)
    }

    /// Returns the place of a file. The first row that matches decides.
    pub fn place(&self, path: &HostPath) -> Option<&'static Place> {
        let names = path.names();
        let found = self.patterns(path).find(|(pattern, _, skip)| pattern.matches(&names[*skip..]));
        found.map(|(_, place, _)| place).filter(|place| place.has(path))
    }

    /// Returns the place whose grammar judges a file, if its reader uses that file.
    pub fn reader(&self, path: &HostPath) -> Option<&'static Place> {
        self.place(path).filter(|place| place.is_configuration() && place.is_read(path))
    }

    /// Returns true if a folder at this path may hold a place's files, directly or deeper.
    pub fn leads_to_place(&self, path: &HostPath) -> bool {
        let names = path.names();
        self.patterns(path).any(|(pattern, _, skip)| pattern.leads_through(&names[skip..]))
            || self
                .0
                .range(path..)
                .take_while(|(home, _)| home.as_str().starts_with(path.as_str()))
                .any(|(home, _)| home.is_within(path))
    }

    /// Searches a folder and those below it.
    ///
    /// It finds the files in places, which are the paths that the guard watches, and enters only the folders that can lead
    /// to one.
    pub fn search(&self, tree: &Tree, start: &HostPath) -> Found {
        let mut found = Found::default();
        let mut waiting = vec![start.clone()];
        let mut counts = BTreeMap::<HostPath, usize>::new();

        while let Some(folder) = waiting.pop() {
            let entries = match self.entries(tree, &folder, &mut found) {
                Ok(entries) => entries,
                Err(error) => {
                    found.errors.insert(folder, error);
                    continue;
                }
            };

            for path in entries {
                // An ordinary user must not be able to fill the history. The files that matter most come first.
                let limited_home = self.of(&path).filter(|home| {
                    let is_in_subfolder = path.names().len() > home.names().len() + 1;
                    let is_root_folder = home.names().is_empty();
                    is_in_subfolder && !is_root_folder && !path.is_within(&home.join(b".ssh"))
                });
                if let Some(home) = limited_home {
                    let earlier_paths =
                        *counts.entry(home.clone()).and_modify(|count| *count += 1).or_default();
                    if earlier_paths > MAX_HOME_PATHS {
                        found
                            .errors
                            .insert(home, std::io::Error::other("it has too many files to look at all"));
                        break;
                    }
                }

                if !is_vendor(&path) && self.place(&path).is_some() {
                    found.files.insert(path.clone());
                }
                if self.leads_to_place(&path) {
                    waiting.push(path);
                }
            }
        }
        found
    }

    /// Returns the paths in a folder that a pattern names or may match.
    ///
    /// It lists the folder only if a pattern has a wildcard at this depth. It also records the folder in `found`, with
    /// whether watched files can lie directly in it.
    fn entries(
        &self,
        tree: &Tree,
        folder: &HostPath,
        found: &mut Found,
    ) -> std::io::Result<BTreeSet<HostPath>> {
        if !tree.is_folder(folder)? {
            return Ok(BTreeSet::new());
        }

        let names = folder.names();
        let mut entries = BTreeSet::new();
        let mut needs_list = false;
        let mut holds_files = false;
        for (pattern, _, skip) in self.patterns(folder) {
            let names = &names[skip..];
            let Some(next) = pattern.name_at(names.len()).filter(|_| pattern.leads_through(names)) else {
                continue;
            };
            holds_files |= pattern.ends_in(names);
            if next.contains('*') {
                // The inventory finds the files of the package manager's folders, so list these only for their subfolders.
                let goes_deeper = pattern.name_at(names.len() + 1).is_some();
                needs_list |= !is_vendor(folder) || goes_deeper;
            } else {
                entries.insert(folder.join(next.as_bytes()));
            }
        }

        // Add the next folder on the way to each home below this folder.
        let homes = self.0.keys().filter(|home| *home != folder && home.is_within(folder));
        entries.extend(homes.filter_map(|home| home.ancestors().take_while(|up| up != folder).last()));

        found.folders.insert(folder.clone(), holds_files);
        if needs_list {
            let (listed, is_complete) = tree.list(folder)?;
            entries.extend(listed);
            if !is_complete {
                found
                    .errors
                    .insert(folder.clone(), std::io::Error::other("it has too many files to look at all"));
            }
        }
        Ok(entries)
    }
}
