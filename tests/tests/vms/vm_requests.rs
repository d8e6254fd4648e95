//! Tests requests about VMs that must be refused, or that race with each other.

use holdfast_tests::cluster::Cluster;
use holdfast_tests::process::Signal;
use holdfast_tests::until;
use holdfast_tests::vms::{HeartbeatReader, IMAGE};
use holdfast_tests::wait::LIMIT;

#[test]
fn useless_user_data_and_a_mac_address_in_use_are_refused() {
    let cluster = Cluster::start(1);
    cluster.add_idle_image();
    let file = cluster.folder().join("user-data").to_string_lossy().into_owned();
    let run = |options: &[&str]| cluster.refused(1, &[&["vm", "create", IMAGE, "bad"], options].concat());
    for (text, why) in
        [("", "is empty"), ("users: []\n", "no header"), ("#cloud-config\na: [\n", "not valid YAML")]
    {
        std::fs::write(&file, text).expect("the folder can be written");
        let said = run(&["--user-data", &file]);
        assert!(said.contains(why), "{said}");
    }
    assert!(run(&["--user", "ada"]).contains("neither an SSH key nor a password"));

    cluster.cli(1, &["network", "add", "lan", "--bridge", "absent0"]);
    let add = |vm| ["vm", "interface", "add", vm, "lan", "--mac", "52:54:00:12:34:56"];
    ["one", "two"].into_iter().for_each(|vm| cluster.create_vm(vm, &[]));
    cluster.cli(1, &add("one"));
    let said = cluster.refused(1, &add("two"));
    assert!(said.contains("virtual machine one already has the MAC address 52:54:00:12:34:56"), "{said}");
    cluster.cli(1, &["vm", "start", "two"]);
    let said = cluster.refused(1, &["vm", "interface", "add", "two", "lan"]);
    assert!(said.contains("lacks network lan"), "{said}");
}

/// Two hosts can run only as many VMs as one of them could hold after a failure. Eight VMs are requested at once, each
/// with 31 % of a host's memory. So exactly two must be admitted, and six refused.
#[test]
fn vms_that_are_created_at_once_keep_the_failover_capacity() {
    let cluster = Cluster::start(2);
    cluster.add_idle_image();

    let memory = std::fs::read_to_string("/proc/meminfo").expect("there is a /proc");
    let kib: u64 = memory
        .split_whitespace()
        .nth(1)
        .and_then(|total| total.parse().ok())
        .expect("it begins with the total");
    // Two such VMs fit on a host, and three do not. They use little of their memory.
    let size = format!("{}M", kib / 1024 * 31 / 100);

    // Probe with two VMs of 55 % each. The second is refused once the memory is known.
    until("both hosts have reported their memory", LIMIT, || {
        let large = format!("{}M", kib / 1024 * 55 / 100);
        let run = |name| cluster.try_cli(1, &["vm", "run", IMAGE, name, "--memory", &large]);
        let refused = run("first").is_ok()
            && run("second").is_err_and(|said| said.contains("could not restart all VMs"));
        for vm in ["first", "second"] {
            // The VM may not exist.
            let _ = cluster.try_cli(1, &["vm", "rm", vm, "--force", "--yes", "--now"]);
        }
        refused
    });

    let results: Vec<_> = std::thread::scope(|scope| {
        let cluster = &cluster;
        let size = &size;
        let run = |n: usize| {
            scope.spawn(move || {
                cluster.try_cli(n % 2 + 1, &["vm", "run", IMAGE, &format!("m{n}"), "--memory", size])
            })
        };
        // Start all threads before the first is awaited.
        let threads = Vec::from_iter((0..8).map(run));
        threads.into_iter().map(|thread| thread.join().expect("it does not panic")).collect()
    });

    let refusals = results
        .iter()
        .filter(|result| result.as_ref().is_err_and(|said| said.contains("could not restart all VMs")));
    assert_eq!(refusals.count(), 6, "{results:?}");

    // Settings and copies change together or not at all. Fewer copies need a confirmation.
    let name = format!("m{}", results.iter().position(Result::is_ok).expect("two were admitted"));
    let state = || {
        let volume = cluster.query_any(&["volume", "show", &name]);
        format!("{} {}", cluster.vm(&name)["note"], volume["copies"])
    };
    let set = ["vm", "set", &name, "--note", "new", "--copies", "1"];
    cluster.refused(1, &set);
    assert_eq!(state(), r#""" 2"#);
    cluster.cli(1, &[&set[..], &["--yes"]].concat());
    until("the note and the copies have changed", LIMIT, || state() == r#""new" 1"#);
}

#[test]
fn a_start_does_not_undo_a_stop_and_a_windows_guest_boots() {
    let mut cluster = Cluster::start(3);
    cluster.add_image();
    cluster.run_vm("web", &[]);
    let home = cluster.wait_vm_runs("web", None);
    let other = home % 3 + 1;
    let mut pulse = HeartbeatReader::connect(&cluster, other, "web");
    let generation = pulse.wait_newer_than(0).generation;
    cluster.cli(other, &["vm", "set", "web", "--windows"]);

    // The VM's host sees only the result of both requests. It also finds the download of an earlier daemon.
    cluster.signal(home, Signal::Term);
    cluster.wait_exit(home);
    let abandoned = cluster.dir(home).join("vms/task-99.part");
    std::fs::write(&abandoned, "half").expect("the folder can be written");
    for action in ["stop", "start"] {
        until("the request is accepted", LIMIT, || {
            cluster.post(other, &format!("/v1/vms/web/{action}"), &serde_json::json!({})).is_some()
        });
    }

    cluster.start_host(home);
    pulse.wait_newer_than(generation);
    until("the download is removed", LIMIT, || !abandoned.exists());

    let host = cluster.wait_vm_runs("web", None);
    let line = |pid: &String| std::fs::read_to_string(format!("/proc/{pid}/cmdline")).unwrap_or_default();
    assert!(cluster.vm_pids(host).iter().any(|pid| line(pid).contains("base=localtime")));
}
