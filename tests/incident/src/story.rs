//! The steps of the replay. A step acts, waits for what it then narrates, and adds its measurements to the table.

use crate::guests::{self, Guest};
use crate::narrator::Narrator;
use crate::site::{SCRIPTS, Site, list, text};
use crate::table::Table;
use holdfast_tests::guard::{authors, is_reported, lineage};
use holdfast_tests::namespaces::{Cut, address};
use holdfast_tests::wait::{LIMIT, holds_within};
use holdfast_tests::{until, wait_for};
use std::fs;
use std::process::ExitCode;
use std::time::{Duration, Instant};

/// Delay between restoring one switch port and the next. With five hosts, the last port returns more than a takeover time
/// after the majority is back.
const PORT_DELAY: Duration = Duration::from_secs(6);

const STEPS: &[fn(&mut Story)] = &[
    Story::break_in,
    Story::let_cron_run_the_job,
    Story::fail_the_storage_network,
    Story::cut_the_power,
    Story::boot_again,
    Story::quarantine_the_job,
    Story::diagnose,
    Story::expel_the_hosts,
    Story::reset_the_trust,
    Story::count_lost_writes,
];

/// The host whose crontab is damaged, and which loses power.
const VICTIM: usize = 1;
const INFECTED: [usize; 2] = [VICTIM, 2];
/// The host at which the operator sits.
const DESK: usize = 3;
/// The VMs, which start on the first two hosts.
const VMS: [&str; 2] = ["db", "web"];
const CRONTAB: &str = "/etc/crontab";
const JOB: &str = "/etc/cron.hourly/cron.sh";
/// Longest acceptable time from the break-in to an alarm that names the job.
const NAMING_GOAL: Duration = Duration::from_secs(30);
/// Time that cron gets to run its `@reboot` job.
const CRON_START: Duration = Duration::from_secs(10);

struct Story {
    narrator: Narrator,
    guests: [Guest; 2],
    site: Site,
    table: Table,
    outage: Duration,
    stock_crontab: String,
}

/// Plays all steps and prints the table.
pub fn play(hosts: usize, outage: Duration) -> ExitCode {
    println!("In January 2016, a cron job brought down a KVM cluster. This is the same story on Holdfast.");
    let mut story = Story::begin(hosts, outage);
    STEPS.iter().for_each(|step| step(&mut story));
    story.narrator.announce("Then and now");
    print!("{}", story.table);
    if story.table.is_right() {
        return ExitCode::SUCCESS;
    }
    eprintln!("\nThe replay failed: a line of the table is wrong.");
    ExitCode::FAILURE
}

impl Story {
    fn begin(hosts: usize, outage: Duration) -> Story {
        let narrator = Narrator::start();
        narrator.announce(format!(
            "{hosts} hosts boot, each with its own /etc, cron, Open vSwitch, daemon and guard."
        ));
        let site = Site::build(hosts);
        let cluster = site.cluster();

        let command = "holdfast network add lan --bridge vs0 --vlan 20";
        narrator.show(DESK, command, &site.shell(DESK, command));
        for vm in VMS {
            cluster.run_vm(vm, &["--network", "lan", "--disk", "64M"]);
        }

        for (host, vm) in (1..).zip(VMS) {
            if cluster.wait_vm_runs(vm, None) != host {
                cluster.cli(DESK, &["vm", "migrate", vm, "--to", &format!("host-{host}")]);
            }
        }

        let guests = VMS.map(|vm| Guest::follow(cluster, DESK, vm));
        guests::ping(cluster, DESK, VMS);
        let places = VMS.map(|vm| format!("{vm} on host-{}", cluster.wait_vm_runs(vm, None))).join(" and ");
        narrator.say(format!("The VMs {places} reach each other on VLAN 20, and verify every write."));

        let stock_crontab = site.read(VICTIM, CRONTAB);
        Story { narrator, guests, site, table: Table::default(), outage, stock_crontab }
    }

    /// Runs a command on a host, and prints it with its output.
    fn show(&self, host: usize, command: &str) -> String {
        let output = self.site.shell(host, command);
        self.narrator.show(host, command, &output);
        output
    }

    fn break_in(&mut self) {
        let hosts = INFECTED.map(|host| format!("host-{host}")).join(" and ");
        self.narrator.announce(format!("An intruder adds a line to the crontabs of {hosts}."));
        let began = Instant::now();
        for host in INFECTED {
            fs::copy(format!("{SCRIPTS}/intruder.sh"), self.site.path(host, "/tmp/intruder.sh"))
                .expect("the host can be written");
            self.site.shell(host, "/tmp/intruder.sh");
        }

        let words = format!("cron runs {JOB}");
        let alarm = self.site.wait_alarm(DESK, "host-changed", &words);
        // The alarm's summary changes at most once a minute, so it may not list the second host yet.
        for host in INFECTED {
            until("the host's guard names the job", LIMIT, || {
                is_reported(self.site.cluster(), DESK, host, &words)
            });
        }
        let took = began.elapsed();

        self.narrator.say("The cluster raises an alarm.");
        self.narrator.quote(&alarm);
        let now = format!("{:.1} s", took.as_secs_f64());
        self.table.add("Time until the intruder was named", "weeks", now, took <= NAMING_GOAL);
    }

    fn let_cron_run_the_job(&mut self) {
        self.narrator.say("The job waits for cron's next minute.");
        until("cron's job has raised vs0", LIMIT, || {
            !self.site.cluster().namespaces().ip(VICTIM, &["link", "show", "vs0", "up"]).is_empty()
        });
        self.narrator.announce(
            "cron runs the job. It rewrites the crontab, and raises the internal port of Open vSwitch.",
        );
        self.narrator.quote(&self.site.wait_alarm(DESK, "switch-port-raised", "cron.sh"));
    }

    /// Replays the storage outage of the incident of 2016: cuts all hosts off from each other, and later heals the
    /// network. Adds to the result table whether a host, daemon or VM ended. Each row has its subject, the result of 2016,
    /// today's result, and whether that passes.
    fn fail_the_storage_network(&mut self) {
        self.guests.iter_mut().for_each(Guest::look);
        let generations = self.guests.each_ref().map(Guest::generation);
        let site = &self.site;
        let cluster = self.site.cluster();
        let boots = Vec::from_iter(site.hosts().map(|host| site.boot_id(host).expect("the host is up")));

        self.narrator.announce(
            "The storage network fails: no host hears another. In 2016, a host reset itself 99 s later.",
        );
        for host in site.hosts() {
            cluster.namespaces().cut(
                host,
                &Vec::from_iter(site.hosts().filter(|other| *other != host)),
                Cut::All,
            );
        }

        let began = Instant::now();
        until("the majority is gone", LIMIT, || cluster.json(DESK, &["status"])["control_quorum"] == false);
        self.show(DESK, "holdfast status | head -3");
        until("the VMs are paused", LIMIT, || cluster.events("vm-paused").len() >= VMS.len());
        self.narrator.say("The hosts pause their VMs, and wait.");

        self.damage_the_crontab();
        std::thread::sleep(self.outage.saturating_sub(began.elapsed()));

        self.narrator.announce(format!(
            "The storage network returns after {} s, one port after the other.",
            began.elapsed().as_secs()
        ));
        for host in site.hosts() {
            std::thread::sleep(PORT_DELAY);
            cluster.namespaces().heal(host);
        }
        guests::wait_writing(&mut self.guests);

        // reboot(2) ends the first process of a host, which then has no boot ID.
        let resets = site
            .hosts()
            .zip(boots)
            .filter(|(host, id)| {
                site.boot_id(*host).as_ref() != Some(id) || !site.read(*host, "/var/sysrq").is_empty()
            })
            .count();
        // Nothing restarts a daemon on these hosts, so a daemon that answers has never exited.
        let exits = site.hosts().filter(|host| cluster.try_json(*host, &["status"]).is_none()).count();
        let of_all = |count| format!("{count} of {}", cluster.size());
        self.table.add("Hosts that reset themselves", "at least 1 of 5", of_all(resets), resets == 0);
        self.table.add("Storage daemons that exited", "at least 1 of 5", of_all(exits), exits == 0);

        let restarts =
            self.guests.iter().zip(generations).filter(|(guest, old)| guest.generation() != *old).count();
        self.narrator.say("Both VMs write again.");
        let now = format!("{restarts} of {}", VMS.len());
        self.table.add("VMs that the outage ended", "all on such a host", now, restarts == 0);
        self.wait_in_sync();
    }

    /// Waits until all copies of the VMs' disks are in sync. The cluster is not healthy while the guard has findings.
    fn wait_in_sync(&self) {
        until("all copies are in sync", LIMIT, || {
            VMS.iter().all(|vm| {
                let volume = self.site.cluster().json(DESK, &["volume", "show", vm]);
                let mut copies =
                    list(&volume["segments"]).iter().flat_map(|segment| list(&segment["copies"]));
                copies.all(|copy| copy["state"] == "in-sync")
            })
        });
    }

    fn damage_the_crontab(&self) {
        self.site.shell(VICTIM, "storage.sh");
        self.narrator.announce(format!(
            "The job and a storage script write the crontab of host-{VICTIM} at the same time."
        ));
        let damage = wait_for("the guard names both writers", LIMIT, || {
            self.site.findings(VICTIM, "file-damaged").into_iter().find(|damage| {
                let has_written = |name| authors(damage).iter().any(|author| lineage(author).contains(name));
                has_written("cron.sh") && has_written("storage.sh")
            })
        });
        self.narrator.say("The guard needs no network to name both.");
        let report = self.site.shell(VICTIM, "holdfast guard check");
        let finding = report.split("\n\n").find(|finding| finding.contains(text(&damage["id"])));
        self.narrator.quote(finding.expect("the guard prints its finding"));
    }

    fn cut_the_power(&mut self) {
        let vm = self.guests[0].name();
        assert_eq!(self.site.cluster().wait_vm_runs(vm, None), VICTIM, "{vm} has left its host");
        self.narrator.announce(format!("host-{VICTIM} loses power, with {vm} on it."));
        self.guests.iter_mut().for_each(Guest::look);
        self.site.cut_power(VICTIM);
        self.guests.iter_mut().for_each(Guest::look);
        let host = self.site.cluster().wait_vm_runs(vm, Some(VICTIM));
        self.narrator.say(format!("{vm} restarts on host-{host}."));
        guests::wait_writing(&mut self.guests);
        guests::ping(self.site.cluster(), DESK, VMS);
        self.narrator.say(format!("{vm} has checked its disk, writes again, and is back on VLAN 20."));
    }

    fn boot_again(&mut self) {
        let nuls = |site: &Site| site.read(VICTIM, CRONTAB).matches('\0').count();
        self.narrator
            .announce(format!("host-{VICTIM} boots, with {} NUL bytes in its crontab.", nuls(&self.site)));
        assert_ne!(nuls(&self.site), 0, "the crontab was repaired before the boot");
        self.site.power_on(VICTIM);
        self.narrator.quote(&self.site.shell(VICTIM, "cat /run/repair.log"));
        let is_stock = self.site.read(VICTIM, CRONTAB) == self.stock_crontab;
        let runs =
            holds_within(CRON_START, || self.site.try_shell(VICTIM, "test -e /run/cron-works").is_ok());
        let content =
            if is_stock { "restored".into() } else { format!("altered, {} NULs", nuls(&self.site)) };
        let now = format!("{content}; cron {} it", if runs { "runs" } else { "ignores" });
        self.table.add("The crontab after the boot", "118 NULs; cron ignored it", now, is_stock && runs);
    }

    fn quarantine_the_job(&mut self) {
        self.narrator.announce("The operator quarantines the job.");
        for host in INFECTED {
            let findings = self.site.findings(host, "autostart-unexplained");
            match findings.iter().find(|finding| finding["path"] == CRONTAB) {
                Some(job) => {
                    _ = self.show(host, &format!("holdfast guard quarantine {} --yes", text(&job["id"])))
                }
                None => self.narrator.say(format!("On host-{host}, the restored crontab no longer has it.")),
            }
            self.site.shell(host, "ip link set vs0 down");
        }
        let has_job = |host: &usize| self.site.read(*host, CRONTAB).contains(JOB);
        let left = self.site.hosts().filter(has_job).count();
        let now = format!("{left} of {}", self.site.cluster().size());
        self.table.add("Crontabs that kept the job", "at least 1 of 5", now, left == 0);
    }

    fn diagnose(&mut self) {
        self.narrator.announce("The operator collects the logs of all hosts, and asks what happened.");
        for host in self.site.hosts() {
            let bundle = format!("/host-{host}.tar.gz");
            self.site.shell(host, &format!("holdfast collect -o {bundle}"));
            fs::rename(self.site.path(host, &bundle), self.site.path(DESK, &bundle))
                .expect("the bundle exists");
        }
        let report = self.show(DESK, "holdfast diagnose --brief host-*.tar.gz");
        let details = self.site.json(DESK, "holdfast diagnose host-*.tar.gz");
        let has_cause = |id| list(&details["causes"]).iter().any(|cause| cause["id"] == id);
        let parts = [
            ("the job", report.contains(JOB) && has_cause("malware-xorddos")),
            ("the network", has_cause("holdfast-partition")),
        ];
        let found = Vec::from_iter(parts.iter().filter(|(_, is_found)| *is_found).map(|(part, _)| *part));
        let now = if found.is_empty() { "none".into() } else { found.join(" and ") };
        self.table.add("Causes found in the logs", "by hand, weeks later", now, found.len() == parts.len());
    }

    /// Returns the infected hosts that the cluster can spare. Two hosts must remain.
    fn expelled(&self) -> &'static [usize] {
        &INFECTED[..INFECTED.len().min(self.site.cluster().size() - 2)]
    }

    fn expel_the_hosts(&mut self) {
        self.narrator.announce("The intruder had root's rights, so the operator expels the infected hosts.");
        self.site.ask_first(DESK);
        for &host in self.expelled() {
            self.wait_in_sync();
            self.guests.iter_mut().for_each(Guest::look);
            self.show(DESK, &format!("holdfast host expel host-{host} --yes"));
            let places = VMS
                .map(|vm| format!("{vm} runs on host-{}", self.site.cluster().wait_vm_runs(vm, Some(host))));
            guests::wait_writing(&mut self.guests);
            self.narrator.say(format!("{}.", places.join(", and ")));
        }
        for host in &INFECTED[self.expelled().len()..] {
            self.narrator
                .say(format!("host-{host} must wait for a new host, because the majority needs it."));
        }
    }

    fn reset_the_trust(&mut self) {
        self.narrator.announce("The operator replaces all keys and tokens, while the VMs run.");
        self.show(DESK, "holdfast trust reset --yes");
        let cluster = self.site.cluster();
        let has_access = |host: usize| {
            let token = cluster.dir(host).join("admin.token");
            let remote = [
                "join-token",
                "create",
                "--connect",
                &address(DESK),
                "--token-file",
                &token.to_string_lossy(),
            ];
            cluster.try_cli(host, &remote).is_ok() || cluster.try_cli(host, &["join-token", "create"]).is_ok()
        };
        assert!(has_access(DESK), "the operator is locked out");
        let kept = self.expelled().iter().filter(|host| has_access(**host)).count();
        let now = format!("{kept} of {}", self.expelled().len());
        self.table.add("Expelled hosts that kept access", "unknown", now, kept == 0);
    }

    fn count_lost_writes(&mut self) {
        guests::wait_verified(&mut self.guests);
        let [lost, writes] =
            [Guest::lost, Guest::writes].map(|count| self.guests.iter().map(count).sum::<u64>());
        self.table.add("Writes lost", "unknown", format!("{lost} of {writes}"), lost == 0);
    }
}
