//! Compares every field and variant of the stored and sent types with their definitions in each release.
//!
//! `tests/samples/roots.txt` names the outermost types of each format. All types that they contain are frozen too.

use super::source::{Definition, Source};
use super::{ADVICE, in_tree, read, releases, write};
use std::collections::{BTreeMap, BTreeSet};

/// The lines of each type, and whether it can gain fields, by its format and label.
type Types = BTreeMap<String, (Vec<String>, bool)>;

/// Requests between hosts that are never stored, and that no host sends in a format which this build serves.
const RETIRED: [&str; 1] = ["json shell/host Fence"];

/// Returns the version that an addition to a format must raise, if there is one.
fn version(format: &str) -> Option<u16> {
    match format {
        "map" | "json" | "data" => Some(holdfast_cluster::Format::KNOWN.0.into()),
        "disk" => Some(holdfast_store::format::VERSION),
        _ => None,
    }
}

/// A line of `roots.txt` has a format, a path prefix and type names, or lists opaque types, which need no definition. A
/// `+` marks a struct whose reader allows new fields at its end. `pending` holds a format, a definition and that mark.
fn current() -> Types {
    let source = Source::read();
    let roots = read(&in_tree("tests/samples/roots.txt"));
    let requests = source.definitions.iter().filter(|it| it.is_host_request);
    let mut pending = Vec::from_iter(requests.map(|it| ("json", it, false)));
    let mut opaque = BTreeSet::<&str>::new();
    let mut unknown = BTreeSet::new();

    for line in roots.lines().filter(|line| !line.starts_with('#')) {
        match &Vec::from_iter(line.split_whitespace())[..] {
            ["opaque", names @ ..] => opaque.extend(names),
            [format, place, names @ ..] => {
                for name in names {
                    let is_meant = |definition: &&Definition| {
                        definition.file.starts_with(place) && definition.name == name.trim_end_matches('+')
                    };
                    let found = Vec::from_iter(source.definitions.iter().filter(is_meant));
                    if found.is_empty() {
                        unknown.insert(format!("{name} in {place}"));
                    }
                    pending.extend(found.into_iter().map(|it| (*format, it, name.ends_with('+'))));
                }
            }
            _ => {}
        }
    }

    // Follow the mentions from the roots, to reach every type that is stored or sent.
    let mut types = Types::new();
    while let Some((format, definition, can_grow)) = pending.pop() {
        let key = format!("{format} {}", source.label(definition));
        if let Some((_, can_grow_everywhere)) = types.get_mut(&key) {
            *can_grow_everywhere &= can_grow;
            continue;
        }
        types.insert(key, (definition.lines.clone(), can_grow));

        for mention in &definition.mentions {
            let path = mention.path.join("::");
            let found = source.resolve(definition, &mention.path);
            if found.is_empty() && !mention.path.iter().any(|part| opaque.contains(part.as_str())) {
                unknown.insert(format!("{path} in {}", definition.file));
            }
            pending.extend(found.into_iter().map(|it| (format, it, mention.can_grow)));
        }
    }

    assert!(unknown.is_empty(), "no definition was found; see tests/samples/roots.txt: {unknown:#?}");
    types
}

/// Judges a change of a type in postcard, which identifies fields and variants by their positions.
fn postcard_fault(old: &[&str], new: &[&str], can_grow: bool, may_add: bool) -> Option<String> {
    if let Some(at) = (0..old.len()).find(|at| new.get(*at) != Some(&old[*at])) {
        return Some(format!("`{}` has changed or moved", old[at]));
    }
    let added = new.get(old.len())?;
    if added.contains(": ") && !(can_grow && old[0].starts_with("struct")) {
        return Some(format!("`{added}` is added to a value that is stored without its length"));
    }
    (!may_add).then(|| format!("`{added}` needs a new version of the format"))
}

/// Judges a change of a type in JSON, which identifies fields and variants by their names.
fn json_fault(old: &[&str], new: &[&str], may_add_variants: bool) -> Option<String> {
    if let Some(line) = old.iter().find(|line| !new.contains(line)) {
        return Some(format!("`{line}` has changed or is gone"));
    }
    let variant = new.iter().find(|line| !old.contains(line) && !line.contains(": "));
    if let Some(variant) = variant.filter(|_| !may_add_variants) {
        return Some(format!("`{variant}` must wait for a new format of the map"));
    }
    let is_readable = |line: &str| {
        let Some((name, kind)) = line.split_once(": ") else { return true };
        let (variant, field) = name.split_at(name.find('.').map_or(0, |dot| dot + 1));
        let is_old = |it: &&str| it.split(' ').next() == variant.strip_suffix('.');
        let had_fields = old.iter().any(|it| it.starts_with(variant));
        let has_default =
            kind.starts_with("Option<") || kind.contains("default") || old[0].contains("default");
        let is_tolerated = !old[0].contains("deny_unknown_fields") || kind.contains("skip_serializing_if");
        (!variant.is_empty() && !old.iter().any(is_old))
            || (had_fields && field.parse::<u8>().is_err() && has_default && is_tolerated)
    };
    let added = new.iter().find(|line| !old.contains(line) && !is_readable(line))?;
    Some(format!("`{added}` needs a default, and must be left out where unknown fields are refused"))
}

fn version_of(key: &str) -> Option<u16> {
    version(key.split(' ').next()?)
}

/// Returns the types of this tree, as a release's `types.txt` lists them.
pub fn current_text() -> String {
    let paragraphs = current().into_iter().map(|(key, (lines, _))| {
        let version = version_of(&key).map(|it| format!(", version {it}")).unwrap_or_default();
        format!("{key}{version}\n  {}\n", lines.join("\n  "))
    });
    Vec::from_iter(paragraphs).join("\n")
}

#[test]
fn every_stored_or_sent_type_has_changed_only_as_its_format_allows() {
    let types = current();
    let write_new = |release: &str| write(&format!("{release}/types.txt"), &current_text());

    for release in releases(write_new) {
        let mut faults = Vec::new();
        for paragraph in read(&format!("{release}/types.txt")).split("\n\n") {
            let lines = Vec::from_iter(paragraph.lines().map(str::trim));
            let (key, released_version) = lines[0].split_once(", version ").unwrap_or((lines[0], ""));
            let Some((new, can_grow)) = types.get(key) else {
                faults.extend((!RETIRED.contains(&key)).then(|| format!("{key} is gone")));
                continue;
            };
            let new = Vec::from_iter(new.iter().map(String::as_str));

            // A heartbeat has no version, and a host drops one with an unknown variant.
            let is_closed = key.starts_with("heartbeat ") && lines[1].starts_with("enum");
            let may_add = !is_closed
                && (released_version.is_empty() || version_of(key) > released_version.parse().ok());
            let fault = match key.starts_with("json ") {
                true => json_fault(&lines[1..], &new, may_add),
                false => postcard_fault(&lines[1..], &new, *can_grow, may_add),
            };
            faults.extend(fault.map(|fault| format!("{key}: {fault}")));
        }

        assert!(faults.is_empty(), "{release}/types.txt; {ADVICE}:\n{}", faults.join("\n"));
    }
}

#[test]
fn each_encoding_allows_only_the_changes_that_both_releases_read() {
    // The verdicts are for: postcard with a length and a new version, without the length, without the version; JSON.
    for (old, new, passes) in [
        ("struct|a: u8", "struct|a: u8", [true; 4]),
        ("struct|a: u8", "struct|a: u16", [false; 4]),
        ("struct|a: u8|b: u8", "struct|a: u8", [false; 4]),
        ("struct|a: u8|b: u8", "struct|b: u8|a: u8", [false, false, false, true]),
        ("struct|a: u8", "struct|a: u8|b: u8", [true, false, false, false]),
        ("struct|a: u8", "struct|a: u8|b: Option<u8>", [true, false, false, true]),
        ("enum|A", "enum|A|B|B.x: u8", [true, true, false, true]),
        ("enum|A", "enum|B|A", [false, false, false, true]),
        ("enum|A", "enum|A|A.x: Option<u8>", [false; 4]),
    ] {
        let [old, new] = [old, new].map(|text| Vec::from_iter(text.split('|')));
        let postcard = |can_grow, may_add| postcard_fault(&old, &new, can_grow, may_add);
        let faults = [
            postcard(true, true),
            postcard(false, true),
            postcard(true, false),
            json_fault(&old, &new, true),
        ];
        assert_eq!(faults.map(|fault| fault.is_none()), passes, "{old:?} to {new:?}");
    }

    assert!(json_fault(&["enum", "A"], &["enum", "A", "B"], false).is_some());
}
