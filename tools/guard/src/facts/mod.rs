//! Extracts the facts from a file: its damage and its effects.
//!
//! An effect is something that runs, is loaded, or grants access. Each grammar knows which lines of its reader are
//! effects. The bytes are checked first, because validators accept a file of only NUL bytes.

pub mod accounts;
mod cron;
mod damage;
pub mod lines;
pub mod pam;
mod pipes;
pub mod programs;
pub mod shell;
pub mod ssh;
pub mod units;

use crate::packages::{Database, Shipped};
use crate::path::HostPath;
use crate::places::{Grammar, Homes, Place, is_backup, matches_name};
use crate::state::State;
use crate::tree::{HostFile, Tree};
pub use accounts::Account;
use holdfast_evidence::text::printable;
use holdfast_guard_core::{Fact, FileHistory, FindingCode, Fingerprint, Level};
use shell::Use;
use std::cell::OnceCell;
use std::collections::{BTreeMap, BTreeSet};

/// Maximum number of effects that are listed for one file.
const MAX_EFFECTS: usize = 500;
/// Maximum number of paths that are looked up for the effects of one file.
const MAX_LOOKUPS: usize = 300;
/// The lower limits for a file of an ordinary user, who can create many files.
const MAX_USER_EFFECTS: usize = 120;
const MAX_USER_LOOKUPS: usize = 20;
const MAX_USER_BYTES: u64 = 128 << 10;
/// Maximum number of lines that are joined to a continuation.
const MAX_JOINED: usize = 4;
const MAX_QUOTE_CHARS: usize = 1000;
const REVOKE: &str = "take this access away with passwd, gpasswd -d, usermod, visudo or an editor";

/// The knowledge about a host that the grammars need.
#[derive(Clone, Copy)]
pub struct Context<'a> {
    pub tree: &'a Tree,
    pub state: Option<&'a State>,
    pub database: &'a Database,
    pub accounts: &'a [Account],
    pub homes: &'a Homes,
    /// True if the guard has not seen the host before.
    pub is_first_look: bool,
}

/// A file for a grammar to read.
#[derive(Clone, Copy)]
pub struct Source<'a> {
    pub host: Context<'a>,
    pub path: &'a HostPath,
    pub content: &'a [u8],
    pub history: &'a FileHistory,
}

/// A line that is neither empty nor a comment.
#[derive(Clone, Debug)]
pub struct Line {
    pub number: u64,
    /// The line without the white space around it. Invalid UTF-8 is written as `\xNN`.
    pub text: String,
}

/// Something that a file makes its reader do.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Effect {
    line: Option<u64>,
    /// The part of the content that decides what happens.
    identity: String,
    /// A description without secrets, if the description in the table of places is not enough.
    text: Option<String>,
    /// The code and the level, if they are not the place's code and a warning.
    code: Option<FindingCode>,
    level: Option<Level>,
    /// The files that it may run or read. A path may begin with `~`, or be a bare name.
    uses: Vec<Use>,
    is_stock: bool,
    /// True if other lines depend on this one, although the lines of its place usually stand alone.
    affects_others: bool,
    /// True if the effect is code that root runs. `None` leaves that to the place.
    is_run_by_root: Option<bool>,
}

impl Line {
    /// Makes an effect of the whole line.
    fn effect(&self) -> Effect {
        self.effect_of(self.text.clone())
    }

    fn effect_of(&self, identity: String) -> Effect {
        Effect { line: Some(self.number), identity, ..Effect::default() }
    }

    fn words(&self) -> Vec<&str> {
        self.text.split_ascii_whitespace().collect()
    }
}

impl Effect {
    /// Adds the shell command that the effect runs.
    fn running(mut self, command: &str) -> Effect {
        self.uses.extend(shell::uses(command));
        self.critical_if(shell::suspicion(command).is_some())
    }

    fn run_by_root_if(self, is_run_by_root: bool) -> Effect {
        Effect { is_run_by_root: Some(is_run_by_root), ..self }
    }

    fn critical_if(self, is_critical: bool) -> Effect {
        if is_critical { self.at(Level::Critical) } else { self }
    }

    fn saying(self, text: String) -> Effect {
        Effect { text: Some(text), ..self }
    }

    fn at(self, level: Level) -> Effect {
        Effect { level: Some(level), ..self }
    }
}

/// Splits a file into lines. Some readers end a line at a carriage return or a NUL, so this function does too.
pub fn lines_of(content: &[u8]) -> impl Iterator<Item = Line> {
    all_lines(content).filter(|line| !line.text.starts_with('#'))
}

/// Returns a content without the lines that have these numbers.
pub fn without_lines(content: &[u8], lines: &[u64]) -> Vec<u8> {
    let all = (1..).zip(content.split_inclusive(|byte| *byte == b'\n'));
    all.filter(|(number, _)| !lines.contains(number)).flat_map(|(_, line)| line).copied().collect()
}

fn all_lines(content: &[u8]) -> impl Iterator<Item = Line> {
    let parts = (1..).zip(content.split(|byte| *byte == b'\n')).flat_map(|(number, line)| {
        let parts = line.split(|byte| *byte == b'\r').enumerate();
        parts.flat_map(move |(at, part)| part.split(|byte| *byte == 0).map(move |part| (number, at, part)))
    });
    parts.filter_map(|(number, at, part)| {
        let text = str::from_utf8(part).map_or_else(|_| crate::path::escape(part), str::to_owned);
        // Keep the text after a carriage return and a "#". It is no comment for readers that do not end a line there.
        let text = text
            .trim_start_matches(|c| c == ' ' || c == '\t' || at > 0 && c == '#')
            .trim_end_matches([' ', '\t']);
        (!text.is_empty()).then(|| Line { number, text: text.into() })
    })
}

/// Joins each line that ends with a backslash to the next one. Readers disagree on what a comment or an empty line
/// in between does, so each continuation also follows as a line of its own, with a false flag.
fn readings(lines: impl Iterator<Item = Line>) -> Vec<(Line, bool)> {
    let lines = Vec::from_iter(lines);
    let mut readings = Vec::new();
    let join = |parts: &[Line]| Line {
        number: parts[0].number,
        text: parts.iter().map(|part| part.text.strip_suffix('\\').unwrap_or(&part.text)).collect(),
    };
    for chain in lines.split_inclusive(|line| !line.text.ends_with('\\')) {
        readings.push((join(chain), true));
        readings
            .extend((1..chain.len()).map(|at| (join(&chain[at..chain.len().min(at + MAX_JOINED)]), false)));
    }
    readings
}

/// Returns the facts about a file, or about its absence. `run_by` is a file whose effect runs or reads it.
///
/// It looks for damage, then judges the file as a program, and then judges its content. `reader` is the known place, such
/// as a crontab, whose grammar applies to the file.
pub fn of(
    host: Context<'_>,
    path: &HostPath,
    file: Option<&HostFile>,
    history: &FileHistory,
    run_by: Option<&HostPath>,
) -> Vec<Fact> {
    let reader = host.homes.reader(path);
    let shipped = host.database.shipped(path);
    let is_program = matches!(shipped, Some(Shipped::File(_)));

    let mut facts = reader
        .filter(|_| !is_program)
        .map(|place| damage::of(host, place, path, file, history))
        .unwrap_or_default();

    let Some(file) = file.filter(|file| !is_explained_link(host, path, file)) else { return facts };
    let has_nuls = !facts.is_empty() && file.content.as_ref().is_some_and(|content| content.contains(&0));
    let is_read = reader.is_some() || run_by.is_some();
    facts.extend(programs::facts(host, path, file, is_read));

    let source = Source { host, path, content: file.content.as_deref().unwrap_or_default(), history };
    if is_program || file.state.size == 0 {
        return facts;
    } else if let Some(place) = reader {
        // NUL bytes explain a syntax error in the same file, so that error gets no finding of its own.
        facts.extend(
            read(source, place, file).into_iter().filter(|fact| !(has_nuls && fact.code.is_damage())),
        );
    } else if let Some(by) = run_by {
        let code = host.homes.place(by).map_or(FindingCode::AutostartUnexplained, |place| place.code);
        let is_hidden = programs::hides_among_helpers(host.database, path, file);
        let why = if is_hidden { ", which hides among the helper programs of a package" } else { "" };
        let effect = whole_file(source, file)
            .saying(format!("{by} runs or reads this file{why}"))
            .critical_if(is_hidden);
        // A file among the system's programs stays root's code, even if only a user's job names it.
        let as_program = programs::facts(host, path, file, false);
        let is_run_by_root = as_program.iter().any(|fact| fact.is_run_by_root && fact.level > Level::Note);
        facts.push(Fact { is_run_by_root, ..fact(source, code, effect, &mut Lookups::new(file)) });
    }
    facts
}

/// Returns true for a link that adds nothing to its target, which is judged at its own path.
pub fn is_explained_link(host: Context<'_>, path: &HostPath, file: &HostFile) -> bool {
    let Some(target) = &file.target else { return false };
    let Some(place) = host.homes.place(path).filter(|place| place.is_configuration()) else { return false };

    let shipped_link = host.database.shipped(path);
    let shipped_target = host.database.shipped(target);
    let replaces_packaged_file = matches!(shipped_link, Some(Shipped::File(_) | Shipped::Forged));
    if replaces_packaged_file || units::opens_root_shell(target.as_str()) {
        return false;
    }

    let is_link_packaged = shipped_link.is_some();
    let is_target_packaged = matches!(shipped_target, Some(Shipped::File(_)));
    let is_target_in_same_place =
        host.homes.place(target).is_some_and(|other| other.is_read(target) && std::ptr::eq(place, other));
    if is_target_in_same_place {
        return place.links_enable || is_link_packaged && is_target_packaged;
    }

    // A package may link one of its configuration files into a folder of hooks. That file must be unchanged.
    if is_link_packaged && matches!(shipped_target, Some(Shipped::Conffile(_))) {
        return host.database.md5(target) == file.state.md5;
    }

    // A link to a program such as a shell would run that program as a hook.
    let is_target_system_program = shell::is_system_folder(target.split().0.as_str());
    let has_name_of_target = path.split().1 == target.split().1;
    let is_usual_link = is_link_packaged || place.links_enable || has_name_of_target;
    is_target_packaged && !is_target_system_program && is_usual_link
}

/// Parses a file with the grammar of its place, and returns a fact for each effect, that is, each thing that the file runs
/// or grants. An effect is stock if a package supplies it, and open if nothing explains it.
fn read(source: Source<'_>, place: &Place, file: &HostFile) -> Vec<Fact> {
    let md5 = source.host.database.md5(source.path);
    let is_packaged = md5.is_some() && md5 == file.state.md5;
    let mut file_effects = effects(source, place, file);

    // An effect counts as stock if one of the file's templates has it too.
    let mut stock = BTreeSet::new();
    if !is_packaged && file.target.is_none() && file_effects.iter().any(|effect| !effect.is_stock) {
        for template in templates(source.host, source.path) {
            let content = template.content.as_deref().unwrap_or_default();
            let file = HostFile {
                state: holdfast_guard_core::FileState {
                    mode: file.state.mode,
                    uid: file.state.uid,
                    ..template.state.clone()
                },
                content: Some(content.into()),
                target: None,
            };
            stock.extend(
                effects(Source { content, ..source }, place, &file).into_iter().map(|effect| effect.identity),
            );
        }
    }

    // Never quote the lines of a secret file, or of a link, which may lead to credentials.
    let is_private = place.is_secret || file.target.is_some();
    let mut lookups = Lookups::new(file);
    let lines = Vec::from_iter(source.content.split(|byte| *byte == b'\n'));
    let quote = |number: u64| Some(printable(lines.get(number as usize - 1)?.trim_ascii(), MAX_QUOTE_CHARS));

    let is_roots = applies_to_root(source.host, source.path);
    let convert = |mut effect: Effect| {
        effect.is_stock |= stock.contains(&effect.identity);
        effect.text.get_or_insert_with(|| place.text.into());
        let is_open = !is_packaged && !effect.is_stock;
        let quote = effect.line.filter(|_| is_open && !is_private).and_then(quote);
        effect.uses.retain(|_| is_open);
        let stands_alone = place.has_single_lines && !effect.affects_others;
        let is_run_by_root = is_roots && effect.is_run_by_root.unwrap_or(place.has_code);
        let fact = fact(source, place.code, effect, &mut lookups);
        // Advise against a restore: an earlier version of the whole file may give access back, or lack the accounts of
        // packages.
        let remedy = (place.is_secret && is_open && !fact.code.is_damage()).then(|| REVOKE.into());
        Fact { quote, remedy, stands_alone, is_run_by_root, ..fact }
    };
    file_effects.drain(..).map(convert).collect()
}

/// Returns false for a file that only its place in another user's home folder gives a meaning. The file's owner does not
/// decide, because an intruder chooses it.
fn applies_to_root(host: Context<'_>, path: &HostPath) -> bool {
    let roots = || Vec::from_iter(host.accounts.iter().filter(|account| account.uid == 0).cloned());
    host.homes.place(path).is_none() || Homes::new(&roots()).place(path).is_some()
}

/// Returns the intact packaged files from which a script or an administrator may have copied this one.
fn templates(host: Context<'_>, path: &HostPath) -> Vec<HostFile> {
    let name = path.split().1;
    let mut candidates = host.database.templates(name).to_vec();
    candidates.extend(host.homes.of(path).map(|_| HostPath::new(format!("/etc/skel/{name}"))));
    // A file in /etc overrides the one with the same path in /usr/lib.
    let overridden = path
        .as_str()
        .strip_prefix("/etc/")
        .map(|rest| ["/usr/lib", "/lib"].map(|top| HostPath::new(format!("{top}/{rest}"))));
    candidates.extend(overridden.into_iter().flatten());
    candidates.iter().filter_map(|candidate| packaged(host, candidate)).collect()
}

/// Reads a file if it equals its package's checksum.
fn packaged(host: Context<'_>, path: &HostPath) -> Option<HostFile> {
    let md5 = host.database.md5(path)?;
    host.tree.read(path).ok()?.filter(|file| file.state.md5 == Some(md5))
}

fn effects(source: Source<'_>, place: &Place, file: &HostFile) -> Vec<Effect> {
    let effects = match place.grammar {
        Grammar::Text | Grammar::Binary => return Vec::new(),
        Grammar::Program if file.state.mode & 0o111 == 0 => {
            let text = format!("{}, once it is executable", place.text);
            return vec![Effect {
                uses: Vec::new(),
                ..whole_file(source, file).saying(text).at(Level::Note)
            }];
        }
        Grammar::Program | Grammar::Content => return vec![whole_file(source, file)],
        _ if file.state.is_large || file.state.uid != 0 && file.state.size > MAX_USER_BYTES => None,
        Grammar::SystemCrontab => Some(cron::effects(None, source.content)),
        Grammar::UserCrontab => Some(cron::effects(Some(source.path.split().1), source.content)),
        Grammar::Keywords(words) => Some(lines::matching(source.content, |line| lines::has_any(line, words))),
        Grammar::Lines(is_effect) => Some(lines::matching(source.content, is_effect)),
        Grammar::Parsed(parse) => Some(parse(&source)),
    };

    let limit = if file.state.uid == 0 { MAX_EFFECTS } else { MAX_USER_EFFECTS };
    // An intruder must not be able to hide a critical effect by making the file long.
    let too_long = || {
        whole_file(source, file).saying("the file is too long to list its effects".into()).at(Level::Critical)
    };
    effects
        .filter(|effects| effects.iter().filter(|it| !it.is_stock).count() <= limit)
        .unwrap_or_else(|| vec![too_long()])
}

/// Makes one effect of a whole file. Its identity leaves out the comments of a script, but includes the owner and whether
/// everybody may write the file.
fn whole_file(source: Source<'_>, file: &HostFile) -> Effect {
    let script = str::from_utf8(source.content)
        .ok()
        .filter(|text| !file.state.is_large && !text.contains(['\0', '\r']));

    let is_code = |(at, line): &(usize, &str)| {
        let names_interpreter = *at == 0 && line.starts_with("#!");
        // Python reads its encoding from a comment.
        let names_encoding = *at < 2 && line.contains("coding");
        let is_statement = !line.trim_ascii().is_empty() && !line.trim_ascii().starts_with('#');
        names_interpreter || names_encoding || is_statement
    };
    let code =
        script.map(|text| Vec::from_iter(text.split('\n').enumerate().filter(is_code).map(|(_, line)| line)));
    let content = code.as_ref().map_or(file.state.sha256.clone(), |code| code.join("\n"));

    // In another language, "|" is no pipe, but a text may still hold the command for a download.
    let joined = content.replace("\\\n", " ");
    let lines = Vec::from_iter(joined.lines());
    let has_hidden_code = if pipes::is_shell_script(&content) {
        let mut commands = lines.iter().zip(pipes::here_texts(&lines)).filter(|(_, is_text)| !is_text);
        commands.any(|(line, _)| shell::hidden_code(line).is_some())
    } else {
        lines.iter().any(|line| shell::executed_download(line).is_some())
    };

    let own = Use::Read(source.path.to_string());
    Effect {
        identity: format!("{} {} {content}", file.state.uid, file.state.mode & 0o002),
        uses: [own]
            .into_iter()
            .chain(code.iter().flatten().flat_map(|line| shell::uses(line.trim_start_matches("#!"))))
            .collect(),
        ..Effect::default()
    }
    .critical_if(code.is_some() && has_hidden_code)
}

fn fingerprint(path: &HostPath, identity: &str) -> Fingerprint {
    Fingerprint::of(&[path.as_str().as_bytes(), identity.as_bytes()])
}

/// The search for the files that the effects of one file use.
struct Lookups {
    /// Number of paths that may still be looked up.
    left: usize,
    /// The files that a bare name may stand for, by that name.
    on_path: OnceCell<BTreeMap<String, Vec<HostPath>>>,
}

impl Lookups {
    fn new(file: &HostFile) -> Lookups {
        let left = if file.state.uid == 0 { MAX_LOOKUPS } else { MAX_USER_LOOKUPS };
        Lookups { left, on_path: OnceCell::new() }
    }

    /// Returns every file of this name on the PATH. The guard cannot know which PATH a command will get.
    fn find(&self, source: Source<'_>, name: &str) -> &[HostPath] {
        let list = || {
            let mut files = BTreeMap::<String, Vec<HostPath>>::new();
            for folder in shell::path_folders(source.content) {
                for file in source.host.tree.list(&folder).unwrap_or_default().0 {
                    files.entry(file.split().1.into()).or_default().push(file);
                }
            }
            files
        };
        self.on_path.get_or_init(list).get(name).map_or(&[], Vec::as_slice)
    }
}

/// Turns an effect into a fact, and finds the files that it uses.
fn fact(source: Source<'_>, code: FindingCode, effect: Effect, lookups: &mut Lookups) -> Fact {
    let Effect { line, identity, text, level, uses, is_stock, .. } = effect;

    // A pattern stands for itself and for the files that match it now.
    let expand = |used: Use| match &used {
        _ if !used.word().contains('/') => {
            lookups.find(source, used.word()).iter().map(|it| used.of(it)).collect()
        }
        Use::Read(pattern) if pattern.contains('*') => {
            let pattern = HostPath::new(pattern);
            let (folder, name) = pattern.split();
            let files = source.host.tree.list(&folder).unwrap_or_default().0.into_iter();
            let files = files.filter(|file| matches_name(name, file.split().1) && !is_backup(file.split().1));
            [used].into_iter().chain(files.map(|file| Use::Read(file.to_string()))).collect()
        }
        _ => vec![used],
    };

    let uses = Vec::from_iter(BTreeSet::from_iter(uses).into_iter().flat_map(expand).take(lookups.left));
    lookups.left -= uses.len();
    let programs =
        uses.iter().filter_map(|used| followed(source, used)).filter(|path| !path.as_str().contains('*'));

    let code = effect.code.unwrap_or(code);
    let level = level.unwrap_or(Level::Warning);
    Fact {
        line,
        programs: programs.map(|path| path.to_string()).collect(),
        is_stock,
        ..Fact::new(code, fingerprint(source.path, &identity), level, text.unwrap_or_default())
    }
}

/// Returns the path of a file that a command uses, unless it is data or a packaged program.
fn followed(Source { host, path: by, .. }: Source<'_>, used: &Use) -> Option<HostPath> {
    let word = used.word();

    // Expand `~` to the home that holds the file, or to that of the account after which the file is named.
    let home = || {
        let owner = host.accounts.iter().find(|account| account.name == by.split().1);
        host.homes.of(by).or(owner.map(|owner| owner.home.clone()))
    };
    let path = match word.strip_prefix('~') {
        Some(rest) => HostPath::new(format!("{}{rest}", home()?)),
        None => HostPath::new(word),
    };
    let path = host.database.canonical(path);

    let is_system = matches!(host.database.shipped(&path), Some(Shipped::File(_) | Shipped::Listed));
    if is_system || path.is_within_any(&["/proc", "/sys", "/dev"]) && !path.is_within_any(&["/dev/shm"]) {
        return None;
    }

    // A file that is read always counts. One that is run counts unless it is known not to be executable, and a mere
    // argument only if it is executable.
    let about = host.tree.metadata(&path).ok().flatten();
    let is_executable = about.as_ref().map(|about| std::os::unix::fs::MetadataExt::mode(about) & 0o111 != 0);
    let is_followed = match used {
        _ if about.is_some_and(|about| !about.is_file()) => false,
        Use::Read(_) => true,
        Use::Run(_) => is_executable != Some(false),
        Use::Named(_) => is_executable == Some(true),
    };

    // Skip a link in a system folder that leads to a packaged program.
    let is_alternative = || {
        host.tree
            .target(&path)
            .is_some_and(|target| matches!(host.database.shipped(&target), Some(Shipped::File(_))))
    };
    let (folder, _) = path.split();
    if !is_followed || (shell::is_system_folder(folder.as_str()) && is_alternative()) {
        return None;
    }
    Some(path)
}
