//! The checks with a temporary VM: its start, its migration through all hosts, and a rollback.

use super::hardware::copies_in;
use super::{Finding, POLL_INTERVAL, Test, in_time};
use holdfast_api::cluster_test::Verdict::{Failed, Skipped};
use holdfast_api::snapshots::{CreateSnapshot, Rollback, SubjectType};
use holdfast_api::tasks::Task;
use holdfast_api::vms::{CreateDisk, CreateVm, MigrateVm, VmAction, VmSettingsPatch, VmState};
use holdfast_cluster::{Subject, TaskId, Vm};
use holdfast_director::rehearsals::BOOT_BYTES;
use holdfast_observe::measurements::{has_test_data, write_test_data};
use holdfast_types::{EXTENT_BYTES, Growing, HostId};
use holdfast_vms::handlers::snapshots::{begin_rollback, create_snapshot};
use holdfast_vms::handlers::vm_creation::create_vm;
use holdfast_vms::handlers::vms::{act, migrate, show_vm, wait_for_exit};
use std::time::Duration;
use tokio::time::{Instant, sleep};

const BOOT_TIMEOUT: Duration = Duration::from_secs(120);
const SNAPSHOT: &str = "before-test-data";

impl Test {
    /// Starts a test VM, migrates it through the hosts that have QEMU, and rolls it back to a snapshot. Each step adds a
    /// finding to the cluster test's report.
    pub(super) async fn check_guest(&mut self) {
        let map = self.begin("starting a virtual machine").await;
        let image = self.guest.image.clone();
        let (first_host, model) = match in_time(self.start()).await {
            Ok(started) => started,
            Err(finding) => {
                self.add("vm", &image, finding);
                for check in ["migration", "rollback"] {
                    self.add(
                        check,
                        &image,
                        Finding::new(Skipped, "the VM did not start", "repeat the test when it does"),
                    );
                }
                return;
            }
        };
        self.add(
            "vm",
            &image,
            Finding::ok(format!("runs on {} as {model}, and reads its disk", map.host_name(first_host))),
        );

        // Migrate the VM to each other host in turn, and then back to the first.
        let others = map.working_hosts().filter(|member| {
            member.id != first_host && member.capabilities.as_ref().is_none_or(|host| !host.qemu.is_empty())
        });
        let mut from = first_host;
        for to in Vec::from_iter(others.map(|member| member.id).chain([first_host])) {
            if from == to {
                continue;
            }
            let way = format!("{} to {}", map.host_name(from), map.host_name(to));
            let map = self.begin(&format!("migrating from {way}")).await;
            let vendors_differ = map
                .capabilities(from)
                .zip(map.capabilities(to))
                .is_some_and(|(a, b)| a.kvm && b.kvm && a.cpu.vendor != b.cpu.vendor);
            let finding = if map.is_in_maintenance(to) {
                Finding::new(Skipped, "the host is in maintenance", "repeat the test afterwards")
            } else if vendors_differ {
                Finding::new(
                    Skipped,
                    "no guest migrates between vendors of CPUs",
                    "repeat the test with the hosts of the first vendor in maintenance",
                )
            } else {
                let migrated = in_time(self.migrate(to)).await;
                if migrated.is_ok() {
                    from = to;
                }
                migrated.unwrap_or_else(|failure| failure)
            };
            self.add("migration", &way, finding);
        }

        self.begin("taking a snapshot and rolling back").await;
        let finding = in_time(self.roll_back()).await.unwrap_or_else(|failure| failure);
        self.add("rollback", &image, finding);
    }

    /// Returns the temporary VM. Another VM may have taken its name, if an operator has deleted it.
    async fn vm(&self) -> Result<Growing<Vm>, Finding> {
        let vm = self.host.newest_map().await.vm_named(&self.name()).filter(|vm| vm.is_temporary).cloned();
        vm.ok_or_else(|| Finding::new(Failed, "somebody deleted the VM", "repeat the test"))
    }

    async fn finish(&self, task: Task) -> Result<(), Finding> {
        self.host.end_of_task(TaskId(task.id)).await.map_or(Ok(()), |error| Err(Finding::failed(error)))
    }

    /// Waits until the guest runs, and returns its host. A guest that had to be started again has failed.
    async fn wait_until_running(&self) -> Result<HostId, Finding> {
        loop {
            let name = self.vm().await?.name.clone();
            let vm = show_vm(&self.host, &self.host.shared.map(), &name).await?;
            match (vm.state, vm.host, &vm.ended) {
                (.., Some(ended)) => {
                    return Err(Finding::failed(format!(
                        "the guest has ended ({}): {}",
                        ended.cause, ended.reason
                    )));
                }
                (VmState::Running, Some(host), _) => return Ok(HostId(host)),
                (_, Some(host), _) if !self.host.shared.map().is_responsive(HostId(host)) => {
                    return Err(Finding::silent());
                }
                _ if vm.is_blocked() || vm.state == VmState::Stopped => {
                    return Err(Finding::failed(vm.reason.unwrap_or("somebody stopped the VM".into())));
                }
                _ => sleep(POLL_INTERVAL).await,
            }
        }
    }

    /// Returns the VM's host and CPU model once its guest loads a system.
    async fn start(&self) -> Result<(HostId, String), Finding> {
        let map = self.host.shared.map();
        let source = map.images.get(&self.guest.image).and_then(|image| map.volumes.get(&image.volume));
        let memory = self.guest.memory;
        let uefi = Some(self.guest.uefi);

        let request = CreateVm {
            name: self.name(),
            image: Some(self.guest.image.clone()),
            pool: source.map(|volume| volume.pool.clone()),
            copies: source.map(|volume| volume.copies.min(copies_in(&map, &volume.pool))),
            settings: VmSettingsPatch {
                memory,
                uefi,
                high_availability: Some(false),
                ..VmSettingsPatch::default()
            },
            disks: vec![CreateDisk { size: Some(EXTENT_BYTES as u64), ..CreateDisk::default() }],
            // The image may have the address of a running machine.
            interfaces: Some(Vec::new()),
            ..CreateVm::default()
        };
        self.finish(create_vm(self.host.clone(), request, Some(self.task)).await?).await?;

        // The guest counts as booting once it has read `BOOT_BYTES` from its first disk.
        let deadline = Instant::now() + BOOT_TIMEOUT;
        loop {
            let host = self.wait_until_running().await?;
            let vm = self.vm().await?;
            let counters = self.counters([host].into(), vm.spec.volumes().next()).await;
            if counters.values().any(|it| it.read_bytes >= BOOT_BYTES) {
                return Ok((host, vm.cpu.name().into()));
            } else if Instant::now() >= deadline {
                return Err(Finding::new(
                    Failed,
                    "the guest runs, but loads no system",
                    "use a bootable image, and `uefi` if it needs that",
                ));
            }
            sleep(POLL_INTERVAL).await;
        }
    }

    async fn migrate(&self, to: HostId) -> Result<Finding, Finding> {
        let began = Instant::now();
        let request = MigrateVm { host: Some(to.to_string()) };
        // The request's own hint is about the options of `vm migrate`.
        let task = migrate(&self.host, &self.vm().await?.name, request)
            .await
            .map_err(|error| Finding::failed(error.message))?;
        self.finish(task).await?;
        match self.wait_until_running().await? == to {
            true => Ok(Finding::ok(format!("took {:.1} s", began.elapsed().as_secs_f64()))),
            false => Err(Finding::failed("the guest runs on another host")),
        }
    }

    /// Takes a snapshot of the running VM, changes its empty second disk, and checks that a rollback undoes that.
    async fn roll_back(&self) -> Result<Finding, Finding> {
        let vm = self.vm().await?;
        let host = &self.host;
        let own = vm.spec.disks.iter().find(|disk| disk.slot == 1 && !disk.outlives_vm);
        let disk = own.ok_or_else(|| Finding::failed("somebody removed the VM's second disk"))?.volume;
        let snapshot = CreateSnapshot { name: Some(SNAPSHOT.into()), description: None };
        create_snapshot(host.clone(), SubjectType::Vm, vm.name.clone(), snapshot).await?;
        act(host, vm.name.clone(), VmAction::Stop).await?;
        wait_for_exit(host, vm.id, "stopped by the test").await?;
        write_test_data(&host.shared, &[disk]).await?;
        let was_written = has_test_data(&host.shared, disk).await?;
        // The sessions of the test itself may not have ended yet, and no other client needs these disks.
        let request = Rollback { force: true, ..Rollback::default() };
        self.finish(begin_rollback(host, Subject::Vm(vm.id), SNAPSHOT, request).await?).await?;
        match was_written && !has_test_data(&host.shared, disk).await? {
            true => Ok(Finding::ok("the disk returned to its snapshot")),
            false => Err(Finding::new(
                Failed,
                "the disk has wrong data",
                "keep `holdfast collect -o FILE`, and report this",
            )),
        }
    }
}
