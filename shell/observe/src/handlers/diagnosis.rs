//! API handlers for the hosts' logs and their diagnosis.

use super::why::why_cluster;
use crate::log_bundles::{GetLogs, MAX_HOST_KIB, PROGRAM, RUN_TIMEOUT, run};
use futures::StreamExt;
use holdfast_api::diagnosis::{DIAGNOSIS, Diagnosis, IncidentQuery, LOGS, LogBundle};
use holdfast_api::programs::{ClusterLogs, sibling_program, time_argument};
use holdfast_api::why::ClusterWhyQuery;
use holdfast_api::{ApiError, ErrorKind};
use holdfast_host::request::{Context, Routes};
use holdfast_host::view;
use holdfast_types::HostId;
use std::time::Duration;
use tokio::process::Command;
use tokio::sync::Mutex;
use tokio::time::{Instant, timeout_at};

const MAX_CLUSTER_KIB: usize = 128 << 10;
const _: () = assert!((MAX_HOST_KIB << 10) / 2 * 3 < holdfast_net::MAX_PAYLOAD_BYTES);
const REPLY_TIMEOUT: Duration = Duration::from_secs(50);
/// Time after which no further host is asked for a diagnosis.
const ASKING_TIME: Duration = Duration::from_secs(60);
/// Number of hosts that are asked at once.
const HOSTS_AT_ONCE: usize = 16;

static DIAGNOSING: Mutex<()> = Mutex::const_new(());

pub(super) fn routes(routes: Routes) -> Routes {
    routes
        .on(&LOGS, |ask| logs(ask.host, ask.path, ask.query))
        .on(&DIAGNOSIS, |ask| diagnosis(ask.host, ask.query))
}

async fn logs_of(cx: &Context, host: HostId, query: IncidentQuery) -> Result<LogBundle, ApiError> {
    let map = view::observed_map(&cx.shared);
    let request = GetLogs { at_ms: query.at_ms, max_kib: MAX_CLUSTER_KIB / map.hosts.len().max(1) };
    let answer = cx.shared.peers.ask_host(&map, host, REPLY_TIMEOUT, request).await;
    let answer = answer.unwrap_or_else(|| Err("it does not answer".into()));
    answer.map_err(|why| {
        ApiError::new(ErrorKind::Unreachable, format!("{} sent no logs: {why}", map.host_name(host)))
            .hint("run `holdfast collect` on that host")
    })
}

/// Collects the logs of all hosts, and runs the analyser program on them. A host runs one diagnosis at a time.
async fn diagnose(cx: &Context, query: IncidentQuery) -> Result<Diagnosis, ApiError> {
    let failed = |why: String| ApiError::new(ErrorKind::Internal, format!("the diagnosis failed: {why}"));
    let _turn = timeout_at(Instant::now() + RUN_TIMEOUT, DIAGNOSING.lock()).await.map_err(|_| {
        ApiError::new(ErrorKind::Refused, "this host is busy with another diagnosis")
            .hint("try again in a minute")
    })?;

    let hosts = Vec::from_iter(cx.shared.map().hosts.values().map(|host| (host.id, host.name.clone())));
    let deadline = Instant::now() + ASKING_TIME;
    let ask = |(host, name): (HostId, String)| async move {
        (name, timeout_at(deadline, logs_of(cx, host, query)).await)
    };
    let mut answers = futures::stream::iter(hosts).map(ask).buffer_unordered(HOSTS_AT_ONCE);

    let mut logs = ClusterLogs::default();
    let conclusion =
        why_cluster(cx.clone(), ClusterWhyQuery { at_ms: query.at_ms, ..Default::default() }).await?;
    logs.conclude(&conclusion).map_err(|error| failed(error.to_string()))?;

    // A host that fails or is late is added without logs. A refusal is returned only if no host has sent any.
    let mut refusal = None;
    while let Some((name, answer)) = answers.next().await {
        let bundle = match answer {
            Ok(Ok(bundle)) => Some(bundle),
            Ok(Err(error)) => {
                refusal = Some(error);
                None
            }
            Err(_) => None,
        };
        logs.add(&name, bundle).map_err(|error| failed(error.to_string()))?;
    }
    if let Some(refusal) = refusal.filter(|_| logs.is_empty()) {
        return Err(refusal);
    }

    let mut command = Command::new(sibling_program(PROGRAM));
    command.arg("--json").args(logs.arguments(query.at_ms));
    let report = run(command, Instant::now() + RUN_TIMEOUT).await.map_err(failed)?;

    let report = tokio::task::spawn_blocking(move || serde_json::from_slice::<Diagnosis>(&report)).await;
    let diagnosis =
        report.map_err(|error| failed(error.to_string()))?.map_err(|error| failed(error.to_string()))?;
    Ok(Diagnosis { silent_hosts: logs.silent().to_vec(), ..diagnosis })
}

/// Collects the logs of a host, which is given by its ID or name. Fails if it does not answer.
async fn logs(cx: Context, host: String, query: IncidentQuery) -> Result<LogBundle, ApiError> {
    logs_of(&cx, cx.find_host(&host)?, check(query)?).await
}

/// Collects the logs of all hosts, and diagnoses them.
async fn diagnosis(cx: Context, query: IncidentQuery) -> Result<Diagnosis, ApiError> {
    diagnose(&cx, check(query)?).await
}

fn check(query: IncidentQuery) -> Result<IncidentQuery, ApiError> {
    match (query.at_ms, time_argument("at", query.at_ms)) {
        (Some(at_ms), None) => Err(ApiError::new(
            ErrorKind::Invalid,
            format!("at_ms={at_ms} is no time in milliseconds since 1970"),
        )),
        _ => Ok(query),
    }
}
