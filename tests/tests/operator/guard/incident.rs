//! The incident of 2016: its evidence, and its replay with real cron.

use super::{CRONTAB, FOREIGN_LINE};
use holdfast_tests::guard::{GuardedTree, STOCK_CRONTAB, authors, lineage};
use holdfast_tests::namespaces::isolated;
use holdfast_tests::process::{ChildGuard, binary};
use holdfast_tests::wait::LIMIT;
use holdfast_tests::{output_of, succeed, until, wait_for};
use serde_json::Value;
use std::io::{BufRead, BufReader};
use std::process::{Command, Stdio};

const LINK: &str = "/sys/class/net/ovs-system";

#[test]
fn the_evidence_of_the_incident_shows_the_nuls_and_the_foreign_line() {
    let root = concat!(env!("CARGO_MANIFEST_DIR"), "/../examples/incident/host-1/logdir");
    let output = output_of(&binary().to_string_lossy(), &["guard", "check", root, "--json"]);
    assert_eq!(output.status.code(), Some(1), "{output:?}");
    let report: Value = serde_json::from_slice(&output.stdout).expect("JSON");
    let critical = Vec::from_iter(
        report["findings"].as_array().expect("a list").iter().filter(|f| f["level"] == "critical"),
    );
    let [nuls, job] = critical[..] else { panic!("{critical:#?}") };
    assert_eq!(
        (&nuls["code"], &nuls["path"], &nuls["line"]),
        (&"file-damaged".into(), &CRONTAB.into(), &23.into())
    );
    assert!(nuls["text"].to_string().contains("118 NUL bytes"), "{nuls}");
    assert_eq!((&job["code"], &job["quote"]), (&"autostart-unexplained".into(), &FOREIGN_LINE.trim().into()));
}

/// Makes the tree of the replay. Cron runs `cron.sh` once when it starts.
fn incident_tree() -> GuardedTree {
    let tree = GuardedTree::new();
    tree.write(
        "/etc/pam.d/cron",
        ["auth", "account", "session"].map(|step| format!("{step} required pam_permit.so\n")).concat(),
    );
    tree.write("/etc/group", "root:x:0:\ncrontab:x:1:\n");
    tree.write("/etc/cron.d/start", "@reboot root /etc/cron.hourly/cron.sh\n");
    tree.write("/etc/infected", [STOCK_CRONTAB, FOREIGN_LINE].concat());
    // A link can be raised through netlink or through an ioctl. The process that uses the ioctl outlives its parent.
    let script = "#!/bin/sh
mkdir /run/once || exit
cat /etc/infected >/etc/crontab
if [ -e /etc/use-ioctl ]; then busybox ifconfig ovs-system up & else ip link set ovs-system up; fi\n";
    tree.write("/etc/cron.hourly/cron.sh", script);
    // The storage software writes a part, waits for its input to end, and writes on at the same offset.
    let storage = format!(
        "#!/bin/sh\nexec 3<>\"$1\"\nprintf '%s# %0200d\\n' '{STOCK_CRONTAB}' 0 >&3\necho half\nread line\necho '# storage' >&3\n"
    );
    tree.write("/opt/storage.sh", storage);
    tree.shell("chmod 755 etc/cron.hourly/cron.sh opt/storage.sh; chmod 644 etc/crontab etc/cron.d/start");
    succeed("ip", &["link", "add", "ovs-system", "type", "veth", "peer", "name", "other"]);
    tree
}

/// Lets cron's job rewrite the crontab while the storage software writes it. Returns the ID of the cron process.
fn replay(tree: &GuardedTree) -> u32 {
    let mut storage = Command::new(tree.path("/opt/storage.sh"));
    let storage = storage.arg(tree.path(CRONTAB)).stdin(Stdio::piped()).stdout(Stdio::piped());
    let mut storage = ChildGuard(storage.spawn().expect("it runs"));
    BufReader::new(storage.0.stdout.take().expect("it is piped"))
        .read_line(&mut String::new())
        .expect("it writes");
    let start =
        "mount --bind \"$0\" /etc; mount -t tmpfs run /run; mount -t tmpfs spool /var/spool; exec cron -f";
    let cron = ChildGuard::spawn_quiet(
        Command::new("unshare").args(["--mount", "sh", "-ec", start]).arg(tree.path("/etc")),
    );
    until("cron's job has raised the link", LIMIT, || {
        !succeed("ip", &["link", "show", "ovs-system", "up"]).is_empty()
    });
    drop(storage.0.stdin.take());
    assert!(storage.0.wait().expect("it is our child").success());
    cron.0.id()
}

/// Returns the changes of the link, and how often it was raised or lowered in all.
fn link_changes(tree: &GuardedTree) -> (Vec<Value>, u64) {
    let changes = tree.changes(LINK);
    let count = changes.iter().filter_map(|change| change["count"].as_u64()).sum();
    (changes, count)
}

/// `./x test guard` sets the number of tries to 200.
///
/// Each round replays an incident: a cron job and a storage script both write to the crontab and damage it, and the job
/// raises a network link. The raiser is the program that does this. A lineage lists a process and its parents, joined by
/// `<`.
#[test]
fn both_writers_and_the_raiser_are_named_with_their_parents() {
    isolated(|| {
        let tries = std::env::var("HOLDFAST_GUARD_TRIES").map_or(6, |tries| tries.parse().expect("a number"));
        let mut tree = incident_tree();
        tree.watch();

        // In the first rounds, the guard is paused and reads its events only after every process has exited. In the later
        // rounds, it reads them at once.
        let paused_rounds = std::iter::repeat_n(true, tries);
        let running_rounds = std::iter::repeat_n(false, tries / 2);
        for (round, is_paused) in (0..).zip(paused_rounds.chain(running_rounds)) {
            let raiser = if round % 2 == 0 { "ip" } else { "busybox" };
            tree.shell(if raiser == "ip" { "rm -f etc/use-ioctl" } else { "touch etc/use-ioctl" });
            if is_paused {
                tree.signal("STOP");
            }
            let cron = replay(&tree);
            tree.signal("CONT");

            let is_by_job = |author: &Value, program: &str| {
                let cron_process = &author["processes"][3];
                lineage(author).starts_with(&format!("{program} < cron.sh < sh < cron < sh < unshare < "))
                    && cron_process["pid"] == cron
                    && cron_process["program"] == "/usr/sbin/cron"
            };

            let damage = tree.wait_finding("file-damaged", CRONTAB);
            let writers = authors(&damage);
            assert!(writers.iter().any(|author| is_by_job(author, "cat")), "try {round}: {damage:#}");
            let is_storage = |author: &&Value| lineage(author).starts_with("storage.sh < operator");
            assert!(writers.iter().any(is_storage), "try {round}: {damage:#}");

            // Each earlier round has changed the link twice, up and down.
            let (changes, _) = wait_for("the raise", LIMIT, || {
                Some(link_changes(&tree)).filter(|(_, count)| *count > 2 * round)
            });
            assert!(
                changes.iter().any(|change| is_by_job(&change["authors"][0], raiser)),
                "try {round}: {changes:#?}"
            );

            let job = tree.wait_finding("autostart-unexplained", CRONTAB);
            assert!(
                job["details"]
                    .to_string()
                    .contains(&format!("this job raised ovs-system ({raiser} < cron.sh")),
                "{job:#}"
            );
            tree.wait_finding("link-changed", LINK);

            tree.json(&["restore", CRONTAB, "--yes"]);
            assert_eq!(tree.read(CRONTAB), STOCK_CRONTAB.as_bytes());
            succeed("ip", &["link", "set", "ovs-system", "down"]);
            until("the guard has seen the link go down, and the restore", LIMIT, || {
                let restore = tree.changes(CRONTAB).pop().expect("it was recorded");
                let (_, link_change_count) = link_changes(&tree);
                let has_seen_link_down = link_change_count == 2 * (round + 1);
                has_seen_link_down && lineage(&restore["authors"][0]).starts_with("holdfast-guard")
            });
        }

        println!(
            "figure: both writers and the raiser were named in {tries} of {tries} tries with the guard paused"
        );
        println!("figure: and in {0} of {0} tries with the guard running", tries / 2);
    });
}
