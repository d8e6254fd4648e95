//! Checks that the first line of `holdfast why` names each single fault and its host (docs/design/alarms.md#silent-hosts).
//!
//! The table in [`expectation`] has no default, so a new fault compiles only with its answers.

use super::History;
use crate::cluster::host_name;
use crate::faults::Fault;
use crate::kernel::{DiskFault, HostIndex};
use anyhow::{Result, ensure};
use serde_json::Value;
use std::time::Duration;

/// Time for which the flight recorders run before the fault.
const CALM_TIME: Duration = Duration::from_secs(3);
/// Time from the end of a fault until its host has provided its own records.
const RETURN_TIME: Duration = Duration::from_secs(8);
const CHANGE_INTERVAL: Duration = Duration::from_secs(1);

const NO_INCIDENT: &str = "No incident is recorded for this cluster in that time.";
/// The other hosts cannot tell the reasons for a silence apart, and must say so.
const SILENT: &str = "Host HOST became unreachable at *; it is still silent, so it has lost its power, its daemon or its network.";
const KILLED: &str = "Host HOST lost its daemon at *: it was killed or crashed while the host kept running*";
const CUT_OFF: &str = "Host HOST was cut off from the others at *, but kept running; it is up now.*";
const UNWRITABLE: &str = "*: HOST cannot write its control plane state*";

/// The answers that a fault must get. In a pattern, `*` stands for any text, and `HOST` for the host of the fault.
#[derive(Default)]
struct Expectation {
    /// Time from the fault until the question.
    seconds: u64,
    first_line: &'static str,
    /// The first advice. It must do no harm, whichever fault is behind the first line.
    advice: &'static str,
    /// The first line after the fault is mended, if only then the host's own records show it.
    afterwards: Option<&'static str>,
    /// True if the fault shows only while the operator changes something.
    needs_changes: bool,
}

fn expectation(fault: Fault) -> Expectation {
    let named =
        |seconds, first_line, advice| Expectation { seconds, first_line, advice, ..Expectation::default() };
    // The wait outlasts the failover and the hold time of the alarm, whose effects must not take the lead.
    let silence = |afterwards| Expectation {
        afterwards: Some(afterwards),
        ..named(25, SILENT, "check its power, daemon and network*")
    };
    let busy = |expectation| Expectation { needs_changes: true, ..expectation };

    match fault {
        Fault::PowerCut => silence("Host HOST was reset or lost power at *"),
        Fault::DaemonAway => silence(KILLED),
        // The simulator delivers no SIGCONT, so the pause looks like a frozen host.
        Fault::DaemonPause => {
            silence("Host HOST stood still for * s at *: the host froze, or its daemon got no *")
        }
        Fault::Isolation | Fault::Firewall => silence(CUT_OFF),
        Fault::DaemonCrash => named(5, KILLED, ""),
        Fault::DaemonRestart => named(8, "No incident *. Host HOST was stopped on request at *", ""),
        Fault::BrokenLink => {
            named(10, "*HOST* cannot reach each other directly*", "check the network between these two hosts")
        }
        Fault::DataDisk(DiskFault::Fails) => named(
            10,
            "*: disk * of HOST has failed. *input/output error*",
            "if `holdfast events` blames an internal *",
        ),
        Fault::DataDisk(DiskFault::Hangs) => {
            named(10, "*: disk * of HOST does not answer.*", "check its host's kernel log*")
        }
        Fault::DataDisk(DiskFault::FlushesIn(_)) => {
            named(15, "*: disk * of HOST is slow*", "check its SMART data*")
        }
        Fault::SystemDisk(DiskFault::Fails | DiskFault::Hangs) => busy(named(
            15,
            UNWRITABLE,
            "check whether its data directory is full, read-only or unresponsive*",
        )),
        Fault::SystemDisk(DiskFault::FlushesIn(_)) => busy(named(
            20,
            "*: HOST is slow to write its control plane state.",
            "check the disk that holds its data directory",
        )),
        // Only the leader compares the clocks, so the other hosts know of it once it is an alarm.
        Fault::ClockJump => {
            named(95, "*: the clock of HOST is * s ahead of that of the others.", "run chrony*")
        }
        Fault::QemuCrash => {
            named(3, "Virtual machine * ended at *: its QEMU on HOST was killed or crashed*", "")
        }
        Fault::GuestPanic => named(3, "Virtual machine * ended at *: its guest kernel panicked on HOST.", ""),
        Fault::GuestPowerOff => {
            named(3, "No incident *. Virtual machine *: its guest shut down by itself on HOST.", "")
        }
        // These faults leave no record and stop nothing, so nobody may be blamed. No check measures the network's latency.
        Fault::SlowNetwork => named(15, NO_INCIDENT, ""),
        Fault::ConnectionsReset | Fault::CommandsKilled => named(5, NO_INCIDENT, ""),
    }
}

fn matches(pattern: &str, text: &str) -> bool {
    let Some((start, rest)) = pattern.split_once('*') else { return pattern == text };
    text.strip_prefix(start)
        .is_some_and(|text| (0..=text.len()).filter_map(|at| text.get(at..)).any(|tail| matches(rest, tail)))
}

impl History {
    /// Lets a fault hit a sound cluster, and asks a host that it has spared. The seed chooses the host of the fault.
    pub(super) fn explain(&mut self, fault: Fault, seed: u64) -> Result<()> {
        let hosts = self.world.cluster.hosts().len();
        let victim = (seed.wrapping_sub(1) % hosts as u64) as HostIndex;
        let asked = (victim + hosts - 1) % hosts;
        let expected = expectation(fault);

        self.populate_evenly(false)?;
        self.world.pass(CALM_TIME)?;
        self.world.inflict(fault, victim)?;
        for second in 0..expected.seconds {
            if expected.needs_changes {
                self.world.cluster.start(asked, &format!("vm set ledger --cpus {}", 2 - second % 2))?;
            }
            self.world.pass(CHANGE_INTERVAL)?;
        }
        self.check_answers(asked, victim, expected.first_line, expected.advice)?;

        let Some(afterwards) = expected.afterwards else { return Ok(()) };
        self.world.mend(fault, victim)?;
        self.world.pass(RETURN_TIME)?;
        self.check_answers(asked, victim, afterwards, "")
    }

    /// Checks the answer about the cluster. If it has an incident, the answer about the host must begin with the same.
    fn check_answers(
        &mut self,
        asked: HostIndex,
        victim: HostIndex,
        first_line: &str,
        advice: &str,
    ) -> Result<()> {
        let name = host_name(victim);
        let first_line = first_line.replace("HOST", &name);
        for (question, pattern) in
            [("why".into(), first_line.clone()), (format!("why host:{name}"), format!("{first_line}*"))]
        {
            let answer: Value =
                serde_json::from_str(&self.world.cluster.run(asked, &format!("{question} --json"))?)?;
            let headline = answer["headline"].as_str().unwrap_or_default();
            let given = answer["advice"][0].as_str().unwrap_or_default();
            self.world.narrate(format_args!("{}$ holdfast {question}: {headline}", host_name(asked)));

            ensure!(matches(&pattern, headline), "misnamed: the first line is not {pattern:?}: {answer:#}");
            ensure!(matches(advice, given), "misnamed: the first advice is {given:?}, and not {advice:?}");
            if answer["at_ms"].is_null() {
                break;
            }
        }
        Ok(())
    }
}
