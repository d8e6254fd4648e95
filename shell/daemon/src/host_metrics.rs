//! Prometheus metrics of this host: write latency, disk and queue usage, network paths and alarms.
//!
//! The engine is queried only when the page is requested, so metrics cost nothing on an idle cluster.

use crate::services::Services;
use holdfast_alarm::Severity;
use holdfast_cluster::{ClusterMap, DiskState};
use holdfast_engine::route::copies::CopyTimes;
use holdfast_engine::route::disks::DiskPhase;
use holdfast_engine::status::EngineStatus;
use holdfast_host::Shared;
use holdfast_host::liveness::heartbeat::PacketTotals;
use holdfast_net::{Paths, RefusalReason, Refusals};
use holdfast_replication::{CopyRole, OwnerStatus};
use holdfast_server::metrics::{Metrics, Refresh};
use holdfast_storage::volumes::scrub::ScrubCounters;
use parking_lot::Mutex;
use prometheus_client::collector::Collector;
use prometheus_client::encoding::{DescriptorEncoder, EncodeMetric};
use prometheus_client::metrics::MetricType;
use prometheus_client::metrics::counter::ConstCounter;
use prometheus_client::metrics::gauge::ConstGauge;
use prometheus_client::registry::Unit;
use std::collections::BTreeSet;
use std::fmt;
use std::sync::Arc;
use std::time::Duration;

/// Timeout for fetching the engine's status. After the timeout, the metrics page shows the previous status.
const STATUS_TIMEOUT: Duration = Duration::from_secs(1);

type LastStatus = Arc<Mutex<Option<EngineStatus>>>;

/// Creates the metrics registry of this host.
pub fn make(services: &Arc<Services>) -> Metrics {
    let last = LastStatus::default();
    let data = services.shared.data.clone();
    let fresh = last.clone();
    let refresh: Refresh = Arc::new(move || {
        let data = data.clone();
        let fresh = fresh.clone();
        Box::pin(async move {
            if let Ok(Some(status)) = tokio::time::timeout(STATUS_TIMEOUT, data.status()).await {
                *fresh.lock() = Some(status);
            }
        })
    });
    let metrics = Metrics::new(env!("CARGO_PKG_VERSION"), refresh);
    let collector = HostMetrics { last, services: services.clone() };
    metrics.register(|registry| registry.register_collector(Box::new(collector)));
    metrics
}

struct HostMetrics {
    last: LastStatus,
    services: Arc<Services>,
}

impl fmt::Debug for HostMetrics {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("HostMetrics")
    }
}

fn gauge(
    encoder: &mut DescriptorEncoder<'_>,
    name: &str,
    help: &str,
    unit: Option<&Unit>,
    value: u64,
) -> fmt::Result {
    let metric = encoder.encode_descriptor(name, help, unit, MetricType::Gauge)?;
    ConstGauge::new(i64::try_from(value).unwrap_or(i64::MAX)).encode(metric)
}

fn seconds(encoder: &mut DescriptorEncoder<'_>, name: &str, help: &str, value: f64) -> fmt::Result {
    let metric = encoder.encode_descriptor(name, help, Some(&Unit::Seconds), MetricType::Counter)?;
    ConstCounter::new(value).encode(metric)
}

fn counter(encoder: &mut DescriptorEncoder<'_>, name: &str, help: &str, value: u64) -> fmt::Result {
    let metric = encoder.encode_descriptor(name, help, None, MetricType::Counter)?;
    ConstCounter::new(value).encode(metric)
}

/// Encodes gauges for alerts on full, unresponsive and slow disks.
fn encode_disks(encoder: &mut DescriptorEncoder<'_>, status: &EngineStatus, shared: &Shared) -> fmt::Result {
    let open = status.disks.iter().filter(|(_, phase, _)| matches!(phase, DiskPhase::Opened { .. }));
    let left = open.clone().map(|(_, _, usage)| usage.extents_for_new_data).sum();
    let help = "Extents available for new data; a disk is full at zero";
    gauge(encoder, "extents_for_new_data", help, None, left)?;

    let fills = open.clone().map(|(_, _, usage)| usage.journal_fill.percent(usage.copies));
    let help = "Used share of the room for copies and snapshots, in the fullest journal of this host";
    gauge(encoder, "journal_fill_percent", help, None, fills.max().unwrap_or(0))?;

    let copies = open.clone().map(|(_, _, usage)| usage.copies).sum();
    gauge(
        encoder,
        "copies",
        "Copies of segments on this host's disks, each of which takes memory",
        None,
        copies,
    )?;
    let full = open.filter(|(_, _, usage)| usage.extents_for_new_data == 0).count() as u64;
    gauge(encoder, "disks_full", "Disks on this host that are full", None, full)?;

    // Count unresponsive disks from both the cluster map and the engine. A disk that hangs during opening
    // appears only in the map.
    let map = shared.map();
    let silent_in_map = map.disks_of(shared.host).filter(|d| d.state == DiskState::Silent).map(|d| d.id);
    let silent_in_engine =
        status.disks.iter().filter(|(_, _, usage)| usage.is_silent).map(|(disk, _, _)| *disk);
    let silent = silent_in_map.chain(silent_in_engine).collect::<BTreeSet<_>>().len() as u64;
    gauge(encoder, "disks_silent", "Disks on this host that do not answer requests", None, silent)?;

    let slow = status.disks.iter().filter(|(_, _, usage)| usage.is_slow).count() as u64;
    gauge(encoder, "disks_slow", "Disks on this host that are slow", None, slow)?;

    let wear = map.disks_of(shared.host).filter_map(|disk| disk.wear.smart.as_ref()?.wear_percent).max();
    let help = "The used share of the rated endurance of this host's most worn drive, or 0 if none states it";
    gauge(encoder, "disk_wear_percent", help, None, wear.unwrap_or(0).into())?;

    let has_full_copy = |o: &OwnerStatus| o.copies.iter().any(|c| c.full && c.role == CopyRole::InSet);
    let without_room = status.owned.iter().filter(|(_, o)| has_full_copy(o)).count() as u64;
    let help = "Segments owned here that refuse new data because the disk of one of their copies is full";
    gauge(encoder, "segments_without_room", help, None, without_room)
}

/// Encodes the active alarms and their count per severity. All hosts report the same values.
fn encode_alarms(e: &mut DescriptorEncoder<'_>, map: &ClusterMap) -> fmt::Result {
    let active = || map.alarms.iter().flat_map(|book| book.active());
    let mut metric = e.encode_descriptor("alarm", "An active alarm", None, MetricType::Gauge)?;
    for alarm in active() {
        let labels = [
            ("code", alarm.code.entry().word.to_owned()),
            ("severity", alarm.severity.to_string()),
            ("object", alarm.subject.to_string()),
        ];
        ConstGauge::new(1_i64).encode(metric.encode_family(&labels)?)?;
    }
    let help = "Active alarms, by severity";
    let mut metric = e.encode_descriptor("alarms", help, None, MetricType::Gauge)?;
    for severity in [Severity::Critical, Severity::Warning, Severity::Info] {
        let count = active().filter(|alarm| alarm.severity == severity).count();
        let labels = [("severity", severity.to_string())];
        ConstGauge::new(count as i64).encode(metric.encode_family(&labels)?)?;
    }
    Ok(())
}

/// Encodes the state of this host's guard.
fn encode_guard(e: &mut DescriptorEncoder<'_>, services: &Services) -> fmt::Result {
    let guard = services.guard.summary().unwrap_or_default();
    gauge(e, "guard_running", "1 if the guard of this host answers", None, guard.is_running.into())?;
    gauge(
        e,
        "guard_not_checked",
        "Things that the guard of this host cannot see",
        None,
        guard.not_checked.len() as u64,
    )?;
    gauge(e, "guard_findings", "Open findings of the guard on this host", None, guard.total.into())
}

/// Encodes refused connections by reason. Zero counts are included, because an alert on an increase needs a
/// baseline.
fn encode_refusals(e: &mut DescriptorEncoder<'_>, refusals: &Refusals) -> fmt::Result {
    let help = "Incoming connections that this host refused, by reason";
    let mut metric = e.encode_descriptor("connections_refused", help, None, MetricType::Counter)?;
    let seen = refusals.snapshot();
    for reason in RefusalReason::ALL {
        let count = seen.get(&reason).map_or(0, |r| r.count);
        ConstCounter::new(count).encode(metric.encode_family(&[("reason", reason.label())])?)?;
    }
    Ok(())
}

fn encode_paths(e: &mut DescriptorEncoder<'_>, paths: &Paths) -> fmt::Result {
    let help = "Hosts that this host reaches through a relay";
    gauge(e, "relayed_hosts", help, None, paths.relayed().len() as u64)?;
    let help = "Connections that this host relays between two other hosts";
    gauge(e, "relays", help, None, paths.relays() as u64)
}

fn encode_packets(e: &mut DescriptorEncoder<'_>, packets: &PacketTotals) -> fmt::Result {
    let mut each = |name, help, of: fn(&(u64, u64)) -> u64| {
        let mut metric = e.encode_descriptor(name, help, None, MetricType::Counter)?;
        packets.iter().try_for_each(|(host, totals)| {
            let labels = [("host", host.0.to_string())];
            ConstCounter::new(of(totals)).encode(metric.encode_family(&labels)?)
        })
    };
    let help = "Heartbeat packets sent to each host, including retransmissions";
    each("heartbeat_packets_sent", help, |(sent, _)| *sent)?;
    let help = "Heartbeat packets to each host that were lost";
    each("heartbeat_packets_lost", help, |(_, lost)| *lost)
}

fn encode_scrubbed(e: &mut DescriptorEncoder<'_>, scrubbed: &ScrubCounters) -> fmt::Result {
    counter(
        e,
        "scrubbed_segments",
        "Segments whose copies were read and compared by the scrub",
        scrubbed.segments(),
    )?;
    let help = "Data compared by the scrub, counting one copy per segment";
    let metric = e.encode_descriptor("scrubbed", help, Some(&Unit::Bytes), MetricType::Counter)?;
    ConstCounter::new(scrubbed.bytes()).encode(metric)?;
    let help = "Bad blocks found by the scrub";
    counter(e, "scrub_findings", help, scrubbed.findings())
}

impl Collector for HostMetrics {
    fn encode(&self, mut encoder: DescriptorEncoder<'_>) -> fmt::Result {
        encode_refusals(&mut encoder, self.services.shared.peers.refusals())?;
        encode_scrubbed(&mut encoder, &self.services.scrubbed)?;
        encode_paths(&mut encoder, self.services.shared.identity.paths())?;
        encode_packets(&mut encoder, &self.services.shared.peers.heartbeats().packets())?;
        encode_alarms(&mut encoder, &self.services.shared.map())?;
        encode_guard(&mut encoder, &self.services)?;

        let help = "Consensus requests from other hosts that wait for this host's control plane database";
        gauge(
            &mut encoder,
            "control_requests_queued",
            help,
            None,
            self.services.shared.control.queued_requests() as u64,
        )?;

        // The remaining metrics come from the engine's latest status, if there is one.
        let last = self.last.lock();
        let Some(status) = last.as_ref() else { return Ok(()) };
        let out = &mut encoder;

        gauge(out, "sessions", "Connected initiators", None, status.sessions.len() as u64)?;
        let kept = self.services.shared.map().sessions.values().filter(|s| !s.ended).count() as u64;
        let help = "Sessions retained so that their outstanding writes are fenced before their initiators \
            write again";
        gauge(out, "sessions_kept", help, None, kept)?;

        gauge(
            out,
            "shards",
            "Data threads of this host",
            None,
            u64::from(self.services.shared.engine.shards),
        )?;
        gauge(out, "requests_waiting", "Outstanding initiator requests", None, status.waiting as u64)?;
        let retained = status.owned.iter().map(|(_, o)| o.retained_bytes as u64).sum();
        let help = "Records kept in memory for copies that are behind or unavailable";
        gauge(out, "retained", help, Some(&Unit::Bytes), retained)?;
        gauge(out, "segments_owned", "Segments owned by this host", None, status.owned.len() as u64)?;
        gauge(
            out,
            "links",
            "Hosts to which this host has a data connection",
            None,
            status.links.len() as u64,
        )?;

        let sum =
            |of: fn(&holdfast_store::Usage) -> u64| status.disks.iter().map(|(_, _, usage)| of(usage)).sum();
        let extent = holdfast_types::EXTENT_BYTES as u64;
        gauge(out, "extents_total", "Extents of 1 MiB on this host's disks", None, sum(|u| u.extents_total))?;
        gauge(out, "extents_free", "Unallocated extents", None, sum(|u| u.extents_free))?;
        encode_disks(out, status, &self.services.shared)?;
        let free: u64 = sum(|u| u.extents_free);
        gauge(out, "disk_free", "Free space on this host's disks", Some(&Unit::Bytes), free * extent)?;
        gauge(out, "journal_used", "Journal space in use", Some(&Unit::Bytes), sum(|u| u.journal_used))?;
        let help = "Committed data in memory that is not in its extents yet";
        gauge(out, "dirty", help, Some(&Unit::Bytes), sum(|u| u.dirty_bytes))?;

        let help = "Reads of snapshots, and of the origins of clones, that copies on this host served";
        counter(out, "snapshot_reads", help, status.snapshot_reads)?;
        encode_times(out, status)
    }
}

/// Encodes the time spent in each stage of a write. All values are cumulative counters, so the difference
/// between two readings covers the interval between them.
fn encode_times(e: &mut DescriptorEncoder<'_>, status: &EngineStatus) -> fmt::Result {
    let CopyTimes { writes, records } = status.times;
    counter(e, "writes", "Records that owners on this host committed", writes.writes)?;
    let help = "Time that records waited at the owner before they were sent and journalled";
    seconds(e, "write_queue", help, writes.queue.as_secs_f64())?;
    let help = "Time from sending a record until it was durable on the owner's copy";
    seconds(e, "write_own_journal", help, writes.own_journal.as_secs_f64())?;
    let help = "Time from sending a record until it was durable on a write quorum";
    seconds(e, "write_quorum", help, writes.quorum.as_secs_f64())?;
    let help = "Record acknowledgements that owners on this host received from other copies";
    counter(e, "write_acknowledgements", help, writes.others.records)?;
    let help = "Time until other copies acknowledged records: network round trip plus journal write";
    seconds(e, "write_acknowledgement", help, writes.others.time.as_secs_f64())?;
    let help = "Records that copies on this host made durable, whichever host ordered them";
    counter(e, "records", help, records.records)?;
    let help = "Time from a record's arrival at its copy until it was durable, including queueing";
    seconds(e, "record_journal", help, records.time.as_secs_f64())?;
    let journals = || status.disks.iter().map(|(_, _, usage)| usage.journal);
    let help = "Journal batches written on this host, with one flush each";
    counter(e, "journal_batches", help, journals().map(|j| j.batches).sum())?;
    let help = "Time spent writing and flushing journal batches";
    seconds(e, "journal_flush", help, journals().map(|j| j.flush.as_secs_f64()).sum())
}
