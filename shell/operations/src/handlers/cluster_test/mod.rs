//! The test of a cluster (docs/design/api.md#cluster-test). It runs as a task, which owns its temporary VM and volumes. The command
//! that ends the task deletes them, so a cancellation or the loss of this host leaves nothing behind.

mod encryption;
mod guest;
mod hardware;

use holdfast_alarm::{Code, Problem, Severity};
use holdfast_api::ApiError;
use holdfast_api::cluster::Cluster;
use holdfast_api::cluster_test::{CLUSTER_TEST, TEST_CLUSTER, TestCluster, TestReport, TestRow, Verdict};
use holdfast_api::domains::DomainPromise;
use holdfast_api::tasks::Task;
use holdfast_cluster::{
    ClusterMap, Command, DesiredState, MAX_ANSWER_BYTES, TaskCommand, TaskId, TaskWork, TestGuest,
};
use holdfast_director::HostIndex;
use holdfast_director::vm_requests::size_by_image;
use holdfast_events::ClusterAction;
use holdfast_host::callers::Caller;
use holdfast_host::rejection::TypedResult;
use holdfast_host::request::{Context, Routes};
use holdfast_host::unix_seconds;
use holdfast_observe::handlers::alarms::test_alarm_target;
use holdfast_observe::handlers::cluster::status;
use holdfast_vms::handlers::vm_refusals::{explain, fits_a_host};
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

/// Interval between polls while the test waits for a state.
const POLL_INTERVAL: Duration = Duration::from_millis(500);
/// Time for a step. A migration gives up sooner by itself.
const STEP_TIMEOUT: Duration = Duration::from_secs(15 * 60);
/// Minimum number of hosts with which a cluster survives the loss of one host.
const SAFE_HOSTS: usize = 3;

pub(super) fn routes(routes: Routes) -> Routes {
    routes
        .on(&TEST_CLUSTER, |ask| test_cluster(ask.host, ask.body))
        .on(&CLUSTER_TEST, |ask| last_cluster_test(ask.host))
}

async fn test_cluster(cx: Context, request: TestCluster) -> Result<Task, ApiError> {
    let map = cx.confirmed_map().await?;
    size_by_image(&map, &request.image, None).map_err(|why| explain(&map, why))?;
    request.memory.iter().try_for_each(|memory| fits_a_host(&map, *memory))?;
    let TestCluster { image, memory, uefi } = request;
    let work = TaskWork::TestCluster(TestGuest { image, memory, uefi });
    let task = cx.new_task(&map, "test the cluster".into()).into();
    let begin = TaskCommand::Begin { task, work, now: unix_seconds() };
    let task = cx.propose(Command::Task(begin)).await?.into_task()?;
    cx.audit(ClusterAction::TestStarted { task: task.0 });
    cx.show_new_task(task).await
}

/// Does the work of a test's task, and returns its report.
pub async fn run_cluster_test(
    cx: &Context,
    task: &holdfast_cluster::Task,
    guest: TestGuest,
) -> Result<String, String> {
    let who = task.actor.clone().ok_or("nobody has asked for this test")?;
    let host =
        cx.with_caller(Caller { who, rights: holdfast_cluster::Role::Admin.into(), ..Caller::default() });
    let test = Test { host, task: task.id, guest, rows: Vec::new(), reported: Vec::new() };

    tokio::select! {
        name = vm_without_memory(cx) => Err(format!("it has made room for virtual machine {name}")),
        report = Box::pin(test.run()) => Ok(report),
    }
}

async fn last_cluster_test(cx: Context) -> Result<TestReport, ApiError> {
    let map = cx.shared.map();
    let task = map.tasks.values().rfind(|task| task.work.test_guest().is_some());
    Ok(task.and_then(|task| serde_json::from_str(task.result.as_ref()?).ok()).unwrap_or_default())
}

/// Waits until a VM cannot be placed on any host, and returns its name. Ignores VMs that were already waiting at the
/// call.
async fn vm_without_memory(cx: &Context) -> String {
    let waiting = || {
        let map = cx.shared.map();
        let hosts = std::cell::LazyCell::new(|| HostIndex::with_waiting_placed(&map));
        let vms = map.vms.values().filter(|vm| vm.wanted == DesiredState::Running && !vm.is_temporary);
        let vms = vms.filter(|vm| vm.run.is_none_or(|run| !map.is_responsive(run.host)));
        let vms = vms.filter(|vm| hosts.place(vm, unix_seconds()).is_err_and(|why| why.is_lack_of_memory()));
        BTreeSet::from_iter(vms.map(|vm| vm.name.clone()))
    };
    let at_first = waiting();
    loop {
        tokio::time::sleep(POLL_INTERVAL).await;
        if let Some(name) = waiting().difference(&at_first).next() {
            return name.clone();
        }
    }
}

/// A check's verdict, result and advice.
struct Finding {
    verdict: Verdict,
    result: String,
    advice: String,
    /// The cluster's problem that the finding repeats.
    problem: Option<Box<Problem>>,
}

impl Finding {
    fn ok(result: impl Into<String>) -> Self {
        Self::new(Verdict::Ok, result, "")
    }

    fn new(verdict: Verdict, result: impl Into<String>, advice: &str) -> Self {
        Self { verdict, result: result.into(), advice: advice.into(), problem: None }
    }

    fn of_problem(verdict: Verdict, problem: &Problem) -> Self {
        let advice = Some(problem.advice.as_str()).filter(|advice| !advice.is_empty());
        let advice = advice.unwrap_or("see `holdfast status`");
        Self { problem: Some(problem.clone().into()), ..Self::new(verdict, &problem.summary, advice) }
    }

    fn silent() -> Self {
        Self::failed("the host does not answer")
    }

    fn failed(result: impl Into<String>) -> Self {
        Self::new(Verdict::Failed, result, "see `holdfast status` and `holdfast events`")
    }
}

impl From<ApiError> for Finding {
    fn from(error: ApiError) -> Self {
        Self::new(
            Verdict::Failed,
            error.message,
            error.hint.as_deref().unwrap_or("see `holdfast status` and `holdfast events`"),
        )
    }
}

/// Fails a step that takes too long.
async fn in_time<T>(step: impl Future<Output = Result<T, Finding>>) -> Result<T, Finding> {
    let late = format!("it did not end within {} minutes", STEP_TIMEOUT.as_secs() / 60);
    tokio::time::timeout(STEP_TIMEOUT, step)
        .await
        .map_err(|_| Finding::new(Verdict::Failed, late, "see `holdfast status`"))?
}

/// A running test.
struct Test {
    host: Context,
    task: TaskId,
    guest: TestGuest,
    rows: Vec<TestRow>,
    /// The cluster's problems that the report already includes.
    reported: Vec<Problem>,
}

impl Test {
    async fn run(mut self) -> String {
        self.check_hosts().await;
        self.check_disks().await;
        self.check_encryption().await;
        self.check_links().await;
        self.check_guest().await;
        self.check_notifications().await;
        self.check_health().await;
        encode(None, self.rows)
    }

    /// Publishes the results so far and the next step, and returns the map for that step.
    async fn begin(&self, step: &str) -> Arc<ClusterMap> {
        let result = encode(Some(step.into()), self.rows.clone());
        // The next report repeats these results.
        let _ = self.host.propose(Command::Task(TaskCommand::Report { task: self.task, result })).await;
        self.host.newest_map().await
    }

    fn add(&mut self, check: &str, subject: &str, Finding { verdict, result, advice, problem }: Finding) {
        self.reported.extend(problem.map(|it| *it));
        self.rows.push(TestRow { check: check.into(), subject: subject.into(), verdict, result, advice });
    }

    /// Returns the name of the temporary VM, with which the names of the temporary volumes begin.
    fn name(&self) -> String {
        format!("cluster-test-{}", self.task.0)
    }

    async fn check_notifications(&mut self) {
        let map = self.begin("sending a test notification").await;
        let targets = Vec::from_iter(map.alarms.iter().flat_map(|book| book.targets.keys()));
        if targets.is_empty() {
            let advice = "add one with `holdfast alarm target add`";
            self.add(
                "notification",
                "cluster",
                Finding::new(Verdict::Warning, "alarms have no target, so nobody is told", advice),
            );
        }
        for target in targets {
            let sent = test_alarm_target(self.host.clone(), target.clone()).await;
            let host = map.host_name(self.host.shared.host);
            self.add(
                "notification",
                target,
                sent.map_or_else(Finding::from, |()| Finding::ok(format!("accepted from {host}"))),
            );
        }
    }

    /// Adds the cluster's problems that have no row yet.
    async fn check_health(&mut self) {
        let hosts = self.begin("checking the health").await.members().count();
        let Cluster { mut problems, domains, .. } = match status(self.host.clone()).await {
            Ok(status) => status.whole,
            Err(error) => return self.add("health", "cluster", error.into()),
        };

        problems.retain(|problem| problem.code != Code::DomainUnprotected);
        domains.iter().flat_map(promise_findings).for_each(|finding| self.add("domains", "cluster", finding));

        let mut findings = Vec::new();
        if hosts < SAFE_HOSTS {
            findings.push(Finding::new(
                Verdict::Warning,
                "the cluster would not survive the loss of a host",
                "use three hosts or more",
            ));
        }

        for problem in problems.iter().filter(|it| {
            it.severity > Severity::Info && self.reported.iter().all(|known| known.key() != it.key())
        }) {
            let verdict =
                if problem.severity == Severity::Critical { Verdict::Failed } else { Verdict::Warning };
            findings.push(Finding::of_problem(verdict, problem));
        }

        if findings.is_empty() {
            findings.push(Finding::ok("no further problem"));
        }
        findings.into_iter().for_each(|finding| self.add("health", "cluster", finding));
    }
}

fn promise_findings(promise: &DomainPromise) -> Vec<Finding> {
    if promise.any_may_fail {
        let exempt: String = promise.exempt.iter().map(|text| format!("; {text}")).collect();
        return vec![Finding::ok(format!("any one failure domain may fail{exempt}"))];
    }
    let verdict = if promise.spread { Verdict::Warning } else { Verdict::Skipped };
    promise.obstacles.iter().map(|it| Finding::new(verdict, &it.text, &it.advice)).collect()
}

/// Encodes a report so that it fits into a task. If necessary, equal outcomes share a row, the best ones first.
fn encode(step: Option<String>, rows: Vec<TestRow>) -> String {
    let mut report = TestReport { step, rows };
    // Serialising strings and lists cannot fail.
    let json = |report: &TestReport| serde_json::to_string(report).unwrap_or_default();
    for verdict in [Verdict::Ok, Verdict::Skipped, Verdict::Warning, Verdict::Failed] {
        if json(&report).len() <= MAX_ANSWER_BYTES {
            break;
        }
        let mut others: BTreeMap<String, usize> = BTreeMap::new();
        report.rows.retain(|row| {
            row.verdict != verdict
                || *others.entry(row.check.clone()).and_modify(|count| *count += 1).or_default() == 0
        });
        for row in report.rows.iter_mut().filter(|row| row.verdict == verdict && others[&row.check] > 0) {
            row.subject += &format!(" and {} more", others[&row.check]);
        }
    }
    json(&report)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_report_of_800_disks_fits_and_keeps_each_failure() {
        let row = |number: usize| TestRow {
            check: "disk".into(),
            subject: format!("disk {number}"),
            verdict: if number % 400 == 7 { Verdict::Failed } else { Verdict::Ok },
            result: "x".repeat(40),
            advice: String::new(),
        };
        let report: TestReport = serde_json::from_str(&encode(None, (0..800).map(row).collect())).unwrap();
        assert_eq!(
            Vec::from_iter(report.rows.iter().map(|row| &row.subject)),
            ["disk 0 and 797 more", "disk 7", "disk 407"]
        );
    }
}
