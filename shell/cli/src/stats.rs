//! `holdfast stats`.

use crate::failure::Failure;
use crate::global::Context;
use crate::host_names::HostNames;
use crate::output;
use clap::Args;
use holdfast_api::size;
use holdfast_api::stats::{CLUSTER_STATS, Line, OBJECT_STATS, Stats as Answer, StatsQuery, Unit};

/// Maximum width of a sparkline, in characters.
const WIDTH: usize = 30;
const HEIGHTS: [char; 8] = ['▁', '▂', '▃', '▄', '▅', '▆', '▇', '█'];

/// Show the past load of the cluster, a host, a virtual machine or a volume
#[derive(Args)]
#[command(after_help = "Examples:
  holdfast stats
  holdfast stats web --hours 24
  holdfast stats kvm1 --days 365
  holdfast --json stats volume:web | jq '.charts[0].lines[0].points'

Each line is scaled from zero to its maximum. A virtual machine and its disk have the same name;
`volume:web` selects the volume.")]
pub struct Stats {
    /// Name of the host, virtual machine or volume [default: the cluster]
    #[arg(value_name = "HOST|VM|VOLUME")]
    object: Option<String>,
    /// Number of hours to show, up to 8760 [default: $stats_hours]
    #[arg(long, value_name = "HOURS")]
    hours: Option<u16>,
    /// Number of days to show, up to 365
    #[arg(long, value_name = "DAYS", conflicts_with = "hours", value_parser = clap::value_parser!(u16).range(1..=365))]
    days: Option<u16>,
}

impl Stats {
    pub fn run(self, context: &Context) -> Result<(), Failure> {
        let query = StatsQuery { hours: self.days.map(|days| days * 24).or(self.hours) };
        let answer = match self.object.as_deref() {
            Some(object) => context.query(&OBJECT_STATS, object, &query),
            None => context.query(&CLUSTER_STATS, (), &query),
        }?;
        if context.json() {
            output::json(&answer)
        } else {
            output::line(&text(&answer, &context.host_names()?))
        }
    }
}

fn text(answer: &Answer, names: &HostNames) -> String {
    let lines = answer.charts.iter().flat_map(|chart| chart.lines.iter().map(move |line| (chart, line)));
    let rows = lines.map(|(chart, line)| {
        let known = || line.points.iter().flatten().copied();
        let show = |value: Option<f64>| value.map_or_else(|| "-".to_owned(), |v| amount(v, chart.unit));
        // Show no mean for latencies. Each point is already a mean over a different number of requests, so an
        // unweighted average of the points is misleading.
        let has_mean = chart.unit != Unit::Milliseconds && known().next().is_some();
        let mean = has_mean.then(|| known().sum::<f64>() / known().count() as f64);
        [
            format!("{}: {}", chart.title, line.name),
            show(known().next_back()),
            show(mean),
            show(known().reduce(f64::max)),
            sparkline(line),
        ]
    });
    let mut text = output::table_text(["METRIC", "LAST", "MEAN", "MAX", "OVER TIME"], rows.collect());
    for name in answer.unreachable_hosts.iter().map(|host| names.of(*host)) {
        text += &format!("\nHost {name} did not answer, so its data is missing.");
    }
    text
}

fn amount(value: f64, unit: Unit) -> String {
    // The cast to `u64` is safe, because chart values are never negative.
    let bytes = || size::show(value.round() as u64);
    match unit {
        Unit::PerSecond => format!("{value:.1}/s"),
        Unit::BytesPerSecond => format!("{}/s", bytes()),
        Unit::Bytes => bytes(),
        Unit::Milliseconds => format!("{value:.2} ms"),
        Unit::Percent => format!("{value:.0} %"),
    }
}

/// Renders a series as a sparkline. Each character shows the maximum of its points, or a space if there is no
/// data.
fn sparkline(line: &Line) -> String {
    let most = line.points.iter().flatten().copied().fold(0.0, f64::max);
    let height = |piece: &[Option<f64>]| match piece.iter().flatten().copied().reduce(f64::max) {
        None => ' ',
        Some(_) if most <= 0.0 => HEIGHTS[0],
        Some(point) => HEIGHTS[(point / most * (HEIGHTS.len() - 1) as f64).round() as usize],
    };
    line.points.chunks(line.points.len().div_ceil(WIDTH).max(1)).map(height).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_chart_is_scaled_from_zero_to_its_highest_point() {
        let line = |points: &[Option<f64>]| Line { name: String::new(), points: points.to_vec() };
        assert_eq!(sparkline(&line(&[None, Some(0.0), Some(2.0), Some(4.0)])), " ▁▅█");
        assert_eq!(sparkline(&line(&[Some(0.0); 60])), "▁".repeat(30));
        assert_eq!(sparkline(&line(&[])), "");
    }
}
