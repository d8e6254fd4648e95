//! Tests targets that are full, read-only, append-only or not shared.

use holdfast_tests::cluster::{Cluster, Options, VOLUME};
use holdfast_tests::namespaces::isolated;
use holdfast_tests::process::{ChildGuard, binary};
use holdfast_tests::wait::LIMIT;
use holdfast_tests::{succeed, until, wait_for};
use std::net::{TcpListener, TcpStream};
use std::path::PathBuf;
use std::process::Command;

fn shell(cluster: &Cluster, script: &str) -> String {
    succeed("bash", &["-ec", &format!("cd {}; {script}", cluster.folder().display())])
}

struct Mount(PathBuf);

impl Drop for Mount {
    fn drop(&mut self) {
        // The mount may have failed.
        let _ = Command::new("umount").arg("-l").arg(&self.0).status();
    }
}

/// Each host has its own mounts, and is no demo. An overlay stands for the share, because it is neither the system's file
/// system nor in memory.
#[test]
fn a_new_repository_needs_a_share_of_all_hosts_and_an_existing_one_opens_anywhere() {
    isolated(|| {
        succeed("mount", &["--make-rshared", "/"]);
        let environment = vec![("HOLDFAST_DEMO".to_owned(), "false".to_owned())];
        let cluster = Cluster::with(Options { namespaces: true, environment, ..Options::new(2) });
        let path = |name: &str| cluster.folder().join(name).display().to_string();
        let refused = |name: &str| cluster.refused(1, &["backup", "target", "add", &path(name)]);

        let said = refused("local");
        assert!(said.contains("own file system") && said.contains("--force"), "{said}");
        assert!(!cluster.folder().join("local").exists());

        shell(&cluster, "echo sesame >password");
        let password = format!("--password-file {}", path("password"));
        cluster.run(1, &format!("backup target add {} {password} --create --force", path("local")));
        cluster.run(1, "backup target rm default --yes");
        cluster.run(1, &format!("backup target add {} {password} --name old", path("local")));

        let _mounts = ["share", "layers"].map(|name| Mount(cluster.folder().join(name)));
        shell(
            &cluster,
            "mkdir share layers; mount -t tmpfs none layers; cd layers; mkdir a b c
            mount -t overlay nas -o lowerdir=a,upperdir=b,workdir=c ../share",
        );
        cluster.run(1, &format!("backup target add {} --name nas", path("share/first")));

        succeed("nsenter", &["-m", "-t", &cluster.pid(2).to_string(), "umount", "-l", &path("share")]);
        let said = refused("share/second");
        assert!(said.contains("would fail on host-2"), "{said}");
        assert_eq!(shell(&cluster, "ls -A share").trim(), "first");
    });
}

#[test]
fn a_full_or_read_only_target_restores_and_pruning_frees_it() {
    let cluster = Cluster::start(1);
    cluster.wait_for_snapshots();
    let share = Mount(cluster.folder().join("share"));
    shell(&cluster, "mkdir share; mount -t tmpfs -o size=24M none share");
    cluster.run(1, &format!("backup target add {} --chunk-size 64K --bandwidth 50M", share.0.display()));

    cluster.fill(VOLUME, 0..2048, 1);
    let old = cluster.json(1, &["backup", "create", VOLUME]);
    cluster.open(1, VOLUME).trim(64 << 10, 8 << 20).expect("a discard");
    cluster.run(1, "backup create demo");
    let used = || cluster.json(1, &["backup", "target", "ls"])[0]["used_bytes"].as_u64().expect("a size");
    let before = used();

    shell(&cluster, "rm -r share/index; ! cat /dev/zero >share/other; mount -o remount,ro share");
    cluster.run(1, "backup verify --all");
    cluster.run(1, "backup restore demo --as read-only");
    cluster.refused(1, &["backup", "prune"]);
    until("an alarm tells of it", LIMIT, || {
        cluster.run(1, "--json alarm ls").contains("backup-prune-failed")
    });

    shell(&cluster, "mount -o remount,rw share");
    cluster.run(1, "backup restore demo --as full");
    cluster.run(1, &format!("backup rm {} --yes", old["backup"]["id"].as_str().expect("an ID")));
    cluster.run(1, "backup prune --now");
    assert!(used() < before.min(2 << 20), "{} of {before} bytes are left", used());
    cluster.run(1, "backup restore demo --as pruned");
    cluster.assert_content(1, "pruned", &[(0..16, 1), (16..2048, 0)]);
}

/// The target is an append-only server (rclone). An attacker who has all of the cluster's passwords tries to delete,
/// overwrite and displace the backups. The checksums in the file `sums` prove that no file has changed.
#[test]
fn the_secrets_of_the_cluster_destroy_no_backup_on_an_append_only_server() {
    let cluster = Cluster::start(1);
    cluster.wait_for_snapshots();

    let address = TcpListener::bind("127.0.0.1:0").and_then(|free| free.local_addr()).expect("a port");
    shell(&cluster, "mkdir vault; echo secret >secret; echo wrong >wrong");
    let at = cluster.folder().display();
    let serve = format!(
        "serve restic {at}/vault --append-only --cache-objects=false --user a --pass secret --addr {address}"
    );
    let _server = ChildGuard(Command::new("rclone").args(serve.split(' ')).spawn().expect("rclone"));
    until("the server listens", LIMIT, || TcpStream::connect(address).is_ok());

    let login = format!("--rest-user a --rest-password-file {at}/secret --password-file {at}/secret");
    cluster.run(1, &format!("backup target add rest:http://{address} --append-only --create {login}"));
    let refused = |line: String| cluster.refused(1, &line.split(' ').collect::<Vec<_>>());
    assert!(refused(format!("backup target set default --rest-password-file {at}/wrong")).contains("401"));

    let [old, new] = [1, 2].map(|version| {
        cluster.fill(VOLUME, 0..16, version);
        cluster.json(1, &["backup", "create", VOLUME])["backup"]["id"].as_str().expect("an ID").to_owned()
    });
    assert!(refused(format!("backup rm {old} --yes")).contains("is append-only"));

    // Even if the cluster is told that it may delete, the server refuses.
    shell(&cluster, "find vault -type f | xargs sha256sum >sums");
    cluster.run(1, "backup target set default --append-only false");
    assert!(refused(format!("backup rm {old} --yes")).contains("403"));
    refused("backup prune --now".into());
    cluster.run(1, "backup target set default --append-only true");

    // The forged snapshots would displace the real ones under `--keep-last`.
    let attack = format!(
        "for file in $(find vault -type f -printf '%P\\n' | sed 's,^data/../,data/,'); do
            for how in DELETE POST PUT; do
                curl -s --path-as-is -u a:secret -X $how -d ransom http://{address}/{{,locks/../}}$file
            done
        done
        for time in '2099-01-01 00:00:00' \"$(date '+%F %T')\"; do
            echo ransom | restic --no-cache -r rest:http://a:secret@{address} -p secret backup --stdin \\
                --stdin-filename demo --host holdfast --tag holdfast --time \"$time\"
        done"
    );
    shell(&cluster, &attack);

    let restic = "restic --no-cache -r vault -p secret";
    shell(&cluster, &format!("{restic} forget --tag holdfast --keep-within 30d; sha256sum -c sums"));

    // Only a computer with direct access to the server's folder may delete a backup. The check must not call that damage.
    shell(&cluster, &format!("{restic} forget {old} --prune"));
    cluster.run(1, "backup verify --all");
    cluster.run(1, &format!("backup restore {new} --as saved"));
    cluster.assert_content(1, "saved", &[(0..16, 2)]);

    // The daily check reads a whole backup only if the limit has room for it.
    // The limit 0 means that there is none.
    for (limit, limit_bytes, backups_read) in [("64K", Some(64 << 10), 0), ("0", None, 1)] {
        let target = cluster.json(1, &["backup", "target", "set", "default", "--check-limit", limit]);
        assert_eq!(target["check_bytes"].as_u64(), limit_bytes);
        assert_eq!(cluster.json(1, &["backup", "verify"]).as_array().map(Vec::len), Some(backups_read));
    }
}

/// Restic does not trim a password from its environment, so it creates the repositories as version 0.2 did.
#[test]
fn a_repository_whose_password_has_invisible_characters_gets_the_visible_one_once() {
    let mut cluster = Cluster::start(1);
    let at = cluster.folder().display().to_string();
    let share = Mount(cluster.folder().join("share"));
    shell(&cluster, "mkdir share; mount -t tmpfs none share; printf '\u{feff}Correct-Horse \\r\\n' >saved");
    shell(
        &cluster,
        "RESTIC_PASSWORD='\u{feff}Correct-Horse ' restic -r share/old init; cp -r share/{old,stored}",
    );
    let restic = |cluster: &Cluster, name: &str| {
        let keys =
            shell(cluster, &format!("restic --no-cache --no-lock -r share/{name} -p saved --json key list"));
        serde_json::from_str::<Vec<serde_json::Value>>(&keys).expect("a list").len()
    };
    let add =
        |name: &str| format!("backup target add {at}/share/{name} --name {name} --password-file {at}/saved");

    cluster.run(1, &(add("new") + " --create"));
    assert_eq!(restic(&cluster, "new"), 1);
    assert_eq!(cluster.json(1, &["backup", "target", "password", "new"])["password"], "Correct-Horse");

    for _ in 0..2 {
        cluster.run(1, &add("old"));
        assert_eq!(restic(&cluster, "old"), 2);
        cluster.run(1, "backup target rm old --yes");
    }

    // A read-only target is stored with the whole password, as after an update from version 0.2.
    succeed("mount", &["-o", "remount,ro", &share.0.to_string_lossy()]);
    cluster.run(1, &(add("stored") + " --append-only"));
    cluster.wait_event("backup-key-missing", "target stored", "");
    succeed("mount", &["-o", "remount,rw", &share.0.to_string_lossy()]);
    cluster.stop_host(1);
    cluster.start_host(1);
    cluster.wait_event("backup-key-added", "target stored", "");

    cluster.run(1, &format!("backup target set stored --password-file {at}/saved"));
    assert_eq!(restic(&cluster, "stored"), 2);
    assert_eq!(cluster.json(1, &["backup", "target", "show", "stored"])["append_only"], true);
    assert_eq!(cluster.events("backup-key-added").len(), 2);
}

/// Busy guests would starve a worker with a low priority. Its request would then time out, and the error would blame the
/// target.
#[test]
fn the_worker_of_a_request_has_the_priority_of_the_guests() {
    let cluster = Cluster::start(1);
    cluster.wait_for_snapshots();
    let server = TcpListener::bind("127.0.0.1:0").expect("a port");
    server.set_nonblocking(true).expect("the socket is open");
    let location = format!("rest:http://{}", server.local_addr().expect("a port"));

    let mut request = Command::new(binary());
    request.args(["backup", "target", "add", &location, "--create", "--dir"]).arg(cluster.dir(1));
    let _request = ChildGuard::spawn_quiet(&mut request);
    let _unanswered = wait_for("the worker asks the server", LIMIT, || server.accept().ok());

    // `vm_pids` finds the worker, because it runs in the VMs' folder. Without root's rights, a worker cannot get a higher
    // priority than this test has.
    let niceness =
        |pid: &str| succeed("ps", &["-o", "ni=", "-p", pid]).trim().parse::<i32>().expect("a number");
    let workers = cluster.vm_pids(1);
    let worker = niceness(workers.first().expect("the worker waits"));
    assert!(worker <= niceness(&std::process::id().to_string()).max(0), "the worker runs at nice {worker}");
}
