//! Checks the layers inside `shell/control` (docs/design/build.md#services).

use super::*;

const FOLDER: &str = "shell/control/src/";

/// The crate's modules from the bottom up. `Shared` stands for `lib.rs`.
const MODULES: &str = "callers defaults rejection progress system config events liveness rpc Shared procedures \
    view tasks watchdog membership disks access volumes images vms imports snapshots observe update backups services dispatch";

/// Returns the first name of each path at the start of `text`: `a` for `a::b`, and `a` and `c` for `{a::b, c}`.
fn first_names(text: &str) -> Vec<&str> {
    let is_sign = |c: char| !c.is_alphanumeric() && c != '_';
    let mut starts = vec![0];
    let mut depth = 0;
    for (at, sign) in text.char_indices() {
        depth += i32::from(sign == '{') - i32::from(sign == '}');
        match (depth, sign) {
            (0, _) => break,
            (1, '{' | ',') => starts.push(at + 1),
            _ => {}
        }
    }
    starts.into_iter().filter_map(|at| text[at..].trim_start().split(is_sign).next()).collect()
}

pub(super) fn upward_imports() -> Vec<String> {
    let layer = |name: &str| MODULES.split(' ').position(|it| it == name);
    let mut broken = Vec::new();
    for source in files(&[".rs"]) {
        let Some(path) = source.path.strip_prefix(FOLDER) else { continue };
        let text: String = code(&source).into_iter().map(|(_, line)| line).collect();
        let depth = path.trim_end_matches("/mod.rs").split('/').count();
        let text = text.replace(&"super::".repeat(depth), "crate::");
        let (own, used): (_, Vec<_>) = match first_names(path)[0] {
            "lib" => {
                ("Shared", MODULES.split(' ').filter(|it| has_word(&text, &format!("{it}::"))).collect())
            }
            own => (own, text.split("crate::").skip(1).flat_map(first_names).collect()),
        };
        assert!(layer(own).is_some(), "{}: {own} has no layer; give it one in this test", source.path);
        let higher = used.into_iter().filter(|it| layer(it) > layer(own));
        broken
            .extend(higher.map(|it| format!("{}: {own} uses {it}, which is on a higher layer", source.path)));
    }
    broken
}

#[test]
fn the_dispatcher_serves_every_host_request() {
    let dispatcher = std::fs::read_to_string(root().join(FOLDER).join("dispatch/host_requests.rs"))
        .expect("the code is there");
    let sources = files(&[".rs"]);
    let blocks = sources.iter().flat_map(|source| source.text.split("\nhost_requests! {").skip(1));
    let lines = blocks.flat_map(|block| block.lines().take_while(|line| *line != "}"));
    let mut names = Vec::from_iter(lines.filter_map(|line| Some(line.split_once(" {")?.0.trim().to_owned())));
    assert!(!names.is_empty(), "found nothing to judge");
    names.retain(|name| !dispatcher.contains(&format!("::{name} {{")));
    assert_no_violations("add these requests to dispatch/host_requests.rs", names);
}
