//! Checks that the enums which nodes store or exchange only grow at their end (docs/decisions/0036).
//!
//! Postcard encodes a variant by its position. Inserting, removing or reordering variants therefore changes the
//! meaning of stored data without any error. `enums.txt` records the order.

use std::collections::BTreeMap;
use std::path::Path;

/// The sources whose serialisable enums are encoded with postcard.
const SOURCES: [&str; 5] =
    ["core/alarm/src", "core/cluster/src", "core/replication/src", "core/types/src", "shell/consensus/src"];

/// Returns the variants of each serialisable enum in a source file.
fn enums_in(source: &str) -> Vec<(String, Vec<String>)> {
    let name = |text: &str| text.chars().take_while(char::is_ascii_alphanumeric).collect::<String>();
    let is_variant = |line: &&str| line.starts_with(|c: char| c.is_ascii_uppercase());
    let read = |item: &str| {
        let (head, body) = item.split_once("{\n")?;
        let (_, declared) = head.split_once("enum ").filter(|(above, _)| above.contains("Serialize"))?;
        let lines = body.lines().take_while(|line| *line != "}").filter_map(|line| line.strip_prefix("    "));
        Some((name(declared), lines.filter(is_variant).map(name).collect()))
    };
    source.split("\n#[derive(").skip(1).filter_map(read).collect()
}

fn collect(dir: &Path, into: &mut BTreeMap<String, Vec<String>>) {
    for path in std::fs::read_dir(dir).expect("the tree can be read").flatten().map(|entry| entry.path()) {
        if path.is_dir() {
            collect(&path, into);
        } else if path.extension().is_some_and(|extension| extension == "rs") {
            for (name, variants) in enums_in(&std::fs::read_to_string(&path).expect("a source file")) {
                assert!(into.insert(name.clone(), variants).is_none(), "two enums are named {name}");
            }
        }
    }
}

#[test]
fn stored_enums_keep_the_order_of_their_variants() {
    let mut found = BTreeMap::new();
    SOURCES
        .iter()
        .for_each(|dir| collect(&Path::new(env!("CARGO_MANIFEST_DIR")).join("..").join(dir), &mut found));
    let lines = include_str!("enums.txt").lines().filter_map(|line| line.split_once(':'));
    let recorded: BTreeMap<&str, Vec<&str>> =
        lines.map(|(name, all)| (name, all.split_whitespace().collect())).collect();
    for (name, recorded) in &recorded {
        let variants = found.get(*name).cloned().unwrap_or_default();
        assert!(
            variants.get(..recorded.len()).is_some_and(|first| first == recorded),
            "{name} must begin with {recorded:?}. Append new variants. After a mere renaming, update enums.txt."
        );
    }
    for (name, variants) in &found {
        let new = &variants[recorded.get(name.as_str()).map_or(0, Vec::len)..];
        assert!(
            new.is_empty(),
            "An earlier build cannot decode {name}::{new:?}. Make sure that no node sends them before the cluster \
             has agreed on a new `Format`, then add them to enums.txt."
        );
    }
}
