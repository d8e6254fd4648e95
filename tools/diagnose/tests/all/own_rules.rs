//! Tests an operator's own rules, with the example from the manual.

use crate::common::put;
use holdfast_diagnose::{Options, analyse};
use std::path::Path;

#[test]
fn the_manuals_rule_names_its_cause_and_a_broken_rule_is_refused() {
    let manual = Path::new(env!("CARGO_MANIFEST_DIR")).join("../../docs/manual/diagnose.md");
    let manual = std::fs::read_to_string(manual).expect("the manual");
    let example =
        manual.split("```toml\n").nth(1).and_then(|rest| rest.split("```").next()).expect("an example");

    let with = |rules: &str| {
        let dir = tempfile::tempdir().expect("a folder");
        put(dir.path(), "rules/ups.toml", rules);
        put(dir.path(), "syslog", "Mar  3 10:00:00 n1 upsd[7]: battery 2 needs replacement\n");
        let options = Options { rules: Some(dir.path().join("rules")), ..Options::default() };
        analyse(&[dir.path().join("syslog")], &options, &Default::default())
            .map_err(|error| error.to_string())
    };

    assert_eq!(with(example).expect("the example is valid").causes[0].id, "ups-battery-worn");

    for (right, wrong, message) in [
        ("(?P<number>", "((?P<number>", "ups.battery: regex parse error"),
        ("[\"needs replacement\"]", "[\"another text\"]", "has no literal that is in its example"),
        ("roots = [\"ups.battery\"]", "roots = [\"ups.batery\"]", "ups.batery is named by a cause or edge"),
        ("severity", "gravity", "ups.toml"),
        ("id = \"ups.battery\"", "id = \"kernel.panic\"", "kernel.panic stands twice"),
    ] {
        let refusal = with(&example.replacen(right, wrong, 1)).expect_err(wrong);
        assert!(refusal.contains(message), "{refusal}");
    }
}
