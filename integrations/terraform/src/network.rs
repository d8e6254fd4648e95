//! Changes a network on which guests run. Their ports move at once, and only the hosts can tell whether that has worked.

use crate::client::Session;
use crate::error::{Error, Result};
use crate::kinds::{NETWORK, VM};
use crate::model::{items, text};
use crate::objects::{list, path_of, require};
use crate::plan;
use hyper::Method;
use serde_json::{Map, Value};
use std::time::Duration;
use tokio::time::sleep;

/// Time that the hosts get to report on a changed network. The API does not say whether a report is older than the change.
const REPORT_TIME: Duration = Duration::from_secs(10);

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
    let before = require(session, &NETWORK, current).await?;
    session.change(Method::PATCH, &path, request(current, planned)).await?;

    let guests = guests(session, current).await?;
    if guests.is_empty() {
        return Ok(());
    }
    sleep(REPORT_TIME).await;
    let after = require(session, &NETWORK, current).await?;
    let lack = |vm: &Value| {
        let missing = items(&after["missing"]).iter().find(|missing| missing["host"] == vm["host"])?;
        Some(format!("{} on {} ({})", text(&vm["name"]), text(&vm["host_name"]), text(&missing["reason"])))
    };
    let lacks = Vec::from_iter(guests.iter().filter_map(lack)).join(", ");
    if lacks.is_empty() {
        return Ok(());
    }

    let mut detail =
        format!("the change of network {} leaves guests without it: {lacks}", text(&current["name"]));
    if guests.iter().any(|vm| lack(vm).is_some() && items(&before["hosts"]).contains(&vm["host"])) {
        detail += &match session.change(Method::PATCH, &path, request(planned, current)).await {
            Ok(_) => "; the change was undone".into(),
            Err(error) => format!("; the change could not be undone: {}", error.detail),
        };
    }
    Err(Error::new(detail)
        .hint("correct `bridge` or `uplink`, or set the device up on these hosts, and apply again"))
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
