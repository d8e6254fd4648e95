//! The checks of hosts, disks and links.

use super::{Finding, POLL_INTERVAL, Test, in_time};
use holdfast_alarm::{Code, Problem};
use holdfast_api::cluster_test::Verdict::{Failed, Skipped, Warning};
use holdfast_api::network_check::NetworkState;
use holdfast_cluster::{ClusterMap, Command, Disk, DiskState, Host, NewDisk, TaskCommand};
use holdfast_host::rejection::TypedResult;
use holdfast_host::unix_seconds;
use holdfast_observe::alarms;
use holdfast_observe::measurements::{self, Counters, GetCounters, LINK_TIMEOUT, Link, MeasureLink};
use holdfast_observe::network_check::fetch_table;
use holdfast_types::{EXTENT_BYTES, HostId, VolumeId};
use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;
use tokio::time::{Instant, sleep};

/// The flush time above which a disk is probably no SSD with power-loss protection.
const GOOD_FLUSH_MICROS: u64 = 2000;
/// The speed that a sound link of 1 Gbit/s reaches.
const GOOD_BITS_PER_SECOND: u64 = 800_000_000;
/// The share of lost packets that TCP's own search for the link's speed does not explain.
const MAX_LOSS_PER_CENT: f64 = 1.0;
/// Number of volumes for each disk after which the test stops trying to place data on all disks.
const VOLUMES_PER_DISK: usize = 4;
const COUNTERS_TIMEOUT: Duration = Duration::from_secs(10);
/// Time for which the test waits for the results of the network checks.
const NETWORK_WAIT: Duration = Duration::from_secs(45);

impl Test {
    /// Adds findings to the cluster test's report: on KVM for each working host, and on the clock for each member. A host
    /// that does not answer gets the finding "silent".
    pub(super) async fn check_hosts(&mut self) {
        let map = self.begin("checking KVM and the clocks").await;
        let answers = alarms::ask_hosts(&self.host.shared, &map).await.answered;
        let mut problems =
            holdfast_health::host_problems(&map, &Vec::from_iter(answers.values().cloned()), unix_seconds());
        problems.extend(holdfast_health::unfit_hosts(&map));

        let problem = |member: &Host, codes: &[Code]| {
            problems.iter().find(|it| codes.contains(&it.code) && it.subject.hosts().eq([member.id]))
        };

        for member in map.working_hosts() {
            let found = problem(member, &[Code::HostUnusable, Code::HostWithoutKvm, Code::CpuBelowBaseline]);
            self.add(
                "kvm",
                &member.name,
                if answers.contains_key(&member.id) { judge_kvm(member, found) } else { Finding::silent() },
            );
        }

        for member in map.members() {
            let clock_problem = problem(member, &[Code::ClockSkew, Code::ClockUnsynchronised]);
            let finding = match (answers.get(&member.id), clock_problem) {
                (None, _) => Finding::silent(),
                (_, Some(problem)) => Finding::of_problem(
                    if problem.code == Code::ClockSkew { Failed } else { Warning },
                    problem,
                ),
                (Some(host), None) => Finding::ok(format!("{:+} ms", host.clock_ms)),
            };
            self.add("clock", &member.name, finding);
        }
    }

    pub(super) async fn counters(
        &self,
        hosts: BTreeSet<HostId>,
        volume: Option<VolumeId>,
    ) -> BTreeMap<HostId, Counters> {
        let shared = &self.host.shared;
        shared
            .peers
            .ask_hosts(&shared.map(), hosts, COUNTERS_TIMEOUT, |_| GetCounters { volume }, |it| it)
            .await
            .answered
    }

    /// Writes test data to each pool, and judges each disk by the mean time of its flushes meanwhile.
    pub(super) async fn check_disks(&mut self) {
        let map = self.begin("measuring the disks").await;
        let hosts = BTreeSet::from_iter(map.members().map(|host| host.id));

        let before = self.counters(hosts.clone(), None).await;
        for pool in map.pools.keys() {
            if let Err(finding) = in_time(self.write_to_pool(&map, pool)).await {
                self.add("disk", &format!("pool {pool}"), finding);
            }
        }
        let after = self.counters(hosts, None).await;

        let mut disks = Vec::from_iter(map.disks.values());
        disks.sort_by_key(|disk| (disk.host, &disk.path));
        for disk in disks {
            let flushes_in = |all: &BTreeMap<HostId, Counters>| {
                all.get(&disk.host)?.flushes.get(&disk.id.to_string()).copied()
            };

            // Each pair holds the number of flushes and their total time.
            let mean =
                |((count_before, time_before), (count_after, time_after)): ((u64, u64), (u64, u64))| {
                    time_after.checked_sub(time_before)?.checked_div(count_after.checked_sub(count_before)?)
                };

            let finding = match after.contains_key(&disk.host) {
                true => judge_disk(&map, disk, flushes_in(&before).zip(flushes_in(&after)).and_then(mean)),
                false => Finding::silent(),
            };
            self.add("disk", &format!("{} {}", map.host_name(disk.host), disk.path), finding);
        }
    }

    /// Creates small volumes until each disk that takes new data has a copy, and writes to them.
    async fn write_to_pool(&self, map: &ClusterMap, pool: &str) -> Result<(), Finding> {
        let mut uncovered_disks = Vec::from_iter(disks_for_new_data(map, pool));
        let copies = copies_in(map, pool);
        let mut volumes = Vec::new();

        for number in 1..=uncovered_disks.len() * VOLUMES_PER_DISK {
            let name = format!("{}-{pool}-{number}", self.name());
            let volume =
                NewDisk { name, size: EXTENT_BYTES as u64, copies, pool: pool.into(), ..NewDisk::default() }
                    .into();
            let created = self
                .host
                .propose(Command::Task(TaskCommand::CreateVolume { task: self.task, volume }))
                .await?;
            let volume = created.into_volume()?;

            // Write to the new volume only if it has a copy on a disk that had none so far.
            let map = self.host.newest_map().await;
            let before = uncovered_disks.len();
            uncovered_disks.retain(|disk| {
                map.segments_of(volume).all(|it| it.members.iter().all(|copy| copy.disk != disk.id))
            });
            if uncovered_disks.len() < before {
                volumes.push(volume);
            }
            if uncovered_disks.is_empty() {
                break;
            }
        }

        Ok(measurements::write_test_data(&self.host.shared, &volumes).await?)
    }

    /// Measures a ring of links, one at a time, so that each host sends once and receives once.
    pub(super) async fn check_links(&mut self) {
        let map = self.begin("measuring the links").await;
        let hosts = Vec::from_iter(map.working_hosts().filter(|host| host.state.is_responsive()));
        if hosts.len() < 2 {
            return;
        }
        for (from, to) in hosts.iter().zip(hosts.iter().cycle().skip(1)) {
            let request = MeasureLink { to: to.id };
            let link = self.host.shared.peers.ask_host(&map, from.id, 2 * LINK_TIMEOUT, request).await;
            let finding = match link {
                Some(Ok(link)) => judge_link(link),
                Some(Err(why)) => Finding::new(Failed, why, "run `holdfast network check`"),
                None => Finding::silent(),
            };
            self.add("link", &format!("{} to {}", from.name, to.name), finding);
        }
        self.check_networks().await;
    }

    /// Adds the results of the network checks, which send packets of the full MTU between all hosts.
    async fn check_networks(&mut self) {
        let deadline = Instant::now() + NETWORK_WAIT;
        let check = loop {
            let check = fetch_table(&self.host.shared)
                .await
                .filter(|check| check.round > 0 && !check.has(NetworkState::Checking));
            if check.is_some() || Instant::now() >= deadline {
                break check;
            }
            sleep(POLL_INTERVAL).await;
        };

        let advice = "run `holdfast network check`";
        let findings = match check {
            Some(check) if !check.faults.is_empty() => {
                check.faults.iter().map(|fault| Finding::of_problem(Failed, fault)).collect()
            }
            Some(check) if check.has(NetworkState::Missing) => {
                vec![Finding::new(Warning, "a host lacks a network for guests", advice)]
            }
            Some(check) if check.is_complete() => {
                vec![Finding::ok("packets of the full MTU arrive")]
            }
            _ => vec![Finding::new(Skipped, "not every network has a result", advice)],
        };
        findings.into_iter().for_each(|finding| self.add("networks", "all hosts", finding));
    }
}

fn disks_for_new_data<'a>(map: &'a ClusterMap, pool: &str) -> impl Iterator<Item = &'a Disk> {
    map.disks.values().filter(move |disk| {
        disk.pool == pool
            && disk.state == DiskState::Ok
            && !disk.is_evacuating
            && map.is_responsive(disk.host)
    })
}

/// Returns the usual number of copies, or as many as the pool can take now.
pub(super) fn copies_in(map: &ClusterMap, pool: &str) -> u8 {
    let hosts = BTreeSet::from_iter(disks_for_new_data(map, pool).map(|disk| disk.host)).len();
    hosts.clamp(1, map.default_copies().into()) as u8
}

fn judge_kvm(host_id: &Host, problem: Option<&Problem>) -> Finding {
    match (&host_id.capabilities, problem) {
        (_, Some(problem)) => Finding::of_problem(Failed, problem),
        (None, _) => {
            Finding::new(Failed, "the host is still preparing its disks", "repeat the test in a minute")
        }
        (Some(host), _) if host.qemu.is_empty() => Finding::new(
            Skipped,
            "QEMU is not installed",
            "install qemu-system-x86, unless the host only stores data",
        ),
        (Some(host), _) if !host.kvm => {
            Finding::new(Warning, "guests are emulated", "use hosts with KVM for real work")
        }
        (Some(host), _) => {
            Finding::ok(format!("QEMU {}, {}", host.qemu, host.cpu.models.first().unwrap_or(&host.cpu.name)))
        }
    }
}

/// Returns the most serious finding about a disk. `flush_micros` is its mean flush time during the test, or `None` if it
/// flushed nothing.
fn judge_disk(map: &ClusterMap, disk: &Disk, flush_micros: Option<u64>) -> Finding {
    let Some(micros) = flush_micros else {
        return match disk.serves() {
            true => Finding::new(
                Skipped,
                "the disk received no test data",
                "see its state and free space in `holdfast disk ls`",
            ),
            false => Finding::new(Failed, "the disk is out of service", "see `holdfast status`"),
        };
    };

    let lacks_smart = disk.wear.smart.as_ref().is_none_or(|it| it.is_outdated);
    let unknown = if lacks_smart { ", and SMART is unknown" } else { "" };
    let result = format!("a flush takes {:.2} ms{unknown}", micros as f64 / 1000.0);

    match &disk.wear.smart {
        _ if map.symptom(disk.id).is_some() => {
            Finding::new(Failed, result + ", and the drive is failing", "replace it")
        }
        Some(smart) if smart.is_hot => {
            Finding::new(Warning, result + ", and the drive is too hot", "check the cooling")
        }
        Some(smart) if smart.is_worn() => {
            Finding::new(Warning, result + ", and the drive is worn", "plan its replacement")
        }
        _ if micros > GOOD_FLUSH_MICROS => {
            Finding::new(Warning, result, "each write waits for this; prefer SSDs with power-loss protection")
        }
        _ if lacks_smart => {
            Finding::new(Warning, result, "use whole drives, and check that smartctl reads them")
        }
        _ => Finding::ok(result),
    }
}

fn judge_link(Link { bits_per_second, packets, mtu }: Link) -> Finding {
    let loss = f64::from(packets.lost) * 100.0 / f64::from(packets.sent.max(1));
    let result = format!("{} Mbit/s, {loss:.2} % lost, MTU {mtu}", bits_per_second / 1_000_000);
    if loss > MAX_LOSS_PER_CENT {
        Finding::new(
            Warning,
            result,
            "run `holdfast network check`; check the cables, and the error counters of cards and switches",
        )
    } else if bits_per_second < GOOD_BITS_PER_SECOND {
        Finding::new(
            Warning,
            result,
            "run `holdfast network check`; check the link's speed with ethtool, and the load of both hosts",
        )
    } else {
        Finding::ok(result)
    }
}
