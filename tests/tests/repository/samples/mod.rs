//! Tests that this tree reads what each release has written, and with the same meaning (docs/design/control-plane.md#frozen-formats).
//!
//! `tests/samples/` has a folder for each release. With `HOLDFAST_WRITE_SAMPLES=1`, each test first writes its
//! files into the folder of this tree's version.

mod api;
mod gates;
mod messages;
mod source;
mod states;
mod types;

use holdfast_cluster::Format;

const ADVICE: &str = "see \"Change a format\" in CONTRIBUTING.md";

/// Returns the full path of a file in the source tree.
fn in_tree(path: &str) -> String {
    format!("{}/../{path}", std::env::var("CARGO_MANIFEST_DIR").expect("the test runner sets it"))
}

fn read(path: &str) -> String {
    std::fs::read_to_string(path).unwrap_or_else(|error| panic!("{path}: {error}"))
}

fn write(path: &str, text: &str) {
    std::fs::write(path, text).unwrap_or_else(|error| panic!("{path}: {error}"));
}

/// Returns the folder of each release. Calls `write_new` first, if new samples are wanted.
fn releases(write_new: impl FnOnce(&str)) -> Vec<String> {
    let samples = in_tree("tests/samples");
    if std::env::var_os("HOLDFAST_WRITE_SAMPLES").is_some() {
        let own = format!("{samples}/{}", env!("CARGO_PKG_VERSION"));
        std::fs::create_dir_all(&own).expect("the tree can be written");
        write_new(&own);
    }
    let paths = std::fs::read_dir(samples).expect("the tree can be read").flatten().map(|it| it.path());
    let folders = Vec::from_iter(paths.filter(|it| it.is_dir()).map(|it| it.display().to_string()));
    assert!(!folders.is_empty(), "found nothing to judge");
    folders
}

/// Returns the format that a release's list of types names for the map.
fn format_of(types: &str) -> Format {
    let (_, rest) = types.split_once("\nmap core/cluster ClusterMap, version ").expect("it lists the map");
    Format(rest.lines().next().and_then(|number| number.parse().ok()).expect("a version is a number"))
}

/// Asserts that `now` has all lines of the file, in their order. New fields may add lines.
fn assert_same_meaning(file: &str, now: &str) {
    let mut lines = now.lines();
    for (number, line) in (1..).zip(read(file).lines()) {
        assert!(
            lines.any(|it| it == line),
            "{file}:{number}: this line or an earlier one is misread; {ADVICE}"
        );
    }
}
