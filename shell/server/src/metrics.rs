//! The metrics page: Prometheus text on a separate port, for local scrapers. Every metric has a help text and
//! names its unit. Host components register their own metrics; this module adds the generic process metrics.

use futures::future::BoxFuture;
use parking_lot::Mutex;
use prometheus_client::collector::Collector;
use prometheus_client::encoding::{DescriptorEncoder, EncodeMetric};
use prometheus_client::metrics::counter::ConstCounter;
use prometheus_client::metrics::gauge::ConstGauge;
use prometheus_client::metrics::info::Info;
use prometheus_client::registry::{Registry, Unit};
use std::fmt;
use std::sync::Arc;

/// The content type of the metrics page.
pub const CONTENT_TYPE: &str = "application/openmetrics-text; version=1.0.0; charset=utf-8";

/// A callback that updates the metric values. It runs on each scrape, so metrics cost nothing between
/// scrapes.
pub type Refresh = Arc<dyn Fn() -> BoxFuture<'static, ()> + Send + Sync>;

/// The metrics registry of the process. Cheap to clone.
#[derive(Clone)]
pub struct Metrics {
    registry: Arc<Mutex<Registry>>,
    refresh: Refresh,
}

impl Metrics {
    /// Creates a registry with the process metrics. All names start with `holdfast_`.
    pub fn new(version: &str, refresh: Refresh) -> Self {
        let mut registry = Registry::with_prefix("holdfast");
        let info = Info::new(vec![("version", version.to_owned())]);
        registry.register("build", "The version of the daemon", info);
        registry.register_collector(Box::new(Process));
        Self { registry: Arc::new(Mutex::new(registry)), refresh }
    }

    /// Calls `with` on the locked registry, so that the caller can register metrics.
    pub fn register<T>(&self, with: impl FnOnce(&mut Registry) -> T) -> T {
        with(&mut self.registry.lock())
    }

    /// Refreshes the metrics and renders the page.
    pub async fn page(&self) -> Result<String, fmt::Error> {
        (self.refresh)().await;
        let mut text = String::new();
        let registry = self.registry.lock();
        prometheus_client::encoding::text::encode(&mut text, &registry)?;
        Ok(text)
    }
}

/// Collector for the process's memory, CPU time and file descriptors, read on each scrape.
#[derive(Debug)]
struct Process;

impl Collector for Process {
    fn encode(&self, mut encoder: DescriptorEncoder<'_>) -> Result<(), fmt::Error> {
        if let Some(bytes) = resident_bytes() {
            let gauge = ConstGauge::new(bytes as i64);
            let help = "Resident memory of the process";
            let metric = encoder.encode_descriptor(
                "process_resident_memory",
                help,
                Some(&Unit::Bytes),
                prometheus_client::metrics::MetricType::Gauge,
            )?;
            gauge.encode(metric)?;
        }

        let time = rustix::time::clock_gettime(rustix::time::ClockId::ProcessCPUTime);
        let seconds = time.tv_sec as f64 + time.tv_nsec as f64 / 1e9;
        let metric = encoder.encode_descriptor(
            "process_cpu",
            "User and system CPU time used by the process",
            Some(&Unit::Seconds),
            prometheus_client::metrics::MetricType::Counter,
        )?;
        ConstCounter::new(seconds).encode(metric)?;

        if let Ok(entries) = std::fs::read_dir("/proc/self/fd") {
            let gauge = ConstGauge::new(entries.count() as i64);
            let metric = encoder.encode_descriptor(
                "process_open_descriptors",
                "Files and sockets that the process has open",
                None,
                prometheus_client::metrics::MetricType::Gauge,
            )?;
            gauge.encode(metric)?;
        }
        Ok(())
    }
}

/// Returns the resident set size, from the second field of proc_pid_statm(5).
fn resident_bytes() -> Option<u64> {
    let text = std::fs::read_to_string("/proc/self/statm").ok()?;
    let pages: u64 = text.split_ascii_whitespace().nth(1)?.parse().ok()?;
    Some(pages * rustix::param::page_size() as u64)
}

#[cfg(test)]
mod tests {
    use super::*;
    use prometheus_client::metrics::counter::Counter;

    #[tokio::test]
    async fn the_metrics_page_is_current_and_has_help_texts_and_units() {
        let counter: Counter = Counter::default();
        let refreshed = counter.clone();
        let refresh: Refresh = Arc::new(move || {
            refreshed.inc_by(4096);
            Box::pin(async {})
        });
        let metrics = Metrics::new("0.1.0", refresh);
        metrics.register(|r| {
            r.register_with_unit("written", "Bytes that initiators wrote", Unit::Bytes, counter.clone());
        });
        assert_eq!(counter.get(), 0, "nothing is done before somebody looks");
        let page = metrics.page().await.unwrap();
        assert!(page.contains("# HELP holdfast_written_bytes Bytes that initiators wrote"), "{page}");
        assert!(page.contains("holdfast_written_bytes_total 4096"), "{page}");
        assert!(page.contains("# UNIT holdfast_process_resident_memory_bytes bytes"), "{page}");
        assert!(page.contains("holdfast_process_cpu_seconds_total "), "{page}");
        assert!(page.ends_with("# EOF\n"));
    }
}
