//! Checks that messages call hosts by their names.
//!
//! A name stands alone, as in "runs on kvm2". A number needs the word "host" before it, so that word gives it away.

use super::{assert_no_violations, code, files, is_test};

/// Sources that may write a host's number, each with the reason.
const MAY_WRITE_NUMBERS: &[(&str, &str)] = &[
    ("core/alarm/src/names.rs", "it words the host whose name is unknown"),
    ("core/replication/", "the event log words these events anew"),
    ("core/store/", "a disk's label has only the number"),
    ("shell/storage/src/disks/new_disk.rs", "a disk's label has only the number"),
    ("shell/api/src/hosts.rs", "the placeholders of its warnings stand for the name in the request's path"),
    ("shell/consensus/", "it works below the cluster map"),
    ("shell/net/", "it works below the cluster map"),
    ("shell/daemon/src/run.rs", "it has not read the cluster map yet"),
];

/// Returns true if the word "host" precedes a placeholder that is not called a name. A missing host has no name.
fn writes_number(line: &str) -> bool {
    let line = line.to_lowercase().replace("there is no host", "");
    ["host {", "host:{"].iter().flat_map(|word| line.split(word).skip(1)).any(|rest| {
        rest.split_once('}')
            .is_some_and(|(placeholder, _)| !placeholder.contains(' ') && !placeholder.contains("name"))
    })
}

#[test]
fn messages_call_hosts_by_their_names() {
    assert!(writes_number(r#"format!("on host {}", vm.host)"#) && writes_number(r#""Host {id} is down""#));
    assert!(!writes_number(r#""Host {name} is down""#) && !writes_number("let Host { id, .. } = host;"));
    let mut broken = Vec::new();
    for source in files(&[".rs"]) {
        let path = &source.path;
        let is_product = ["core/", "shell/", "bin/", "tools/guard/"].iter().any(|it| path.starts_with(it));
        let is_exempt = is_test(path) || MAY_WRITE_NUMBERS.iter().any(|(it, _)| path.starts_with(it));
        if is_product && !is_exempt {
            let lines = code(&source).into_iter().filter(|(_, line)| writes_number(line));
            broken.extend(lines.map(|(number, line)| format!("{path}:{number}: {}", line.trim())));
        }
    }
    assert_no_violations("use ClusterMap::host_name or HostNames::of, without the word \"host\"", broken);
}
