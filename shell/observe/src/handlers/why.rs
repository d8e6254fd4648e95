//! API handlers for `holdfast why`, which collect the records of all hosts.

use super::named::{Named, find_named};
use crate::health::Findings;
use crate::history::{GetClues, GetRecorded};
use holdfast_alarm::{Code, ObjectType, Problem};
use holdfast_api::cluster::Health;
use holdfast_api::events::Event;
use holdfast_api::vms::VmState;
use holdfast_api::why::{ClusterWhyQuery, Explanation, WHY, WHY_CLUSTER, WhyQuery};
use holdfast_api::{ApiError, ErrorKind};
use holdfast_cluster::ClusterMap;
use holdfast_health::UnhealthySegments;
use holdfast_host::events::log::LogQuery;
use holdfast_host::request::{Context, Routes};
use holdfast_host::{unix_ms, unix_seconds, view};
use holdfast_types::{HostId, SegmentInfo, VolumeId};
use holdfast_vms::handlers::vms::show_vm;
use holdfast_why::{
    AccountFacts, HostNow, HostRecords, KnownProblem, Object, Period, Record, VmNow, VolumeNow, account,
    incident_time,
};
use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

/// Timeout for a host's reply. A loaded host needs several seconds to read its flight recorder.
const REPLY_TIMEOUT: Duration = Duration::from_secs(10);

pub(super) fn routes(routes: Routes) -> Routes {
    routes
        .on(&WHY, |ask| why(ask.host, ask.path, ask.query))
        .on(&WHY_CLUSTER, |ask| why_cluster(ask.host, ask.query))
}

/// Decodes an event. Returns `None` for an event that only another version of Holdfast knows.
fn decode(event: Event) -> Option<Record> {
    let clue = serde_json::from_value(event.clue?).ok()?;
    Some(Record {
        at_ms: event.time_ms,
        host: event.host,
        clue,
        message: event.message,
        reason: event.reason,
    })
}

/// Returns true if a problem belongs into the account of an object. A host's account lists its guard's findings
/// instead of their alarms. A disk's problem belongs to each volume that waits for the disk, and to its VM.
fn concerns(map: &ClusterMap, named: &Named, Problem { code, subject, .. }: &Problem) -> bool {
    let is_on = |host: HostId| match subject.object_type {
        ObjectType::Cluster | ObjectType::Network => code.is_network_fault(),
        ObjectType::Disk => map.disks_of(host).any(|disk| disk.id.to_string() == subject.id),
        ObjectType::Vm if holdfast_why::is_stall(*code) => {
            map.vm_named(&subject.id).and_then(|vm| vm.run).is_some_and(|run| run.host == host)
        }
        _ => subject.hosts().any(|own| own == host),
    };
    let is = |object_type, name: &str| subject.object_type == object_type && subject.id == name;
    let stalls = |volume: VolumeId| {
        let has_absent_copy = |info: &SegmentInfo| {
            info.members.iter().any(|copy| !map.reachable(copy) && copy.disk.to_string() == subject.id)
        };
        subject.object_type == ObjectType::Disk
            && map.segments_of(volume).any(|info| has_absent_copy(info))
            && UnhealthySegments::of_volume(map, volume).stalled > 0
    };

    match named {
        Named::Host(host) => is_on(*host) && !code.is_from_guard(),
        Named::Volume(volume) => is(ObjectType::Volume, &volume.name) || stalls(volume.id),
        Named::Vm(vm) => {
            let former = [vm.run.and_then(|run| run.taken_from), vm.ended.as_ref().map(|ended| ended.host)];
            let mut hosts = vm.run.map(|run| run.host).into_iter().chain(former.into_iter().flatten());
            let mut unused =
                map.networks.keys().filter(|name| vm.spec.interfaces.iter().all(|it| it.network != **name));
            let is_foreign =
                unused.any(|name| is(ObjectType::Network, name) || subject.link_name() == Some(name));

            let is_its_rule = subject.object_type == ObjectType::Rule
                && map.rules.get(&subject.id).is_some_and(|rule| rule.selects(vm));
            is(ObjectType::Vm, &vm.name)
                || is_its_rule
                || vm.spec.volumes().any(stalls)
                || code.is_network_fault() && hosts.any(is_on) && !is_foreign
        }
    }
}

/// Runs `work` outside the control thread, because a large cluster has a million events to analyse.
async fn think<T: Send + 'static>(work: impl FnOnce() -> T + Send + 'static) -> Result<T, ApiError> {
    let done = tokio::task::spawn_blocking(work).await;
    done.map_err(|error| ApiError::new(ErrorKind::Internal, format!("the explanation failed: {error}")))
}

/// Returns all alarms, and then the current problems that have no alarm.
fn known_problems(cx: &Context, map: &ClusterMap) -> Vec<KnownProblem> {
    let alone = Some(view::Connectivity::now(&cx.shared)).filter(view::Connectivity::lost_majority);
    let current = cx.state::<Findings>().problems(&cx.shared, map, alone.as_ref());
    let mut unraised = BTreeSet::from_iter(current.iter().map(Problem::key));
    let now_ms = unix_ms();
    let mut known = Vec::new();
    for alarm in map.alarms.iter().flat_map(|registry| registry.alarms.values()) {
        // An alarm stays active for a while after its problem has ended.
        let lasts = alarm.is_active() && unraised.remove(&alarm.key());
        known.push(KnownProblem {
            problem: alarm.last_problem(),
            alarm: Some(alarm.id),
            since_ms: alarm.since.as_millis(),
            ended_ms: (!lasts).then(|| alarm.ended.map_or(now_ms, |ended| ended.as_millis())),
        });
    }
    known.extend(current.iter().filter(|problem| unraised.contains(&problem.key())).map(|problem| {
        let since_ms = problem.since_ms.unwrap_or(now_ms);
        KnownProblem { problem: problem.clone(), alarm: None, since_ms, ended_ms: None }
    }));
    known
}

/// Explains what happened to a VM, host or volume, from the events of all hosts and the relevant problems. `at_ms` is
/// the time that the caller asks about. `think` runs the analysis off the request's thread.
async fn explain_from(
    cx: &Context,
    object: Object,
    is_relevant: impl Fn(&Problem) -> bool,
    at_ms: Option<u64>,
) -> Result<Explanation, ApiError> {
    let map = view::observed_map(&cx.shared);
    let members = map.hosts.keys().copied().collect();
    let request = |_| GetClues {};
    let mut events = cx.shared.peers.ask_hosts(&map, members, REPLY_TIMEOUT, request, |it| it).await.answered;

    let visible = cx.visible(&map);
    // Events refer to a VM by name, and that name may once have belonged to a VM that the caller may not see.
    let query = LogQuery::visible_to(&cx.caller().rights, &map);
    let is_visible = |it: &Event| {
        if it.subjects.contains_key("vm") { query.selects(it) } else { query.has_role_for(it) }
    };
    events.values_mut().for_each(|all| all.retain(is_visible));

    let answering = events.keys().copied().collect();
    let mut problems = known_problems(cx, &map);
    let stops =
        problems.iter().filter(|it| matches!(it.problem.code, Code::HostStopping | Code::HostStopped));
    let mut devices = cx.state::<Findings>().network_check.storage_devices();
    let mut guests = BTreeMap::<HostId, BTreeMap<String, u64>>::new();
    for (vm, run) in map.vms.values().filter_map(|vm| Some((vm, vm.run?))) {
        guests.entry(run.host).or_default().insert(vm.name.clone(), run.since.as_millis());
    }
    // A host that has lost its Raft state knows no voters.
    let voters = cx.shared.control.metrics().voters;
    let may_withhold_votes = map.spreads_over_domains && !voters.is_empty();
    // The account names the hosts whose events are missing.
    let host = |host_id: &HostId| HostRecords {
        host: host_id.0,
        name: map.hosts[host_id].name.clone(),
        events: events.remove(host_id).map(|events| events.into_iter().filter_map(decode).collect()),
        recorded: None,
        disks: map.disks_of(*host_id).map(|disk| disk.id.to_string()).collect(),
        guests: guests.remove(host_id).unwrap_or_default(),
        storage_device: devices.remove(host_id),
        domain: map.domain_of(*host_id).filter(|_| !map.is_former_member(*host_id)).map(String::from),
        is_tie_breaker: map.hosts[host_id].is_tie_breaker,
        is_vote_withheld: may_withhold_votes && !voters.contains(host_id),
        stops: stops.clone().filter(|it| it.problem.subject.hosts().eq([*host_id])).cloned().collect(),
    };

    // `asked` is the host that serves this request, with the present time.
    let asked = (cx.shared.host.0, unix_ms());
    let hosts = map.hosts.keys().map(host).collect();

    // Keep the problems that concern the object and that the caller may see.
    problems.retain(|known| is_relevant(&known.problem));
    problems.retain(|it| {
        it.alarm.map_or(visible.is_concerned_by(&it.problem.subject), |id| visible.has_alarm(id))
    });

    let facts = AccountFacts { object, problems, at_ms, asked, hosts };

    // If the facts show an incident, add what the hosts recorded around its time.
    let (around_ms, mut facts) = think(move || (incident_time(&facts), facts)).await?;
    let Some(around_ms) = around_ms else { return think(move || account(&facts)).await };
    let request = |_| GetRecorded { around_ms };
    let mut recorded =
        cx.shared.peers.ask_hosts(&map, answering, REPLY_TIMEOUT, request, |it| it).await.answered;
    facts.hosts.iter_mut().for_each(|host| host.recorded = recorded.remove(&HostId(host.host)));
    think(move || account(&facts)).await
}

/// Finds the VM, host or volume that `text` names, and returns its present state for an explanation.
async fn find_object(cx: &Context, text: &str) -> Result<Object, ApiError> {
    let map = view::observed_map(&cx.shared);
    match find_named(cx, &map, text)? {
        Named::Vm(vm) => {
            let volumes = vm.spec.volumes();
            let volumes = volumes.filter_map(|id| Some((id.0, map.volumes.get(&id)?.name.clone()))).collect();

            let vm = show_vm(cx, &map, &vm.name).await?;

            // Turn the state's name in the API into plain words.
            let state = serde_json::to_value(vm.state).ok();
            let state = state.and_then(|word| Some(word.as_str()?.replace('-', " ")));
            let state = state.unwrap_or_default();
            let is_settled = matches!(vm.state, VmState::Running | VmState::Stopped);
            Ok(Object::Vm(VmNow { name: vm.name, state, is_settled, reason: vm.reason, volumes }))
        }
        Named::Host(host) => {
            let is_up = map.is_responsive(host);
            let findings = map.guard(host).into_iter().flat_map(|guard| &guard.findings);
            let findings = findings
                .chain(holdfast_health::witness_findings(&map, host))
                .map(|f| (f.since.unwrap_or(unix_seconds()).as_millis(), f.text.clone()));
            Ok(Object::Host(HostNow { host: host.0, is_up, findings: findings.collect() }))
        }
        Named::Volume(volume) => {
            let found = holdfast_storage::handlers::volumes::volume(cx.clone(), volume.name.clone()).await?;

            let copies = found.segments.iter().flat_map(|segment| &segment.copies);
            let mut copies: Vec<_> = copies.map(|copy| (copy.host, copy.disk.clone())).collect();
            copies.sort_unstable();
            copies.dedup();

            let has_stalled = found.volume.health == Health::Stalled;
            let name = found.volume.name;
            let id = found.volume.id;
            Ok(Object::Volume(VolumeNow { name, id, copies, is_stalled: has_stalled }))
        }
    }
}

/// Returns the incident report for a VM, host or volume; the name is looked up in that order. A prefix
/// selects the type, as in `volume:web`.
async fn why(cx: Context, object: String, query: WhyQuery) -> Result<Explanation, ApiError> {
    let map = view::observed_map(&cx.shared);
    let named = find_named(&cx, &map, &object)?;
    explain_from(
        &cx,
        find_object(&cx, &object).await?,
        |problem| concerns(&map, &named, problem),
        query.at_ms,
    )
    .await
}

/// Returns the incident report for the fault that matters most in the cluster.
pub(super) async fn why_cluster(cx: Context, query: ClusterWhyQuery) -> Result<Explanation, ApiError> {
    let ClusterWhyQuery { at_ms, since_ms, until_ms } = query;
    explain_from(&cx, Object::Cluster(Period { since_ms, until_ms }), |_| true, at_ms).await
}
