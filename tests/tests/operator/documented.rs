//! Tests the examples in docs/manual/clients.md. The QEMU options run in a real QEMU with only the address
//! changed, and must attach the right volume. The libvirt XML is validated against libvirt's schema.

use holdfast_tests::cluster::{Cluster, VOLUME};
use holdfast_tests::succeed;
use std::io::Write;
use std::process::{Command, Stdio};

const MANUAL: &str = include_str!(concat!(env!("CARGO_MANIFEST_DIR"), "/../docs/manual/clients.md"));
const PATTERN: &str = "0x5a";

/// Returns the QEMU options of each example VM: a `-blockdev` line and the lines that follow it.
fn machines() -> Vec<Vec<String>> {
    let mut machines: Vec<Vec<String>> = Vec::new();
    for line in MANUAL.lines().filter_map(|l| l.strip_prefix("    -")) {
        let words = format!("-{line}").split_whitespace().map(str::to_owned).collect::<Vec<_>>();
        match machines.last_mut() {
            Some(machine) if !line.starts_with("blockdev") => machine.extend(words),
            _ => machines.push(words),
        }
    }
    machines
}

/// Starts QEMU with these options, reads the test pattern from its disk, and returns all output.
fn run_qemu(options: &[String]) -> String {
    let mut command = Command::new("qemu-system-x86_64");
    command.args(["-machine", "q35,accel=tcg", "-m", "64", "-nodefaults", "-display", "none", "-S"]);
    command.args(["-monitor", "stdio"]).args(options);
    command.stdin(Stdio::piped()).stdout(Stdio::piped()).stderr(Stdio::piped());
    let mut qemu = command.spawn().expect("qemu-system-x86_64 runs (package qemu-system-x86)");
    let asked = format!("info block\nqemu-io {VOLUME} \"read -P {PATTERN} 0 4k\"\nquit\n");
    // Ignore write errors: QEMU has already exited if it rejected the options. The assertion below then shows
    // its output.
    let _ = qemu.stdin.take().expect("it is piped").write_all(asked.as_bytes());
    let output = qemu.wait_with_output().expect("QEMU ends when it is told to");
    let said = [output.stdout, output.stderr].concat();
    let said = String::from_utf8_lossy(&said).into_owned();
    assert!(output.status.success(), "{options:?}: {said}");
    said
}

#[test]
fn qemu_connects_with_the_options_in_the_manual() {
    let cluster = Cluster::start(1);
    let write = format!("write -P {PATTERN} 0 4k");
    succeed("qemu-io", &["-f", "raw", "-c", &write, &cluster.nbd(1)]);
    let machines = machines();
    let protocols: Vec<&str> = ["driver=nbd", "driver=iscsi"]
        .into_iter()
        .filter(|p| machines.iter().any(|m| m.iter().any(|word| word.contains(p))))
        .collect();
    assert_eq!(protocols, ["driver=nbd", "driver=iscsi"], "the manual has a machine for each: {machines:?}");
    for machine in machines {
        let options: Vec<String> =
            machine.iter().map(|o| o.replace("127.0.0.1", cluster.address(1))).collect();
        let said = run_qemu(&options);
        assert!(said.contains("read 4096/4096 bytes"), "{options:?}: {said}");
        assert!(!said.contains("Pattern verification failed"), "{options:?}: {said}");
    }
}

/// Checks only the manual's text. `failover.rs` tests that QEMU waits with `reconnect-delay`.
#[test]
fn the_examples_of_the_manual_have_the_options_that_make_qemu_wait() {
    let nbd = MANUAL.lines().find(|l| l.contains("-blockdev driver=nbd")).expect("it is shown");
    assert!(nbd.contains("reconnect-delay="), "without it QEMU fails requests at once");
    assert!(MANUAL.contains("<reconnect delay='"), "and so does libvirt");
    for machine in machines() {
        let device = machine.iter().find(|o| o.contains("virtio-blk")).expect("each has a device");
        assert!(device.contains("rerror=stop") && device.contains("werror=stop"), "{device}");
    }
}

const SCHEMAS: &str = "/usr/share/libvirt/schemas";
/// Elements that libvirt requires in every domain.
const MACHINE: &str = "<name>vm</name><memory unit='MiB'>64</memory>\
    <os><type arch='x86_64' machine='q35'>hvm</type></os>";

/// Returns the XML elements with this name from the code blocks of docs/manual/clients.md.
fn elements(name: &str) -> Vec<String> {
    let begin = format!("    <{name} ");
    let end = format!("    </{name}>");
    let mut lines = MANUAL.lines();
    let mut found = Vec::new();
    while let Some(first) = lines.find(|l| l.starts_with(&begin)) {
        let rest = lines.by_ref().take_while(|l| **l != end);
        found.push([&[first][..], &rest.collect::<Vec<_>>(), &[&end]].concat().join("\n"));
    }
    found
}

/// Validates a domain against libvirt's schema. Returns the errors, or `None` if it is valid.
fn refused_by_libvirt(domain: &str) -> Option<String> {
    let mut command = Command::new("xmllint");
    command.args(["--noout", "--relaxng", &format!("{SCHEMAS}/domain.rng"), "-"]);
    command.stdin(Stdio::piped()).stdout(Stdio::piped()).stderr(Stdio::piped());
    let mut xmllint = command.spawn().expect("xmllint runs (package libxml2-utils)");
    xmllint.stdin.take().expect("it is piped").write_all(domain.as_bytes()).expect("it reads");
    let output = xmllint.wait_with_output().expect("it ends");
    let said = String::from_utf8_lossy(&output.stderr).into_owned();
    // Exit codes 3 and 4 mean a validation error. Other failures mean a missing schema or malformed XML.
    assert!(
        matches!(output.status.code(), Some(0 | 3 | 4)),
        "is libvirt-common (before Debian 13: libvirt0) installed? {said}"
    );
    (!output.status.success()).then_some(said)
}

/// Returns true if the installed libvirt schema supports `<reconnect delay=…/>`. Versions before 9.1, as in
/// Debian 12, do not (see docs/manual/clients.md).
fn knows_reconnect_delay() -> bool {
    let common = std::fs::read_to_string(format!("{SCHEMAS}/storagecommon.rng"));
    let common = common.expect("libvirt-common (before Debian 13: libvirt0) is installed");
    let reconnect = common.split("<define name=\"reconnect\">").nth(1).expect("it is defined there");
    reconnect.split("</define>").next().is_some_and(|define| define.contains("name=\"delay\""))
}

#[test]
fn the_xml_in_the_manual_passes_the_libvirt_schema() {
    let machine =
        |devices: &str| format!("<domain type='kvm'>{MACHINE}<devices>{devices}</devices></domain>");
    let disks = elements("disk");
    assert_eq!(disks.len(), 2, "one over NBD, one over iSCSI: {disks:?}");
    for disk in disks {
        let reconnect = "<reconnect delay='300'/>";
        assert_eq!(disk.contains("protocol='nbd'"), disk.contains(reconnect), "{disk}");
        let known = if knows_reconnect_delay() { disk } else { disk.replace(reconnect, "") };
        assert_eq!(refused_by_libvirt(&machine(&known)), None, "{known}");
    }
    let domains = elements("domain");
    assert_eq!(domains.len(), 1, "{domains:?}");
    for domain in domains {
        assert_eq!(refused_by_libvirt(&domain.replace("...", MACHINE)), None, "{domain}");
    }
    // Check that the validator rejects invalid input.
    let unknown = refused_by_libvirt(&machine("<disk type='network'><source protocol='nothing'/></disk>"));
    assert!(unknown.is_some_and(|said| said.contains("fails to validate")));
}
