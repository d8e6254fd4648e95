//! The test that proves a cluster on its own hardware.

use crate::endpoint::{Empty, Endpoint, Role};
use crate::tasks::Task;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

/// A request to test the cluster.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct TestCluster {
    /// The image from which the temporary virtual machine boots. That machine has no network.
    pub image: String,
    /// The machine's memory in bytes. Defaults to $memory.
    #[serde(default)]
    pub memory: Option<u64>,
    /// True if the image boots only with UEFI.
    #[serde(default)]
    pub uefi: bool,
}

/// The results of a test so far. It is also the `result` of the test's task.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct TestReport {
    /// The step that has not ended; null when the test is complete.
    pub step: Option<String>,
    /// The results. A large cluster has one row for all subjects that passed a check.
    pub rows: Vec<TestRow>,
}

/// The result of one check.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct TestRow {
    /// The name of the check, such as `kvm` or `migration`.
    pub check: String,
    /// The host, disk, link or target that was checked.
    pub subject: String,
    /// The outcome.
    pub verdict: Verdict,
    /// The measurement or the error.
    pub result: String,
    /// The next step for the operator; empty if the check passed.
    pub advice: String,
}

/// The outcome of a check.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "kebab-case")]
pub enum Verdict {
    /// The check passed.
    Ok,
    /// The check could not be made.
    Skipped,
    /// The cluster works, but slower or less safely than it could.
    Warning,
    /// The cluster is not ready for use.
    Failed,
}

pub const TEST_CLUSTER: Endpoint<(), Empty, TestCluster, Task> = Endpoint::post(
    "/v1/cluster-test",
    Role::Admin,
    "Test hosts, disks, links, migration, rollback and notifications",
)
.starts_task()
.harmless();
pub const CLUSTER_TEST: Endpoint<(), Empty, Empty, TestReport> = Endpoint::get(
    "/v1/cluster-test",
    "Get the results of the latest test; they have no rows if no recent task was a test",
);
