//! Tests error handling and remote access of the command line. Bad input must produce one line with the
//! problem and a remedy, exit code 1 or 2, and no panic.

use holdfast_tests::cluster::Cluster;
use holdfast_tests::command::json;
use holdfast_tests::process::{ChildGuard, binary};
use holdfast_tests::wait::{LIMIT, wait_for};
use holdfast_tests::{output_of, until};
use std::io::Write;
use std::process::{Command, Stdio};

/// Runs a command that must fail with a one-line error, and returns that error.
fn refused(arguments: &[&str]) -> String {
    let output = output_of(&binary().to_string_lossy(), arguments);
    let said = String::from_utf8_lossy(&output.stderr).into_owned();
    let code = output.status.code();
    assert!(matches!(code, Some(1 | 2)), "{arguments:?} ended with {code:?}: {said}");
    assert_eq!(said.trim_end().lines().count(), 1, "{arguments:?} said more or less than one line: {said}");
    assert!(!said.contains("panicked") && !said.contains("RUST_BACKTRACE"), "{said}");
    said
}

#[test]
fn bad_input_to_a_running_cluster_is_refused_in_one_line() {
    let cluster = Cluster::start(1);
    let dir = cluster.dir(1).to_string_lossy().into_owned();
    let name_300 = "n".repeat(300);

    let cases: &[&[&str]] = &[
        &["volume", "show", "nothing"],
        &["volume", "check", "nothing"],
        &["volume", "rm", "nothing", "--yes"],
        &["volume", "resize", "nothing", "--size", "2G"],
        &["volume", "resize", "demo", "--size", "0"],
        &["volume", "resize", "demo", "--size", "1PiB"],
        &["volume", "create", "zero", "--size", "0"],
        &["volume", "create", "vast", "--size", "1PiB"],
        &["volume", "create", "unit", "--size", "4X"],
        &["volume", "create", "unit", "--size", "-4G"],
        &["volume", "create", "odd", "--size", "4097B"],
        &["volume", "create", &name_300, "--size", "1G"],
        &["volume", "create", "", "--size", "1G"],
        &["volume", "create", "UPPER case/../", "--size", "1G"],
        &["volume", "create", "demo", "--size", "1G"],
        &["volume", "create", "many", "--size", "1G", "--copies", "3"],
        &["volume", "create", "many", "--size", "1G", "--copies", "0"],
        &["volume", "create", "lost", "--size", "1G", "--pool", "nothing"],
        &["host", "show", "nothing"],
        &["host", "show", &name_300],
        &["host", "stop", "nothing"],
        &["disk", "show", "nothing"],
        &["disk", "lost", "--yes", "nothing"],
        &["host", "lost", "--yes", "nothing"],
        &["host", "lost", "--yes", "1"],
        &["volume", "salvage", "nothing", "--yes"],
        &["volume", "salvage", "demo", "--yes"],
        &["recover"],
        &["disk", "add", "/nonexistent/disk"],
        &["disk", "add", "/proc/nonexistent/disk:1G"],
        &["disk", "add", "/dev/null"],
        &["disk", "add", "./x:7Q"],
        &["chap", "set"],
        &["nonsense"],
        &["volume", "nonsense"],
        &["volume", "create"],
    ];

    for case in cases {
        let said = refused(&[case, &["--dir", &dir][..]].concat());
        println!("{case:.60?}: {}", said.trim_end());
        let next = said.split_once("; ").map_or("", |(_, next)| next.trim());
        assert!(!next.is_empty(), "{case:.60?}: what is to be done about it? {said}");
    }

    let vast = refused(&["volume", "create", "vast", "--size", "1PiB", "--dir", &dir]);
    assert!(["1 PiB", "pool 'default'", "10 GiB"].iter().all(|w| vast.contains(w)), "{vast}");
}

#[test]
fn volume_creation_waits_for_a_disk_that_is_being_prepared() {
    let mut cluster = Cluster::start(1);
    for copies in ["2", "3"] {
        // `add_host` returns as soon as the host responds, before its disk is in the cluster map. Creating a
        // volume that needs this disk must still succeed.
        cluster.add_host("1G", None);
        let disks = cluster.json(1, &["disk", "ls"]);
        assert_eq!(
            disks.as_array().map(Vec::len),
            Some(cluster.size()),
            "those that are being prepared, too: {disks}"
        );
        let made = cluster.json(1, &["volume", "create", copies, "--size", "64M", "--copies", copies]);
        assert_eq!(made["copies"].to_string(), copies);
    }
}

/// A token admits one host. Afterwards it is refused, as are malformed tokens, and so is a join while the cluster is down.
/// The numbers 11 to 13 are the last bytes of the new hosts' addresses.
#[test]
fn a_join_token_works_once_and_a_wrong_one_never() {
    let mut cluster = Cluster::start(1);
    let token =
        cluster.json(1, &["join-token", "create"])["token"].as_str().expect("a token is text").to_owned();

    let new = |name: &str| cluster.folder().join(name).to_string_lossy().into_owned();
    let first = new("first");
    let second = new("second");
    let third = new("third");
    let disk = |dir: &str| format!("{dir}/disk.img:1G");
    let base = cluster.address(1).rsplit_once('.').expect("an address").0.to_owned();
    let address = |n: u8| format!("{base}.{n}");
    let join = |token: &str, dir: &str, n: u8| {
        ["join", token, "--dir", dir, "--addr", &address(n), "--disk", &disk(dir)].map(str::to_owned)
    };
    let bin = binary().to_string_lossy().into_owned();

    // Pass the token on stdin, because arguments are visible to every user of the host.
    let file = new("token");
    std::fs::write(&file, format!("{token}\n")).expect("written");
    let input = std::fs::File::open(&file).expect("it was written");
    let joined = std::process::Command::new(&bin).args(join("-", &first, 11)).stdin(input).output();
    assert!(joined.expect("it runs").status.success());

    let bad_tokens = [
        token.as_str(), // Used already.
        "hf1nonsense",
        "",
        &token[..token.len() - 4], // Cut short.
        &format!("{token}00"),     // Too long.
    ]
    .map(str::to_owned);
    for (i, bad) in bad_tokens.iter().enumerate() {
        let args = join(bad, if i % 2 == 0 { &second } else { &third }, 12);
        println!("{}", refused(&args.iter().map(String::as_str).collect::<Vec<_>>()).trim_end());
    }

    // A good token fails only for as long as the cluster is down.
    let fresh = cluster.json(1, &["join-token", "create"]);
    let args = join(fresh["token"].as_str().expect("a token is text"), &third, 13);
    let args = args.each_ref().map(String::as_str);
    cluster.kill(1);
    let said = refused(&args);
    assert!(said.contains(cluster.address(1)), "{said}");

    cluster.start_host(1);
    until("the cluster accepts changes", LIMIT, || cluster.try_json(1, &["join-token", "create"]).is_some());
    let joined = output_of(&bin, &args);
    assert!(joined.status.success(), "{joined:?}");
}

#[test]
fn commands_without_a_daemon_or_with_a_wrong_address_say_so() {
    let folder = tempfile::tempdir().expect("a folder");
    let dir = folder.path().to_string_lossy().into_owned();
    for command in [
        &["status"][..],
        &["volume", "ls"],
        &["events"],
        &["join-token", "create"],
        &["host", "stop"],
        &["host", "run"],
    ] {
        let said = refused(&[command, &["--dir", &dir]].concat());
        println!("{command:?}: {}", said.trim_end());
    }
    let spec = format!("{dir}/d.img:1G");
    for address in ["", "nonsense", "127.0.0.1:99999", "300.1.1.1"] {
        refused(&["init", "--dir", &dir, "--addr", address, "--disk", &spec]);
    }
    refused(&["init", "--dir", &dir, "--addr", "127.200.0.1", "--disk", &format!("{dir}/d.img:900T")]);
    refused(&["init", "--dir", &dir, "--addr", "203.0.113.77", "--disk", &format!("{dir}/d.img:1G")]);
    refused(&["init", "--dir", &dir, "--addr", "127.200.0.1", "--disk", "/proc/nonexistent/d.img:1G"]);
    refused(&["status", "--connect", "127.200.0.99", "--token-file", &spec]);
}

#[test]
fn every_command_answers_as_json_and_every_host_answers_for_the_cluster() {
    let cluster = Cluster::start(3);
    for host in 1..=3 {
        let status = cluster.json(host, &["status"]);
        assert_eq!(status["hosts"].as_array().map(Vec::len), Some(3));
        for command in [&["host", "ls"][..], &["disk", "ls"], &["pool", "ls"], &["volume", "ls"]] {
            let expected = if command[0] == "host" || command[0] == "disk" { 3 } else { 1 };
            assert_eq!(cluster.json(host, command).as_array().map(Vec::len), Some(expected), "{command:?}");
        }
        cluster.json(host, &["volume", "show", "demo"]);
        cluster.json(host, &["host", "show"]);
    }
    // A follower also accepts commands.
    let follower = cluster.leader() % 3 + 1;
    cluster.json(follower, &["volume", "create", "second", "--size", "64M"]);
    cluster.json(follower, &["volume", "resize", "second", "--size", "128M"]);
    assert_eq!(cluster.json(follower, &["volume", "show", "second"])["size"], 128 << 20);
    cluster.json(follower, &["volume", "rm", "second", "--yes"]);
    assert!(cluster.try_json(follower, &["volume", "show", "second"]).is_none());
}

/// Runs a command on a terminal, and types `name` after the commands `meanwhile` have run during its question. Returns true if it succeeds.
fn confirm_after(cluster: &Cluster, command: &str, name: &str, meanwhile: &[&str]) -> bool {
    let line = format!("exec {} --dir {} {command}", binary().display(), cluster.dir(1).display());
    let screen = tempfile::NamedTempFile::new().unwrap();
    let mut script = Command::new("script");
    script.args(["-qefc", &line]).arg(screen.path()).stdin(Stdio::piped()).stdout(Stdio::null());
    let mut terminal = ChildGuard(script.spawn().unwrap());

    let shown = || std::fs::read_to_string(screen.path()).unwrap_or_default();
    until("the command asks", LIMIT, || shown().contains(&format!("Type {name} to confirm")));
    meanwhile.iter().for_each(|other| _ = cluster.run(1, other));
    writeln!(terminal.0.stdin.as_ref().unwrap(), "{name}").unwrap();
    wait_for("the command ends", LIMIT, || terminal.0.try_wait().unwrap()).success()
}

#[test]
fn an_answer_applies_to_the_object_that_had_the_name_when_the_command_asked() {
    let cluster = Cluster::start(1);
    for name in ["erp", "restored"] {
        cluster.run(1, &format!("vm create {name} --disk 1M --memory 128M"));
    }
    let restored = cluster.vm("restored")["id"].clone();
    assert!(confirm_after(
        &cluster,
        "vm rm erp --now",
        "erp",
        &["vm rename erp old", "vm rename restored erp"]
    ));
    let vms = cluster.json(1, &["vm", "ls"]);
    assert!(vms[0]["id"] == restored && vms[1].is_null(), "{vms}");

    // These commands read nothing by themselves before they ask.
    let create = "volume create data --size 1M";
    cluster.run(1, create);
    assert!(!confirm_after(&cluster, "volume rm data --now", "data", &["volume rm data", create]));
    assert!(!confirm_after(&cluster, "bin rm data", "data", &["bin rm data --yes", "volume rm data"]));
    cluster.run(1, "bin restore data");

    // An ID stands for a name, also among several. The question still asks for the name.
    cluster.run(1, "vm create web --disk 1M --memory 128M");
    assert_eq!(cluster.json(1, &["vm", "stop", &format!("id:{restored}"), "web"])[0]["name"], "erp");
    let id = cluster.json(1, &["pool", "show", "default"])["id"].clone();
    assert_eq!(cluster.json(1, &["pool", "show", &format!("id:{id}")])["name"], "default");
    assert!(confirm_after(&cluster, &format!("vm rm id:{restored} --now"), "erp", &[]));
}

#[test]
fn remote_access_over_tls_requires_the_clusters_own_token() {
    // Use a token that is valid, but belongs to a different cluster.
    let folder = tempfile::tempdir().expect("a folder");
    let foreign = folder.path().join("admin.token");
    std::fs::copy(Cluster::start(1).dir(1).join("admin.token"), &foreign).expect("a copy");
    let cluster = Cluster::start(3);
    let token = cluster.dir(1).join("admin.token");
    let file = token.to_string_lossy();
    let from_afar = |host: usize, rest: &[&str]| {
        json(&[rest, &["--connect", cluster.address(host), "--token-file", &file]].concat())
    };
    for host in 1..=3 {
        assert_eq!(from_afar(host, &["status"])["hosts"].as_array().map(Vec::len), Some(3));
        let name = format!("afar{host}");
        from_afar(host, &["volume", "create", &name, "--size", "64M"]);
        assert_eq!(cluster.json(host % 3 + 1, &["volume", "show", &name])["size"], 64 << 20);
    }
    refused(&["status", "--connect", cluster.address(1), "--token-file", &foreign.to_string_lossy()]);
}

/// The file `kept` is a copy of the admin token from before the rotation, and `made` is a join token from that time. Both
/// must stop working. Host 3 is down during the rotation.
#[test]
fn rotation_invalidates_old_admin_and_join_tokens() {
    let mut cluster = Cluster::start(3);
    let token = |cluster: &Cluster, host| {
        std::fs::read_to_string(cluster.dir(host).join("admin.token")).expect("the host has an admin token")
    };

    let kept = cluster.folder().join("kept");
    let old = token(&cluster, 3);
    std::fs::write(&kept, &old).expect("a copy");
    let made = cluster.json(1, &["join-token", "create"]);
    let kept = kept.to_string_lossy();
    json(&["status", "--connect", cluster.address(1), "--token-file", &kept]);

    cluster.kill(3);
    assert!(cluster.cli(2, &["admin-token", "rotate"]).contains("Replace your copies"));
    until("both have the new one", LIMIT, || {
        token(&cluster, 1) != old && token(&cluster, 1) == token(&cluster, 2)
    });

    let new = cluster.dir(1).join("admin.token");
    for n in [1, 2] {
        let said = refused(&["status", "--connect", cluster.address(n), "--token-file", &kept]);
        assert!(said.contains("the token is unknown"), "{said}");
        json(&["status", "--connect", cluster.address(n), "--token-file", &new.to_string_lossy()]);
    }

    let join_token = made["token"].as_str().expect("a token is text");
    let dir = cluster.folder().join("late").to_string_lossy().into_owned();
    let disk = format!("{dir}/disk:1G");
    let said = refused(&["join", join_token, "--dir", &dir, "--addr", "127.200.0.98", "--disk", &disk]);
    assert!(said.contains("holdfast join-token create"), "{said}");

    // A host that was down receives the new token when it restarts.
    cluster.start_host(3);
    until("the third has it, too", LIMIT, || token(&cluster, 3) == token(&cluster, 2));

    assert_eq!(cluster.events("admin-token-rotated").len(), 1);
    let secret = token(&cluster, 1).trim().split('.').nth(1).expect("a secret").to_owned();
    let all = cluster.json(2, &["events", "--last", "1000"]).to_string();
    assert!(!all.contains(&secret), "a secret stands in the event log");
}
