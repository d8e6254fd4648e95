//! Collects this host's logs for other nodes, and diagnoses the logs of all for the console.
//!
//! A child process does the work, so the daemon parses no log.

use super::api::NodeBackend;
use super::node_requests::{NodeAnswer, NodeRequest};
use super::{Shared, view};
use crate::diagnose::{ClusterLogs, at_argument, bundle, sibling_program};
use futures::StreamExt;
use holdfast_api::backend::Answer;
use holdfast_api::diagnosis::{Diagnoses, Diagnosis, IncidentQuery, LogBundle};
use holdfast_api::{ApiError, ErrorKind};
use holdfast_types::NodeId;
use serde::{Deserialize, Serialize};
use std::process::Stdio;
use std::time::Duration;
use tokio::process::Command;
use tokio::sync::Mutex;
use tokio::time::{Instant, timeout_at};

const PROGRAM: &str = "holdfast-diagnose";
/// Maximum size of a node's bundle, and of all bundles together. One must fit into a frame in base64.
const MAX_NODE_KIB: usize = 4 << 10;
const MAX_CLUSTER_KIB: usize = 128 << 10;
const _: () = assert!((MAX_NODE_KIB << 10) / 2 * 3 < holdfast_net::MAX_PAYLOAD_BYTES);
/// Timeout for a run of the program, including the wait for an earlier one. A client of the API waits 60 s.
const RUN_TIMEOUT: Duration = Duration::from_secs(45);
const REPLY_TIMEOUT: Duration = Duration::from_secs(50);
/// Time after which no further node is asked for a diagnosis.
const ASKING_TIME: Duration = Duration::from_secs(60);
/// Number of nodes that are asked at once.
const NODES_AT_ONCE: usize = 16;
/// The child's nice value and OOM score. It must not inherit the daemon's privileges over the guests.
const NICE: i32 = 5;
const OOM_SCORE: &str = "500";

/// Locks that let one collection and one diagnosis run at a time, which bounds their memory.
static COLLECTING: Mutex<()> = Mutex::const_new(());
static DIAGNOSING: Mutex<()> = Mutex::const_new(());

/// A request for a host's logs.
#[derive(Clone, Copy, Debug, Serialize, Deserialize)]
pub(super) struct LogRequest {
    at_ms: Option<u64>,
    max_kib: usize,
}

/// Collects this host's logs. An error is a message for the operator.
pub(super) async fn collect(shared: &Shared, request: LogRequest) -> Result<LogBundle, String> {
    let deadline = Instant::now() + RUN_TIMEOUT;
    let _turn =
        timeout_at(deadline, COLLECTING.lock()).await.map_err(|_| "it is busy with other collections")?;
    let mut command = Command::new(sibling_program(PROGRAM));
    command.args(["collect", "--output=-", "--max-kib", &request.max_kib.min(MAX_NODE_KIB).to_string()]);
    command.arg("--dir").arg(shared.dir.path()).args(at_argument(request.at_ms));
    Some(run(command, deadline).await?)
        .filter(|bytes| bytes.len() <= MAX_NODE_KIB << 10)
        .map(|bytes| bundle(&bytes))
        .ok_or_else(|| "its bundle is too large".into())
}

/// Runs the program, and returns its output. The exit code 1 only says that it has found no cause.
async fn run(mut command: Command, deadline: Instant) -> Result<Vec<u8>, String> {
    command.stdin(Stdio::null()).stdout(Stdio::piped()).stderr(Stdio::piped()).kill_on_drop(true);
    let child = command.spawn().map_err(|error| format!("cannot start {PROGRAM}: {error}"))?;
    if let Some(id) = child.id() {
        // The work is right without these, and the child may have exited already.
        _ = rustix::process::setpriority_process(rustix::process::Pid::from_raw(id as i32), NICE);
        _ = std::fs::write(format!("/proc/{id}/oom_score_adj"), OOM_SCORE);
    }
    let output = timeout_at(deadline, child.wait_with_output()).await;
    let output = output.map_err(|_| format!("{PROGRAM} took more than {} s", RUN_TIMEOUT.as_secs()))?;
    match output.map_err(|error| format!("{PROGRAM}: {error}"))? {
        output if matches!(output.status.code(), Some(0 | 1)) => Ok(output.stdout),
        output => Err(format!(
            "{PROGRAM} failed ({}): {}",
            output.status,
            String::from_utf8_lossy(&output.stderr).trim()
        )),
    }
}

impl NodeBackend {
    async fn logs_of(&self, node: NodeId, query: IncidentQuery) -> Result<LogBundle, ApiError> {
        let map = view::observed_map(&self.0);
        let request = LogRequest { at_ms: query.at_ms, max_kib: MAX_CLUSTER_KIB / map.nodes.len().max(1) };
        let read = |_, answer| if let NodeAnswer::Logs(logs) = answer { Some(logs) } else { None };
        let mut answers =
            self.ask_nodes(&map, [node].into(), REPLY_TIMEOUT, |_| NodeRequest::Logs(request), read).await;
        let answer = answers.answered.remove(&node).unwrap_or_else(|| Err("it does not answer".into()));
        answer.map_err(|why| {
            ApiError::new(ErrorKind::Unreachable, format!("node {node} sent no logs: {why}"))
                .hint("run `holdfast collect` on that host")
        })
    }

    async fn diagnose(&self, query: IncidentQuery) -> Result<Diagnosis, ApiError> {
        let failed = |why: String| ApiError::new(ErrorKind::Internal, format!("the diagnosis failed: {why}"));
        let _turn = timeout_at(Instant::now() + RUN_TIMEOUT, DIAGNOSING.lock()).await.map_err(|_| {
            ApiError::new(ErrorKind::Refused, "this node is busy with another diagnosis")
                .hint("try again in a minute")
        })?;
        let (nodes, deadline) = (
            Vec::from_iter(self.0.map().nodes.values().map(|node| (node.id, node.name.clone()))),
            Instant::now() + ASKING_TIME,
        );
        let ask = |(node, name): (NodeId, String)| async move {
            (name, timeout_at(deadline, self.logs_of(node, query)).await)
        };
        let (mut answers, mut logs) =
            (futures::stream::iter(nodes).map(ask).buffer_unordered(NODES_AT_ONCE), ClusterLogs::default());
        let mut refusal = None;
        while let Some((name, answer)) = answers.next().await {
            let bundle = answer.ok().and_then(|bundle| bundle.map_err(|error| refusal = Some(error)).ok());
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
        Ok(Diagnosis { silent_nodes: logs.silent().to_vec(), ..diagnosis })
    }
}

fn check(query: IncidentQuery) -> Result<IncidentQuery, ApiError> {
    match (query.at_ms, at_argument(query.at_ms)) {
        (Some(at_ms), None) => Err(ApiError::new(
            ErrorKind::Invalid,
            format!("at_ms={at_ms} is no time in milliseconds since 1970"),
        )),
        _ => Ok(query),
    }
}

impl Diagnoses for NodeBackend {
    fn logs(&self, node: String, query: IncidentQuery) -> Answer<'_, LogBundle> {
        Box::pin(async move { self.logs_of(self.find_node(&node)?, check(query)?).await })
    }

    fn diagnosis(&self, query: IncidentQuery) -> Answer<'_, Diagnosis> {
        Box::pin(async move { self.diagnose(check(query)?).await })
    }
}
