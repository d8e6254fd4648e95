//! Changes a network on which guests run. Their ports move at once, and only the hosts can tell whether that has worked.

use crate::client::Session;
use crate::error::{Error, Result};
use crate::kinds::{NETWORK, VM};
use crate::model::{items, text};
use crate::objects::{list, path_of, require};
use crate::plan;
use crate::vm::POLL_INTERVAL;
use hyper::Method;
use serde_json::{Map, Value};
use std::time::Duration;
use tokio::time::{Instant, sleep};

/// Maximum time that the hosts get to report on a changed network.
const REPORT_TIMEOUT: Duration = Duration::from_secs(120);

/// Returns the VMs that run on a network.
async fn guests(session: &Session<'_>, network: &Value) -> Result<Vec<Value>> {
    let is_on_it = |vm: &Value| items(&vm["interfaces"]).iter().any(|it| it["network"] == network["name"]);
    let mut vms = list(session, VM.path, "").await?;
    vms.retain(|vm| !vm["host"].is_null() && is_on_it(vm));
    Ok(vms)
}

pub async fn warn_of_move(session: &Session<'_>, prior: &Value) -> Result<()> {
    let names = Vec::from_iter(guests(session, prior).await?.iter().map(|vm| text(&vm["name"])));
    if !names.is_empty() {
        session.warn(format!(
            "This plan changes network {} under its running guests: {}. A wrong device or VLAN cuts them off.",
            text(&prior["name"]),
            names.join(", ")
        ));
    }
    Ok(())
}

/// Changes the network from the state `current`. If a guest's host then lacks it, the change is undone, so that the
/// guest gets its connection back and the next plan still shows the change.
pub async fn change(session: &Session<'_>, current: &Value, planned: &Value) -> Result<()> {
    let path = path_of(&NETWORK, current);
    let name = text(&current["name"]);
    let before = require(session, &NETWORK, current).await?;
    let changed = session.change(Method::PATCH, &path, request(current, planned)).await?;

    let guests = guests(session, current).await?;
    let deadline = Instant::now() + REPORT_TIMEOUT;
    let mut reports = Reports::of(&guests, &before, &changed);
    while !reports.pending.is_empty() && !reports.has_cut_off && Instant::now() < deadline {
        sleep(POLL_INTERVAL).await;
        let network = require(session, &NETWORK, current).await?;
        // The answering host may not know of the change yet.
        if network["revision"] == changed["revision"] {
            reports = Reports::of(&guests, &before, &network);
        }
    }

    if !reports.lacking.is_empty() {
        let mut detail =
            format!("the change of network {name} leaves guests without it: {}", reports.lacking.join(", "));
        if reports.has_cut_off {
            detail += &match session.change(Method::PATCH, &path, request(planned, current)).await {
                Ok(_) => "; the change was undone".into(),
                Err(error) => format!("; the change could not be undone: {}", error.detail),
            };
        }
        return Err(Error::new(detail)
            .hint("correct `bridge` or `uplink`, or set the device up on these hosts, and apply again"));
    }

    if !reports.pending.is_empty() {
        return Err(Error::new(format!(
            "network {name} was changed, but the hosts of these guests have not reported on the change within {} \
             seconds: {}; the change was not undone, and the guests may lack the network",
            REPORT_TIMEOUT.as_secs(),
            reports.pending.join(", ")
        ))
        .hint(format!("`holdfast network show {name}` lists the hosts that are ready, pending or missing")));
    }
    Ok(())
}

/// The guests of a changed network, by the reports of their hosts.
#[derive(Debug, Default, PartialEq)]
struct Reports {
    /// The guests whose host has yet to report.
    pending: Vec<String>,
    /// The guests whose host lacks the network, each with the reason.
    lacking: Vec<String>,
    /// True if one of the `lacking` guests may have had the network before the change.
    has_cut_off: bool,
}

impl Reports {
    fn of(guests: &[Value], before: &Value, after: &Value) -> Self {
        let mut reports = Self::default();
        for vm in guests {
            let host = &vm["host"];
            let guest = format!("{} on {}", text(&vm["name"]), text(&vm["host_name"]));
            if items(&after["pending"]).contains(host) {
                reports.pending.push(guest);
            } else if let Some(missing) = items(&after["missing"]).iter().find(|it| it["host"] == *host) {
                reports.lacking.push(format!("{guest} ({})", text(&missing["reason"])));
                reports.has_cut_off |=
                    ["hosts", "pending"].iter().any(|it| items(&before[it]).contains(host));
            }
        }
        reports
    }
}

fn request(from: &Value, to: &Value) -> Map<String, Value> {
    let mut body = plan::changes(NETWORK.fields, from, to);
    // A VLAN and a trunk replace each other.
    if to["vlan"] != 0 && to["trunk"] == "" {
        body.remove("trunk");
    } else if to["vlan"] == 0 && to["trunk"] != "" {
        body.remove("vlan");
    }
    // The user has approved a plan that names the guests.
    body.insert("force".into(), true.into());
    body
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::json;

    #[test]
    fn only_a_new_report_of_a_guests_host_counts() {
        let guests = [json!({ "name": "web", "host": 1, "host_name": "a" })];
        let missing = json!([{ "host": 1, "reason": "no bridge" }]);
        let pending = || Reports { pending: vec!["web on a".into()], ..Reports::default() };
        let lacking = |has_cut_off| Reports {
            lacking: vec!["web on a (no bridge)".into()],
            has_cut_off,
            pending: vec![],
        };

        for (had_it, after, expected) in [
            (1, json!({ "pending": [1], "missing": [] }), pending()),
            (2, json!({ "pending": [1], "missing": missing }), pending()),
            (1, json!({ "pending": [2], "missing": [] }), Reports::default()),
            (1, json!({ "pending": [2], "missing": missing }), lacking(true)),
            (2, json!({ "pending": [], "missing": missing }), lacking(false)),
        ] {
            assert_eq!(Reports::of(&guests, &json!({ "hosts": [had_it] }), &after), expected, "{after}");
        }
    }
}
