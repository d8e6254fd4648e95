//! `holdfast network check`.

use crate::failure::Failure;
use crate::global::Context;
use crate::output;
use clap::Args;
use holdfast_api::network_check::{HostNetworks, NETWORK_CHECK, NetworkCheck, NetworkResult, NetworkState};
use std::time::{Duration, Instant};

/// Number of rounds after which every result is newer than the command. The hosts' own checks lag behind the rounds.
const FRESH_ROUNDS: u64 = 4;
const MAX_WAIT: Duration = Duration::from_secs(45);
const POLL_INTERVAL: Duration = Duration::from_secs(1);
/// Maximum number of networks side by side. Further ones get another table.
const MAX_COLUMNS: usize = 6;

/// Test the storage network and every guest network between all hosts
#[derive(Args)]
#[command(after_help = "Examples:
  holdfast network check
  holdfast --json network check --no-wait | jq -r '.faults[].summary'

The check takes 10 to 45 seconds. The exit code is 1 if it finds a fault, or is incomplete.")]
pub struct Check {
    /// Print the last results of the background checks at once
    #[arg(long)]
    no_wait: bool,
}

impl Check {
    pub fn run(self, context: &Context) -> Result<(), Failure> {
        let fetch = || context.ask(&NETWORK_CHECK, ());
        let mut check = fetch()?;
        let began = Instant::now();
        let mut first = check.round;
        while !self.no_wait
            && began.elapsed() < MAX_WAIT
            && (check.round < first + FRESH_ROUNDS || check.has(NetworkState::Checking))
        {
            std::thread::sleep(POLL_INTERVAL);
            check = fetch()?;
            // A new leader counts its rounds from zero again.
            first = first.min(check.round);
        }
        output::done(context.json(), &check, &text(&check))?;
        if check.faults.is_empty() && check.is_complete() { Ok(()) } else { Err(Failure::NetworkFaults) }
    }
}

/// Formats a network check as a matrix with a row for each host and a column for each network. Notes on the states and the
/// faults follow it.
fn text(check: &NetworkCheck) -> String {
    let cell_text = |result: &NetworkResult| {
        result.code.map_or_else(|| output::api_name(&result.state), |code| output::api_name(&code))
    };

    // A wide matrix is split into several tables of at most `MAX_COLUMNS` results per host.
    let titles = Vec::from_iter(["STORAGE"].into_iter().chain(check.networks.iter().map(String::as_str)));
    let mut parts = Vec::from_iter(titles.chunks(MAX_COLUMNS).enumerate().map(|(table_index, titles)| {
        let row = |host: &HostNetworks| {
            let cells = host.results().skip(table_index * MAX_COLUMNS).take(MAX_COLUMNS).map(cell_text);
            Vec::from_iter([host.name.clone()].into_iter().chain(cells))
        };
        output::matrix_text(&[&["HOST"], titles].concat(), &Vec::from_iter(check.hosts.iter().map(row)))
    }));

    let notes = [
        (
            NetworkState::Checking,
            "checking: the probes need more time; if this stays, the network loses some of them.",
        ),
        (
            NetworkState::Untested,
            "untested: the host does not answer or has no peer, or UDP port 7400 is blocked.",
        ),
        (NetworkState::Missing, "missing: the host lacks the bridge; `holdfast network show NAME` says why."),
    ];
    let is_shown = |state: NetworkState| {
        check.hosts.iter().flat_map(HostNetworks::results).any(|it| *it == state.into())
    };
    parts.extend(notes.into_iter().filter(|(state, _)| is_shown(*state)).map(|(_, note)| note.into()));

    parts.extend(check.faults.iter().map(|fault| {
        let [summary, advice] = [&fault.summary, &fault.advice].map(|text| output::printable(text));
        format!("{}: {summary}\n  next: {advice}", fault.code.entry().word)
    }));

    let verdict = if check.is_complete() { "No faults found." } else { "The check is incomplete." };
    if check.faults.is_empty() {
        parts.push(verdict.into());
    }
    parts.join("\n\n")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_check_with_an_untested_host_reports_no_success() {
        use NetworkState::{Missing, Ok, Untested};
        for (states, verdict) in [([Ok, Untested], "incomplete."), ([Missing, Untested], "No faults found.")]
        {
            let host = |state: NetworkState| HostNetworks {
                host: 1,
                name: "a".into(),
                storage: Ok.into(),
                networks: vec![state.into()],
            };
            let check = NetworkCheck {
                round: 9,
                networks: vec!["lan".into()],
                hosts: states.map(host).into(),
                faults: vec![],
            };
            assert!(text(&check).ends_with(verdict), "{states:?}");
        }
    }
}
