//! Tests the CPUs that guests get on hosts of different ages.

use crate::common::{CLOCK, cluster, must_apply, vms};
use holdfast_cluster::{ClusterMap, Command, HostCommand, HostCpu, VmCommand};
use holdfast_director::HostIndex;
use holdfast_types::{HostId, VmId};

fn set_cpu(map: &mut ClusterMap, host_id: u16, vendor: &str, models: &str, flags: &str) {
    let models = models.split(' ').map(String::from).collect();
    let flags = flags.split(' ').map(String::from).collect();
    let host = map.hosts.get_mut(&HostId(host_id)).unwrap().capabilities.as_mut().unwrap();
    host.make_mut().cpu = HostCpu { name: "the same".into(), vendor: vendor.into(), models, flags };
}

fn three_generations() -> ClusterMap {
    let mut map = cluster(3, 3, 3);
    vms(&mut map, &["a", "b", "c"], 100);
    (1..)
        .zip(["c b a", "b a", "d c b a"])
        .for_each(|(host, models)| set_cpu(&mut map, host, "Intel", models, "sse ssbd"));
    map
}

/// Starts a VM where the scheduler would, and returns its host and its model.
fn start(map: &mut ClusterMap, vm: u64) -> (u16, String) {
    let host = HostIndex::new(map).place(&map.vms[&VmId(vm)], CLOCK).unwrap();
    must_apply(map, Command::Vm(VmCommand::Start { vm: VmId(vm), expect: None, host, now: CLOCK }));
    (host.0, map.vms[&VmId(vm)].cpu.name().into())
}

#[test]
fn a_guest_migrates_between_generations_unless_a_flag_or_the_vendor_differs() {
    let mut map = three_generations();
    let (host, model) = start(&mut map, 1);
    assert_eq!(model, "b");
    let other = host % 3 + 1;
    for (vendor, models, flags, expected) in [
        ("Intel", "e b", "sse ssbd avx", None),
        ("Intel", "b", "sse", Some("it lacks the CPU flags ssbd")),
        ("Intel", "a", "sse ssbd", Some("it cannot run the CPU model b")),
        ("AMD", "b", "sse ssbd", Some("it has another kind of CPU (AMD instead of Intel)")),
    ] {
        set_cpu(&mut map, other, vendor, models, flags);
        let obstacle = HostIndex::new(&map).can_take(&map.vms[&VmId(1)], HostId(other)).err();
        assert_eq!(obstacle.map(|it| it.to_string()).as_deref(), expected);
    }
}

#[test]
fn older_hosts_lower_the_baseline_only_on_request_and_stop_no_start() {
    let mut map = three_generations();
    let (host, _) = start(&mut map, 1);
    (1..=3)
        .filter(|host_id| *host_id != host)
        .for_each(|host_id| set_cpu(&mut map, host_id, "Intel", "a", "sse"));
    assert_eq!(start(&mut map, 2), (host, "b".into()));
    set_cpu(&mut map, host, "Intel", "a", "sse");
    assert_eq!(start(&mut map, 3).1, "a");
    assert_eq!(map.cpu_baseline("Intel").unwrap().name(), "b");
    must_apply(&mut map, Command::Host(HostCommand::UpdateCpuBaselines));
    assert_eq!(map.cpu_baseline("Intel").unwrap().name(), "a");
}

#[test]
fn a_named_model_starts_only_where_it_runs() {
    let mut map = three_generations();
    for vm in 1..=3 {
        map.vms.get_mut(&VmId(vm)).unwrap().make_mut().settings_mut().cpu = "d".into();
        assert_eq!(start(&mut map, vm), (3, "d".into()));
    }
}
