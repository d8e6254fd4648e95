//! Tests the report on the incident that this project exists for.

use crate::common::{read, screen};
use std::path::Path;

#[test]
fn the_first_screen_tells_the_story_as_the_readme_shows_it() {
    let root = Path::new(env!("CARGO_MANIFEST_DIR")).join("../..");
    let text = screen(&read(&root.join("examples/incident")));
    assert!(text.starts_with("2016-01-07 18:14:49: host-4 fenced itself (OCFS2), 99 s after"), "{text}");
    for words in [
        "18:12:59",
        "= host-1",
        "pid 2994 became 7002",
        "up since 2015-05-09",
        "118 NUL",
        "host-2, host-3, host-5",
    ] {
        assert!(text.contains(words), "{words}: {text}");
    }
    let manual = std::fs::read_to_string(root.join("docs/manual/diagnose.md")).expect("the manual");
    assert!(manual.contains(&text), "the manual shows another screen than this one:\n{text}");
}
