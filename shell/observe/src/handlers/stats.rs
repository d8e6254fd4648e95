//! API handler for load charts, which cover up to a year. Every host aggregates the data from its own
//! flight recorder.

use super::named::{Named, find_named};
use crate::recorder::GetStats;
use holdfast_api::stats::{CLUSTER_STATS, Chart, Line, OBJECT_STATS, Stats, StatsQuery, Unit};
use holdfast_api::{ApiError, ErrorKind};
use holdfast_host::request::{Context, Routes};
use holdfast_host::rpc::peers::Answers;
use holdfast_host::{unix_ms, view};
use holdfast_recorder::{MINUTE_MS, StatsRequest, Sums};
use std::time::Duration;

/// Timeout for a host's reply. A loaded host needs several seconds to read its flight recorder.
const REPLY_TIMEOUT: Duration = Duration::from_secs(5);
/// Time that hosts are allowed for recording a minute's usage after that minute has ended.
const RECORDING_LAG_MS: u64 = 5000;
const MAX_HOURS: u16 = 365 * 24;
/// Longest time range, in hours, that the flight recorder covers. Longer charts come from its hourly archive.
const MAX_RECORDER_HOURS: u16 = 24;
/// Largest number of points in a chart from the archive.
const MAX_POINTS: u16 = 365;
/// Longest time range, in hours, for which a chart has one point per minute.
const MAX_FINE_STEP_HOURS: u16 = 4;
/// Time between the points of a chart that covers more than `MAX_FINE_STEP_HOURS`.
const COARSE_STEP_MINUTES: u64 = 5;

pub(super) fn routes(routes: Routes) -> Routes {
    routes
        .on(&CLUSTER_STATS, |ask| stats(ask.host, None, ask.query))
        .on(&OBJECT_STATS, |ask| stats(ask.host, Some(ask.path), ask.query))
}

/// Builds the flight recorder query that divides the last `hours` into equal time steps, one per chart point.
/// The last step contains `now_ms`.
fn steps(hours: u16, now_ms: u64) -> StatsRequest {
    let minutes = if hours <= MAX_FINE_STEP_HOURS {
        1
    } else if hours <= MAX_RECORDER_HOURS {
        COARSE_STEP_MINUTES
    } else {
        60 * u64::from(hours.div_ceil(MAX_POINTS))
    };
    let step_ms = minutes * MINUTE_MS;
    let steps = (u64::from(hours) * 60).div_ceil(minutes);
    let from_ms = (now_ms / step_ms + 1).saturating_sub(steps) * step_ms;
    let noted_ms = now_ms.saturating_sub(RECORDING_LAG_MS);
    StatsRequest { from_ms, step_ms, steps: steps as usize, noted_ms, volumes: None, vm: None }
}

/// Returns the charts of a host, a volume or a VM, or of the whole cluster without an `object`. The hosts return sums
/// for each time step, which are added up here.
async fn charts(cx: &Context, object: Option<&str>, query: StatsQuery) -> Result<Stats, ApiError> {
    let hours = query.hours.unwrap_or(holdfast_api::defaults::STATS_HOURS);
    if !(1..=MAX_HOURS).contains(&hours) {
        let what = format!("charts cover 1 to {MAX_HOURS} hours, not {hours}");
        return Err(ApiError::new(ErrorKind::Invalid, what).field("hours"));
    }

    let map = view::observed_map(&cx.shared);
    let named = object.map(|text| find_named(cx, &map, text)).transpose()?;
    let mut asked = steps(hours, unix_ms());
    let mut only_host = None;
    let mut cpus = 0;
    match named {
        None => {}
        Some(Named::Host(host)) => only_host = Some(host),
        Some(Named::Volume(volume)) => asked.volumes = Some(vec![volume.id.0]),
        Some(Named::Vm(vm)) => {
            asked.volumes = Some(vm.spec.disks.iter().map(|disk| disk.volume.0).collect());
            asked.vm = Some(vm.id.0);
            cpus = vm.spec.settings.cpus;
        }
    }

    let hosts = map
        .hosts
        .keys()
        .copied()
        .filter(|host| only_host.is_none_or(|only_host| *host == only_host))
        .collect();
    let if_complete = |steps: Option<Vec<Sums>>| steps.filter(|steps| steps.len() == asked.steps);
    let request = |_| GetStats { asked: asked.clone() };
    let Answers { answered, silent } =
        cx.shared.peers.ask_hosts(&map, hosts, REPLY_TIMEOUT, request, if_complete).await;
    let silent: Vec<u16> = silent.iter().map(|host| host.0).collect();

    let mut answers = answered.into_values();
    let mut sums = answers.next().unwrap_or_else(|| vec![Sums::default(); asked.steps]);
    for other in answers {
        sums.iter_mut().zip(&other).for_each(|(sum, other)| sum.add_workload(other));
    }
    if !silent.is_empty() {
        // Show time steps without load as gaps in the chart (zero recorded minutes), because a host that
        // did not reply may have had load then.
        sums.iter_mut().filter(|sum| sum.is_idle()).for_each(|sum| sum.minutes = 0);
    }

    let mut charts = if only_host.is_some() {
        host_charts(&sums)
    } else if asked.vm.is_some() {
        vm_charts(&sums, cpus)
    } else {
        Vec::new()
    };
    charts.extend(io_charts(&sums));
    Ok(Stats { from_ms: asked.from_ms, step_ms: asked.step_ms, charts, unreachable_hosts: silent })
}

/// Returns charts for a VM, host or volume; the name is looked up in that order. A prefix selects the
/// type, as in `volume:web`. `None` selects the whole cluster.
async fn stats(cx: Context, object: Option<String>, query: StatsQuery) -> Result<Stats, ApiError> {
    charts(&cx, object.as_deref(), query).await
}

fn chart(title: &str, unit: Unit, lines: Vec<Line>) -> Chart {
    Chart { title: title.to_owned(), unit, lines }
}

/// Builds a chart line with one point per entry of `sums`. `of` returns a numerator and a denominator, and
/// the point is their quotient times `factor`. A zero denominator leaves a gap.
fn line(name: &str, sums: &[Sums], factor: f64, of: impl Fn(&Sums) -> (u64, u64)) -> Line {
    let point = |sums: &Sums| {
        let (part, of) = of(sums);
        // Three decimal places are enough for a chart.
        (of > 0).then(|| (part as f64 / of as f64 * factor * 1000.0).round() / 1000.0)
    };
    Line { name: name.to_owned(), points: sums.iter().map(point).collect() }
}

fn host_charts(sums: &[Sums]) -> Vec<Chart> {
    let processors = vec![
        line("busy", sums, 0.1, |s| (s.busy, s.seconds)),
        line("I/O wait", sums, 0.1, |s| (s.waiting, s.seconds)),
    ];
    let memory = vec![line("free", sums, f64::from(1 << 20), |s| (s.memory_free_mib, s.seconds))];
    let disks = vec![line("average", sums, 0.001, |s| (s.disk_us, s.disk_requests))];
    vec![
        chart("CPU", Unit::Percent, processors),
        chart("Memory", Unit::Bytes, memory),
        chart("Disk latency", Unit::Milliseconds, disks),
    ]
}

fn vm_charts(sums: &[Sums], cpus: u16) -> Vec<Chart> {
    let cpus = u64::from(cpus);
    let processors = vec![line("busy", sums, 100.0, |s| (s.load.cpu_ms, s.minutes * cpus * MINUTE_MS))];
    let network = vec![
        line("received", sums, 1.0, |s| (s.load.received_bytes, s.minutes * 60)),
        line("sent", sums, 1.0, |s| (s.load.sent_bytes, s.minutes * 60)),
    ];
    vec![chart("CPU", Unit::Percent, processors), chart("Network", Unit::BytesPerSecond, network)]
}

/// Builds the charts of initiator I/O.
fn io_charts(sums: &[Sums]) -> Vec<Chart> {
    let requests = vec![
        line("reads", sums, 1.0, |s| (s.io.reads, s.minutes * 60)),
        line("writes", sums, 1.0, |s| (s.io.writes, s.minutes * 60)),
    ];
    let data = vec![
        line("read", sums, 1.0, |s| (s.io.read_bytes, s.minutes * 60)),
        line("written", sums, 1.0, |s| (s.io.written_bytes, s.minutes * 60)),
    ];
    let time = vec![
        line("read", sums, 0.001, |s| (s.io.read_us, s.io.reads)),
        line("write", sums, 0.001, |s| (s.io.write_us, s.io.writes)),
    ];
    vec![
        chart("Reads and writes", Unit::PerSecond, requests),
        chart("Data", Unit::BytesPerSecond, data),
        chart("Latency", Unit::Milliseconds, time),
    ]
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_last_step_contains_the_current_time() {
        let noon = 1_800_000_000_000;
        let hour = steps(1, noon + 90_000);
        assert_eq!((hour.steps, hour.step_ms), (60, 60_000));
        assert_eq!(hour.from_ms + 60 * 60_000, noon + 120_000);
        let day = steps(24, noon);
        assert_eq!((day.steps, day.from_ms + 288 * 300_000), (288, noon + 300_000));
        let long = [168, 720, MAX_HOURS].map(|hours| steps(hours, noon));
        assert_eq!(
            long.map(|asked| (asked.steps, asked.step_ms / 3_600_000)),
            [(168, 1), (360, 2), (365, 24)]
        );
    }

    #[test]
    fn a_step_without_data_has_no_point() {
        let io = holdfast_recorder::Io { reads: 90, read_us: 45_000, ..Default::default() };
        let sums = [Sums { minutes: 1, io, ..Sums::default() }, Sums::default()];
        let charts = io_charts(&sums);
        let points = |chart: usize| charts[chart].lines[0].points.clone();
        assert_eq!((points(0), points(2)), (vec![Some(1.5), None], vec![Some(0.5), None]));
        assert_eq!(charts[0].lines[1].points, [Some(0.0), None], "no writes were made");
    }
}
