//! API handlers for the hosts' logs and their diagnosis.

use crate::context::Context;
use crate::routes::Routes;
use futures::StreamExt;
use holdfast_api::diagnosis::{DIAGNOSIS, Diagnosis, IncidentQuery, LOGS, LogBundle};
use holdfast_api::why::ClusterWhyQuery;
use holdfast_api::{ApiError, ErrorKind};
use holdfast_control::diagnose::{ClusterLogs, sibling_program, time_argument};
use holdfast_control::diagnosis::{LogRequest, MAX_NODE_KIB, PROGRAM, RUN_TIMEOUT, run};
use holdfast_control::node_requests::{NodeAnswer, NodeRequest};
use holdfast_control::view;
use holdfast_types::NodeId;
use std::time::Duration;
use tokio::process::Command;
use tokio::sync::Mutex;
use tokio::time::{Instant, timeout_at};

const MAX_CLUSTER_KIB: usize = 128 << 10;
const _: () = assert!((MAX_NODE_KIB << 10) / 2 * 3 < holdfast_net::MAX_PAYLOAD_BYTES);
const REPLY_TIMEOUT: Duration = Duration::from_secs(50);
/// Time after which no further node is asked for a diagnosis.
const ASKING_TIME: Duration = Duration::from_secs(60);
/// Number of nodes that are asked at once.
const NODES_AT_ONCE: usize = 16;

static DIAGNOSING: Mutex<()> = Mutex::const_new(());

pub(super) fn routes(routes: Routes) -> Routes {
    routes
        .on(&LOGS, |ask| ask.node.logs(ask.path, ask.query))
        .on(&DIAGNOSIS, |ask| ask.node.diagnosis(ask.query))
}

impl Context {
    async fn logs_of(&self, node: NodeId, query: IncidentQuery) -> Result<LogBundle, ApiError> {
        let map = view::observed_map(&self.services);
        let request = LogRequest { at_ms: query.at_ms, max_kib: MAX_CLUSTER_KIB / map.nodes.len().max(1) };
        let read = |_, answer| if let NodeAnswer::Logs(logs) = answer { Some(logs) } else { None };
        let mut answers = self
            .services
            .peers
            .ask_nodes(&map, [node].into(), REPLY_TIMEOUT, |_| NodeRequest::Logs(request), read)
            .await;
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
            Vec::from_iter(self.services.map().nodes.values().map(|node| (node.id, node.name.clone()))),
            Instant::now() + ASKING_TIME,
        );
        let ask = |(node, name): (NodeId, String)| async move {
            (name, timeout_at(deadline, self.logs_of(node, query)).await)
        };
        let (mut answers, mut logs) =
            (futures::stream::iter(nodes).map(ask).buffer_unordered(NODES_AT_ONCE), ClusterLogs::default());
        let conclusion =
            self.clone().why_cluster(ClusterWhyQuery { at_ms: query.at_ms, ..Default::default() }).await?;
        logs.conclude(&conclusion).map_err(|error| failed(error.to_string()))?;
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

    /// Collects the logs of a node, which is given by its ID or name. Fails if it does not answer.
    async fn logs(self, node: String, query: IncidentQuery) -> Result<LogBundle, ApiError> {
        self.logs_of(self.find_node(&node)?, check(query)?).await
    }

    /// Collects the logs of all nodes, and diagnoses them.
    async fn diagnosis(self, query: IncidentQuery) -> Result<Diagnosis, ApiError> {
        self.diagnose(check(query)?).await
    }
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
