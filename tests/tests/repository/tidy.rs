//! Checks the repository's conventions: dependency layers, banned calls, file sizes, module docs, and
//! references in documents.
//!
//! The checks work on text, not on syntax trees. A rule that needs more belongs in the clippy configuration.

mod documents;
mod host_names;
mod tuples;

use std::collections::{BTreeMap, BTreeSet};
use std::path::{Path, PathBuf};

/// Maximum number of lines of code in a source file. Tests, comments and blank lines do not count.
const LINES_MAX: usize = 700;
/// Directories that are not checked.
const SKIPPED_FOLDERS: &[&str] = &[".git", "target", ".holdfast", "node_modules", "testdata", "corpus"];

/// Dependency layers from the bottom up. A package may depend only on packages in lower layers.
const LAYERS: &[&[&str]] = &[
    &["terraform-provider-holdfast"],
    &["holdfast-types", "holdfast-checksum", "holdfast-settings", "holdfast-backup-core", "holdfast-text"],
    &[
        "holdfast-alarm",
        "holdfast-liveness",
        "holdfast-placement",
        "holdfast-vm",
        "holdfast-import",
        "holdfast-scsi",
        "holdfast-nbd",
        "holdfast-replication",
        "holdfast-store",
    ],
    &["holdfast-cluster", "holdfast-iscsi", "holdfast-events", "holdfast-guard-core"],
    &["holdfast-engine", "holdfast-why", "holdfast-director"],
    &["holdfast-agent", "holdfast-health", "holdfast-netcheck"],
    &["holdfast-procedures"],
    &["holdfast-subprocess", "holdfast-nbd-client"],
    &["holdfast-atomic", "holdfast-bridges"],
    &[
        "holdfast-disk",
        "holdfast-journal",
        "holdfast-net",
        "holdfast-evidence",
        "holdfast-grammar",
        "holdfast-model",
    ],
    &[
        "holdfast-consensus",
        "holdfast-data",
        "holdfast-qemu",
        "holdfast-api",
        "holdfast-backup",
        "holdfast-diagnose",
        "holdfast-guard",
        "holdfast-recorder",
    ],
    &["holdfast-worker"],
    &["holdfast-host", "holdfast-backup-worker", "holdfast-cli"],
    &["holdfast-storage", "holdfast-image-files"],
    &["holdfast-access", "holdfast-vms"],
    &["holdfast-imports", "holdfast-backups", "holdfast-observe", "holdfast-server"],
    &["holdfast-operations"],
    &["holdfast-daemon"],
    &[
        "holdfast",
        "holdfast-scale",
        "holdfast-sim",
        "holdfast-cluster-sim",
        "holdfast-powercut",
        "holdfast-fuzz",
    ],
    &["holdfast-tests"],
    &["holdfast-bench", "holdfast-incident"],
];

/// Packages, each with the packages that it must not link, not even through others.
const NEVER_LINKED: &[(&str, &[&str])] = &[
    ("holdfast-api", &["axum", "holdfast-cluster"]),
    ("holdfast-cli", &["holdfast-cluster"]),
    ("holdfast", &["rustic_core"]),
];

/// Maximum number of fields of a struct in the shell that other modules change.
const CHANGED_FIELDS_MAX: usize = 8;

/// Names that are banned in the core, each with its replacement.
const BANNED_IN_CORE: &[(&str, &str)] = &[
    ("std::time", "holdfast_types::Time, given with each input"),
    ("Instant", "holdfast_types::Time, given with each input"),
    ("SystemTime", "holdfast_types::Time, given with each input"),
    ("std::fs", "an order to the shell (DiskOrder)"),
    ("std::net", "an output to the shell (Send)"),
    ("std::thread", "nothing: the core has one thread, the caller's"),
    ("std::env", "a field of the part's configuration"),
    ("tokio", "nothing: the core is synchronous"),
    ("HashMap", "BTreeMap: hash order differs between runs"),
    ("HashSet", "BTreeSet: hash order differs between runs"),
    ("rand::", "a number given by the shell"),
    ("println!", "an event in the outputs"),
];

/// Folders in `shell` whose code runs on the control thread.
const CONTROL_THREAD: &str =
    "host storage access image-files vms imports backups observe operations server daemon/src/dispatch";

/// Sources whose code runs on the liveness thread.
const LIVENESS_THREAD: &[&str] = &[
    "shell/host/src/liveness/",
    "shell/consensus/src/director.rs",
    "shell/consensus/src/heartbeat.rs",
    "shell/consensus/src/lead.rs",
    "shell/consensus/src/network.rs",
    "shell/consensus/src/pre_vote.rs",
    "shell/net/src/listen.rs",
    "shell/net/src/relay.rs",
];

/// Constructs that are banned on the liveness thread, each with its replacement.
const BANNED_ON_LIVENESS_THREAD: &[(&str, &str)] = &[
    ("Services", "a message to the control thread (PeerWork)"),
    ("Shared", "a message to the control thread (PeerWork)"),
    ("fs::", "the control thread, or a blocking task"),
    ("File::", "the control thread, or a blocking task"),
    ("atomic::write", "the control thread, or a blocking task"),
    ("process::Command", "the control thread"),
    ("thread::sleep", "tokio::time::sleep"),
    (".blocking_", "the asynchronous form of the call"),
    ("println!", "tracing, which never waits"),
    (".segments", "the planner (shell/consensus/src/planner.rs)"),
    (".volumes", "the planner (shell/consensus/src/planner.rs)"),
    (".vms", "the planner (shell/consensus/src/planner.rs)"),
    ("Leader::", "the planner (shell/consensus/src/planner.rs)"),
    (".decide(", "the planner (shell/consensus/src/planner.rs)"),
];

/// Constructs that are banned in all source files, each with its replacement.
const BANNED_ANYWHERE: &[(&str, &str)] = &[
    ("todo!", "finished code"),
    ("unimplemented!", "finished code"),
    ("dbg!(", "tracing"),
    ("static mut", "a type that is Sync"),
];

/// Ways to reset or switch off a host: system calls, programs, devices and systemd settings.
const HOST_RESETS: &[&str] = &[
    "reboot(",
    "SYS_reboot",
    "RebootCommand",
    "\"reboot\"",
    "\"poweroff\"",
    "\"halt\"",
    "\"kexec\"",
    "new(\"shutdown\")",
    "\"ipmitool\"",
    "sysrq",
    "/dev/watchdog",
    "systemctl reboot",
    "systemctl poweroff",
    "restart-host",
    "FailureAction",
    "SuccessAction",
    "StartLimitAction",
    "JobTimeoutAction",
];

/// Paths that may contain unsafe code. Each unsafe block must explain why it is sound.
const UNSAFE_ALLOWED: &[&str] = &[
    "shell/disk/",
    "shell/net/src/tcp_info.rs",
    "shell/bridges/src/probes/clock.rs",
    "shell/bridges/src/probes/sys.rs",
    "tools/guard/src/sensors/sys.rs",
    "tests/cluster-sim/src/kernel/sys.rs",
    "tests/src/libiscsi.rs",
    "tests/src/tap.rs",
    "bench/src/interrupt.rs",
];

/// Words that must not begin a doc comment, because they hide its subject.
const BANNED_OPENINGS: &[&str] =
    &["Who", "Whoever", "Whom", "Whose", "What", "Whatever", "One", "That", "Of", "Such"];

struct Source {
    path: String,
    text: String,
}

fn root() -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR")).parent().expect("tests/ lies in the tree").to_owned()
}

fn collect(dir: &Path, wanted: &dyn Fn(&str) -> bool, into: &mut Vec<Source>) {
    let mut entries: Vec<_> = std::fs::read_dir(dir).expect("the tree can be read").flatten().collect();
    entries.sort_by_key(std::fs::DirEntry::file_name);
    for entry in entries {
        let name = entry.file_name().to_string_lossy().into_owned();
        let kind = entry.file_type().expect("the tree can be read");
        if kind.is_dir() && !SKIPPED_FOLDERS.contains(&name.as_str()) && !name.starts_with("target") {
            collect(&entry.path(), wanted, into);
        } else if kind.is_file() && wanted(&name) {
            let path = entry.path();
            let Ok(text) = std::fs::read_to_string(&path) else { continue };
            let relative =
                path.strip_prefix(root()).expect("it lies in the tree").to_string_lossy().into_owned();
            into.push(Source { path: relative, text });
        }
    }
}

fn files(ends: &[&str]) -> Vec<Source> {
    let mut found = Vec::new();
    collect(&root(), &|name| ends.iter().any(|e| name.ends_with(e)), &mut found);
    assert!(found.len() > 3, "found nothing to judge");
    found
}

fn is_test(path: &str) -> bool {
    path.contains("/tests/")
        || path.contains("/testing")
        || path.ends_with("tests.rs")
        || path.contains("/examples/")
}

/// Returns the lines of a file without its tests and comments, as (line number, line).
fn code(source: &Source) -> Vec<(usize, &str)> {
    let lines = source.text.lines().enumerate().map(|(i, l)| (i + 1, l));
    let body = lines.take_while(|(_, l)| !l.starts_with("#[cfg(test)]") && !l.starts_with("mod tests {"));
    body.filter(|(_, l)| !l.trim_start().starts_with("//")).collect()
}

fn assert_no_violations(rule: &str, broken: Vec<String>) {
    assert!(broken.is_empty(), "{rule}:\n  {}", broken.join("\n  "));
}

#[test]
fn packages_depend_only_on_lower_layers() {
    let layer: BTreeMap<&str, usize> =
        LAYERS.iter().enumerate().flat_map(|(i, names)| names.iter().map(move |n| (*n, i))).collect();
    let mut broken = Vec::new();
    for manifest in files(&["Cargo.toml"]) {
        let Some(name) = manifest.text.lines().find_map(|l| l.strip_prefix("name = ")) else { continue };
        let name = name.trim_matches('"');
        let Some(own_layer) = layer.get(name) else {
            broken.push(format!("{}: {name} has no layer; give it one in this test", manifest.path));
            continue;
        };
        let mut section = "";
        for line in manifest.text.lines() {
            if line.starts_with('[') {
                section = line;
            }
            let used = line.split(['.', ' ', '=']).next().unwrap_or_default();
            // Dev-dependencies are exempt.
            let is_internal_dependency =
                section == "[dependencies]" && used.starts_with("holdfast-") && used != name;
            if is_internal_dependency && layer.get(used).is_none_or(|used_layer| used_layer >= own_layer) {
                broken.push(format!(
                    "{}: {name} depends on {used}, which is not on a lower layer",
                    manifest.path
                ));
            }
            if section == "[dependencies]" && manifest.path.starts_with("core/") && line.starts_with("tokio")
            {
                broken.push(format!("{}: the core is synchronous and knows no tokio", manifest.path));
            }
        }
    }
    assert_no_violations("an arrow points up (docs/architecture.md)", broken);
}

/// `Cargo.lock` lists the dependencies of all features and tests, so this errs on the strict side.
#[test]
fn no_package_links_what_it_must_do_without() {
    let lock = std::fs::read_to_string(root().join("Cargo.lock")).expect("Cargo.lock is there");
    let mut uses: BTreeMap<&str, Vec<&str>> = BTreeMap::new();
    for package in lock.split("[[package]]").skip(1) {
        let used = package.lines().filter_map(|line| line.strip_prefix(" \"")?.split([' ', '"']).next());
        uses.entry(package.split('"').nth(1).expect("a package has a name")).or_default().extend(used);
    }
    let mut broken = Vec::new();
    for (package, banned) in NEVER_LINKED {
        assert!(banned.iter().all(|name| uses.contains_key(name)), "a package of {banned:?} is gone");
        let mut seen = BTreeSet::new();
        let mut open = vec![*package];
        while let Some(user) = open.pop() {
            for used in uses[user].iter().filter(|used| seen.insert(**used)) {
                broken
                    .extend(banned.contains(used).then(|| format!("{package} links {used} through {user}")));
                open.push(used);
            }
        }
    }
    assert_no_violations("a package links too much (docs/architecture.md)", broken);
}

/// clippy sees a library or a program only when its unit tests are built (tests/rustc.sh).
#[test]
fn no_target_turns_off_its_unit_tests() {
    let turns_them_off =
        |source: &Source| source.text.lines().any(|line| line.replace(' ', "") == "test=false");
    let broken = files(&["Cargo.toml"]).into_iter().filter(turns_them_off).map(|source| source.path);
    assert_no_violations("a target has `test = false`, so clippy would skip it", broken.collect());
}

/// Returns the names of the fields that a file assigns to, or whose collections it changes.
fn changed_fields(source: &Source) -> BTreeSet<&str> {
    let changes = [" = ", " += ", " -= ", ".insert(", ".remove(", ".push(", ".take("];
    let places = changes.iter().flat_map(|how| source.text.match_indices(how));
    places.filter_map(|(at, _)| Some(source.text[..at].rsplit_once('.')?.1)).collect()
}

/// A visible field counts as changed if it is a lock, an atomic or a channel, or if another file of its crate assigns
/// to a field of that name. A field whose own type guards its state with methods does not count.
#[test]
fn no_struct_in_the_shell_has_many_fields_that_other_modules_change() {
    let mut sources = files(&[".rs"]);
    sources.retain(|source| source.path.starts_with("shell/") && !is_test(&source.path));
    let changed_by_file = Vec::from_iter(sources.iter().map(|source| (source, changed_fields(source))));

    let mut broken = Vec::new();
    for source in &sources {
        let is_sibling = |other: &Source| {
            // A path has the form `shell/CRATE/...`.
            let is_same_crate = other.path.split('/').nth(1) == source.path.split('/').nth(1);
            is_same_crate && other.path != source.path
        };
        let is_changed = |(name, kind): &(&str, &str)| {
            let shared_types = ["Mutex<", "RwLock<", "Cell<", "Atomic", "Notify", "Sender<"];
            let is_shared = shared_types.iter().any(|shared| kind.contains(shared));
            is_shared
                || changed_by_file.iter().any(|(other, changed)| changed.contains(name) && is_sibling(other))
        };

        // An unindented closing brace ends an item. Its visible fields are the lines of the form `pub name: Type`.
        for item in code(source).split(|(_, line)| *line == "}") {
            let fields = item
                .iter()
                .filter_map(|(_, line)| line.strip_prefix("    pub")?.split_once(' ')?.1.split_once(": "));
            let fields: Vec<_> = fields.filter(|(name, _)| !name.contains(' ')).collect();
            if fields.len() > CHANGED_FIELDS_MAX {
                let changed: Vec<_> = fields.into_iter().filter(is_changed).map(|(name, _)| name).collect();
                if changed.len() > CHANGED_FIELDS_MAX {
                    broken.push(format!("{}: {changed:?}", source.path));
                }
            }
        }
    }
    assert_no_violations("give this state to the modules that change it", broken);
}

#[test]
fn the_core_is_deterministic_and_does_no_io() {
    let mut broken = Vec::new();
    for source in files(&[".rs"]).iter().filter(|s| s.path.starts_with("core/")) {
        let unsafe_forbidden = source.text.contains("#![forbid(unsafe_code)]");
        if source.path.ends_with("src/lib.rs")
            && !unsafe_forbidden
            && !source.path.starts_with("core/checksum/")
        {
            broken.push(format!("{}: lacks #![forbid(unsafe_code)]", source.path));
        }
        if is_test(&source.path) {
            continue;
        }
        for (number, line) in code(source) {
            for (banned, instead) in BANNED_IN_CORE.iter().filter(|(b, _)| has_word(line, b)) {
                broken.push(format!("{}:{number}: {banned}; use {instead}", source.path));
            }
        }
    }
    assert_no_violations("the core is deterministic and does no I/O", broken);
}

#[test]
fn nothing_slow_runs_on_the_liveness_thread() {
    let sources = files(&[".rs"]);
    let mut broken = Vec::new();
    for start in LIVENESS_THREAD {
        let judged: Vec<_> = sources.iter().filter(|source| source.path.starts_with(start)).collect();
        assert!(!judged.is_empty(), "{start} is gone: name its successor in this test");
        for (source, (number, line)) in judged.iter().flat_map(|s| code(s).into_iter().map(move |l| (s, l))) {
            for (banned, instead) in BANNED_ON_LIVENESS_THREAD.iter().filter(|(b, _)| line.contains(b)) {
                broken.push(format!("{}:{number}: {banned}; use {instead}", source.path));
            }
        }
    }
    assert_no_violations(
        "this would delay heartbeats (docs/design/control-plane.md#the-liveness-thread)",
        broken,
    );
}

#[test]
fn the_control_thread_starts_no_program_and_uses_no_data_file_itself() {
    let banned =
        [".spawn()", ".output()", ".status().await.is_ok", ".dir.load_", ".dir.save_", ".dir.remove_"];
    let mut broken = Vec::new();
    for source in files(&[".rs"])
        .iter()
        .filter(|it| CONTROL_THREAD.split(' ').any(|name| it.path.starts_with(&format!("shell/{name}/"))))
    {
        let lines =
            code(source).into_iter().filter(|(_, line)| banned.iter().any(|call| line.contains(call)));
        broken.extend(lines.map(|(number, _)| format!("{}:{number}", source.path)));
    }
    assert_no_violations("the system disk may hang; use program::spawn or with_dir", broken);
}

/// Returns true if the line contains `word` other than as part of a longer identifier.
fn has_word(line: &str, word: &str) -> bool {
    let name = |c: char| c.is_alphanumeric() || c == '_';
    line.match_indices(word).any(|(i, _)| {
        let before = line[..i].chars().next_back().is_some_and(name);
        let after = word.ends_with(name) && line[i + word.len()..].chars().next().is_some_and(name);
        !before && !after
    })
}

/// Holdfast fences in the storage, and promises never to reset a host. The analyser in `tools/` is exempt,
/// because it looks for these words in the logs of other software. The only reboot is the orderly one that an
/// administrator orders with `cluster update`, and only the module that follows those orders can ask for it.
#[test]
fn nothing_in_the_product_can_reset_a_host() {
    let is_product = |source: &&Source| {
        let folders = ["core/", "shell/", "bin/", "packaging/"];
        folders.iter().any(|folder| source.path.starts_with(folder)) && !is_test(&source.path)
    };
    let mut broken = Vec::new();
    let sources = files(&[".rs", ".service", ".socket", ".rules", "inst", "prerm", "postrm", "update"]);
    for source in sources.iter().filter(is_product) {
        for (number, line) in code(source) {
            // This entry of a table only suggests `vm restart` to somebody who has typed `vm reboot`.
            if line.trim() == r#"(&["reboot"], &["restart"]),"# {
                continue;
            }
            let allowed = match source.path.as_str() {
                "packaging/update" => ["systemctl reboot ||", "restart-host)"].as_slice(),
                "shell/host/src/membership/update_orders.rs" => &["UpdateAction::Reboot { from } if"],
                _ => &[],
            };
            if allowed.iter().any(|start| line.trim().starts_with(start)) {
                continue;
            }
            for reset in HOST_RESETS.iter().filter(|reset| line.contains(**reset)) {
                broken.push(format!("{}:{number}: {reset}", source.path));
            }
        }
    }
    assert_no_violations("no host is ever reset (README.md)", broken);
}

#[test]
fn nothing_unfinished_is_in_the_tree() {
    let mut broken = Vec::new();
    for source in files(&[".rs"]).iter().filter(|s| !s.path.ends_with("tidy.rs")) {
        for (number, line) in source.text.lines().enumerate() {
            for (banned, instead) in BANNED_ANYWHERE.iter().filter(|(b, _)| has_word(line, b)) {
                broken.push(format!("{}:{}: {banned}; wanted: {instead}", source.path, number + 1));
            }
        }
    }
    assert_no_violations("unfinished or debugging code", broken);
}

#[test]
fn an_unwrap_has_a_comment_that_proves_it() {
    let mut broken = Vec::new();
    for source in files(&[".rs"]).iter().filter(|s| !is_test(&s.path) && !s.path.starts_with("tests/")) {
        let lines: Vec<&str> = source.text.lines().collect();
        for (number, line) in code(source) {
            let above = number >= 2 && lines[number - 2].trim_start().starts_with("//");
            if line.contains(".unwrap()") && !line.contains("//") && !above {
                broken.push(format!("{}:{number}: unwrap() without a comment that proves it", source.path));
            }
        }
    }
    assert_no_violations("say why it cannot fail, in a comment or as the text of expect()", broken);
}

#[test]
fn unsafe_code_stays_where_it_is_allowed_and_says_why_it_is_sound() {
    let mut broken = Vec::new();
    for source in files(&[".rs"]).iter().filter(|s| !s.path.ends_with("tidy.rs")) {
        let lines: Vec<&str> = source.text.lines().collect();
        for (number, line) in lines.iter().enumerate() {
            let code = line.split("//").next().unwrap_or_default();
            if !(["unsafe {", "unsafe impl", "unsafe fn", "unsafe extern"].iter().any(|w| has_word(code, w)))
            {
                continue;
            }
            if !UNSAFE_ALLOWED.iter().any(|a| source.path.starts_with(a)) {
                broken.push(format!("{}:{}: unsafe code is not allowed here", source.path, number + 1));
            }
            let near = lines[number.saturating_sub(8)..=number]
                .iter()
                .any(|l| l.contains("SAFETY") || l.contains("# Safety"));
            if !near {
                broken.push(format!("{}:{}: no SAFETY comment", source.path, number + 1));
            }
        }
    }
    assert_no_violations("unsafe code", broken);
}

#[test]
fn no_file_exceeds_the_line_limit() {
    let sources = files(&[".rs"]);
    let judged = sources.iter().filter(|s| !is_test(&s.path));
    let lines_of_code = |s: &Source| code(s).iter().filter(|(_, line)| !line.trim().is_empty()).count();
    let long = judged.map(|s| (s, lines_of_code(s))).filter(|(_, lines)| *lines > LINES_MAX);
    let broken =
        long.map(|(s, lines)| format!("{}: {lines} lines of code, at most {LINES_MAX}", s.path)).collect();
    assert_no_violations("split it by ideas", broken);
}

#[test]
fn every_source_file_has_module_documentation() {
    let mut broken = Vec::new();
    // Skip `tests.rs` files. They count as part of the module that they test, and need no module doc of their
    // own.
    for source in files(&[".rs"]).iter().filter(|s| !s.path.ends_with("/tests.rs")) {
        let first = source.text.lines().find(|l| !l.trim().is_empty() && !l.starts_with("#!["));
        if !first.is_some_and(|l| l.starts_with("//!")) {
            broken.push(format!("{}: begin with a //! paragraph: what it is, what it promises", source.path));
        }
    }
    assert_no_violations("module documentation", broken);
}

#[test]
fn every_public_type_is_documented() {
    let mut broken = Vec::new();
    for source in files(&[".rs"]).iter().filter(|s| !is_test(&s.path)) {
        let mut documented = false;
        let mut in_attribute = false;
        for (number, line) in source.text.lines().enumerate() {
            if !documented && ["pub struct ", "pub enum ", "pub trait "].iter().any(|k| line.starts_with(k)) {
                broken.push(format!("{}:{}: {line}", source.path, number + 1));
            }
            // Skip attributes between the comment and the type. They may span several lines.
            if in_attribute || line.starts_with("#[") {
                in_attribute = !line.ends_with(']');
            } else {
                documented = line.starts_with("///");
            }
        }
    }
    assert_no_violations("a public type needs a doc comment", broken);
}

/// Returns the pronoun with which a line of a doc comment begins, if any.
fn opening_pronoun(line: &str) -> Option<&str> {
    let text = ["///", "//!", "/**"].iter().find_map(|marker| line.trim_start().strip_prefix(marker))?;
    let word = text.trim_start().split(|c: char| !c.is_alphanumeric() && c != '-').next()?;
    BANNED_OPENINGS.contains(&word).then_some(word)
}

#[test]
fn doc_comments_name_their_subject() {
    assert_eq!(opening_pronoun("    /// Of this kind; any when not given."), Some("Of"));
    assert_eq!(opening_pronoun("//! Who."), Some("Who"));
    assert_eq!(opening_pronoun("/// Offset in bytes."), None);
    assert_eq!(opening_pronoun("/// One-way delay."), None);
    let mut broken = Vec::new();
    for source in files(&[".rs", ".ts", ".tsx"]) {
        for (number, line) in source.text.lines().enumerate() {
            if let Some(word) = opening_pronoun(line) {
                broken.push(format!("{}:{}: begins with {word:?}", source.path, number + 1));
            }
        }
    }
    assert_no_violations(
        "begin with a noun, or with a verb for a function (CONTRIBUTING.md, Language)",
        broken,
    );
}

#[test]
fn no_file_names_a_registry_or_a_path_of_someones_machine() {
    // The strings are split, so that this file does not violate its own rule.
    let banned = [
        concat!("crates", ".io"),
        concat!("pypi", ".org"),
        concat!("npmjs", ".org"),
        concat!("deb.debian", ".org"),
        concat!("/home", "/"),
        concat!("/root", "/"),
        concat!("/wo", "rk/"),
    ];
    let mut broken = Vec::new();
    for source in files(&[".rs", ".md", ".toml", ".sh", ".service", ".socket", "x", "run"]) {
        for (number, line) in source.text.lines().enumerate() {
            // Allow absolute paths under `tools/`, whose sample logs contain paths from the hosts that
            // produced them.
            let sample = source.path.starts_with("tools/");
            for word in banned.iter().filter(|b| line.contains(**b) && !(sample && b.starts_with('/'))) {
                broken.push(format!("{}:{}: {word}", source.path, number + 1));
            }
        }
    }
    assert_no_violations("hosts and paths that are not ours to name", broken);
}

/// Returns true if every `AND` group of a licence expression has an allowed `OR` alternative.
fn is_allowed(expression: &str, allowed: &[&str]) -> bool {
    let plain = expression.replace(['(', ')'], "").replace('/', " OR ");
    plain.split(" AND ").all(|group| group.split(" OR ").any(|licence| allowed.contains(&licence.trim())))
}

/// Every dependency must have a licence that `deny.toml` allows, and none may come from git. This is a quick
/// substitute for cargo-deny, which takes minutes to build and runs in `./x lint`.
#[test]
fn every_dependency_may_be_shipped_and_comes_from_the_registry() {
    let deny = std::fs::read_to_string(root().join("deny.toml")).expect("deny.toml is there");
    let (_, list) = deny.split_once("\nallow = [").expect("it lists licences");
    let allowed: Vec<&str> =
        list.split(']').next().unwrap_or_default().split('"').skip(1).step_by(2).collect();
    let cargo = std::env::var_os("CARGO").unwrap_or_else(|| "cargo".into());
    let mut metadata = std::process::Command::new(cargo);
    metadata.args(["metadata", "--format-version", "1", "--locked"]);
    metadata.args(["--filter-platform", "x86_64-unknown-linux-gnu"]).current_dir(root());
    let output = metadata.output().expect("cargo runs");
    let metadata: serde_json::Value =
        serde_json::from_slice(&output.stdout).expect("cargo knows its packages");
    let packages = metadata["packages"].as_array().expect("a list");
    assert!(packages.len() > 100 && allowed.len() > 5);
    let mut broken = Vec::new();
    for package in packages {
        let text = |field: &str| package[field].as_str().unwrap_or_default().to_owned();
        let exception = format!("{{ crate = {:?}, allow = [{:?}] }}", text("name"), text("license"));
        if !is_allowed(&text("license"), &allowed) && !deny.contains(&exception) {
            broken.push(format!("{}: the licence {:?}", text("name"), text("license")));
        }
        if text("source").starts_with("git") {
            broken.push(format!("{}: from {}", text("name"), text("source")));
        }
    }
    assert_no_violations("dependencies that deny.toml does not allow", broken);
}

/// Imports of types and lazy imports count for the layers. They form no circle, because they do not run when a file loads.
#[test]
fn the_consoles_files_import_only_downwards() {
    let source = root().join("console/src").canonicalize().expect("the folder exists");
    let layer = |module: &str| match module.split('/').next() {
        Some("shared") => 0,
        Some("actions") => 1,
        Some("pages" | "machine") => 2,
        _ if module == "main" => 3,
        _ => panic!("{module} is in no layer (console/README.md)"),
    };

    let mut files = Vec::new();
    paths_below(&source, &mut files);
    let mut loads = std::collections::BTreeMap::<String, Vec<String>>::new();
    for file in files {
        let relative = file.strip_prefix(&source).expect("it lies there").to_string_lossy();
        let module = relative.split('.').next().expect("it has a name");
        let folder = module.rsplit_once('/').map_or(String::new(), |(folder, _)| format!("{folder}/"));
        let loaded = loads.entry(module.into()).or_default();

        for line in std::fs::read_to_string(&file).expect("it is text").lines() {
            for path in line.split('"').filter_map(|part| part.strip_suffix(".js")) {
                let in_folder = path.strip_prefix("./").map(|name| format!("{folder}{name}"));
                let Some(other) = in_folder.or(path.strip_prefix("../").map(String::from)) else { continue };
                assert!(layer(&other) <= layer(module), "{module} imports {other} from a higher layer");
                if !line.starts_with("import type") && !line.contains("import(") {
                    loaded.push(other);
                }
            }
        }
    }

    // Remove the files whose imports are all gone. The rest is in a circle, or depends on one.
    while let Some(leaf) = loads.iter().find(|(_, all)| !all.iter().any(|it| loads.contains_key(it))) {
        loads.remove(&leaf.0.clone());
    }
    assert!(loads.is_empty(), "some of these files import each other in a circle: {:?}", loads.keys());
}

#[test]
fn the_console_is_compiled_of_the_sources_beside_it() {
    let console = root().join("console");
    let said = std::fs::read_to_string(console.join("dist/SOURCES")).expect("console/build.sh writes it");
    let said: BTreeMap<&str, &str> =
        said.lines().filter_map(|l| l.split_once("  ")).map(|(h, p)| (p, h)).collect();
    let mut there = Vec::new();
    for part in ["src", "dist", "vendor"] {
        paths_below(&console.join(part), &mut there);
    }
    there.retain(|path| !path.ends_with("dist/SOURCES"));
    let hash = |path: &PathBuf| {
        let content = std::fs::read(path).expect("the tree can be read");
        holdfast_net::pin::sha256(&content).iter().map(|b| format!("{b:02x}")).collect::<String>()
    };
    let relative =
        |path: &PathBuf| path.strip_prefix(&console).expect("it lies there").to_string_lossy().into_owned();
    let now: BTreeMap<String, String> = there.iter().map(|path| (relative(path), hash(path))).collect();
    let changed = now.iter().filter(|(path, hash)| said.get(path.as_str()) != Some(&hash.as_str()));
    let gone = said.keys().filter(|path| !now.contains_key(**path)).map(|path| (*path).to_owned());
    assert_no_violations(
        "run console/build.sh, and commit what it makes",
        changed.map(|(path, _)| path.clone()).chain(gone).collect(),
    );
}

fn paths_below(dir: &Path, into: &mut Vec<PathBuf>) {
    for entry in std::fs::read_dir(dir).expect("the tree can be read").flatten() {
        match entry.path() {
            folder if folder.is_dir() => paths_below(&folder, into),
            file => into.push(file),
        }
    }
}

#[test]
fn the_dispatcher_serves_every_host_request() {
    let dispatcher = std::fs::read_to_string(root().join("shell/daemon/src/dispatch/host_requests.rs"))
        .expect("the code is there");
    let sources = files(&[".rs"]);
    let blocks = sources.iter().flat_map(|source| source.text.split("\nhost_requests! {").skip(1));
    let lines = blocks.flat_map(|block| block.lines().take_while(|line| *line != "}"));
    let mut names = Vec::from_iter(lines.filter_map(|line| Some(line.split_once(" {")?.0.trim().to_owned())));
    assert!(!names.is_empty(), "found nothing to judge");
    names.retain(|name| !dispatcher.contains(&format!("::{name} {{")));
    assert_no_violations("add these requests to dispatch/host_requests.rs", names);
}
