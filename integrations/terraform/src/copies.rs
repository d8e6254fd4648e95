//! Changes the number of copies of a volume, a VM or an image.
//!
//! The cluster drops copies only after a recent check has read those that stay. The provider runs these checks itself,
//! as the command line does.

use crate::client::{Session, escaped};
use crate::creation::wait_for_task;
use crate::error::{Error, Result};
use crate::model::{items, text};
use hyper::Method;
use serde_json::{Value, json};

pub fn path_of_volume(name: &Value) -> String {
    format!("/v1/volumes/{}", escaped(name))
}

/// Sets the copies of the volume or VM at `path`. `lower` is true if the plan has warned of a lower number.
pub async fn set(session: &Session<'_>, path: &str, copies: &Value, lower: bool) -> Result<()> {
    if lower {
        for volume in items(&preview(session, path, copies).await?["volumes"]) {
            check(session, volume).await?;
        }
    }
    let body = json!({ "copies": copies, "lower": lower });
    session.change(Method::PUT, &format!("{path}/copies"), body).await.map(drop)
}

/// Sets the copies of all volumes of an image, as the API shows it.
pub async fn set_of_image(session: &Session<'_>, image: &Value, copies: &Value) -> Result<()> {
    let lower = copies.as_u64() < image["copies"].as_u64();
    // The first volume comes last, because it tells a repeated apply whether the change is complete.
    for volume in items(&image["volumes"]).iter().rev() {
        let path = path_of_volume(volume);
        if lower || session.get(&path).await?["copies"].as_u64() < copies.as_u64() {
            set(session, &path, copies, lower).await?;
        }
    }
    Ok(())
}

/// Returns the answer of a dry run. It lists the volumes that would change, also deleted origins that follow their clones.
pub async fn preview(session: &Session<'_>, path: &str, copies: &Value) -> Result<Value> {
    let body = json!({ "copies": copies, "lower": true });
    match session.send_quietly(Method::PUT, &format!("{path}/copies?dry_run=true"), body).await {
        // Terraform changes an origin before the VMs that depend on it.
        Err(error) if error.code == "clone-has-more-copies" => {
            let hint = error.hint.clone().unwrap_or_default();
            Err(error.hint(format!("{hint}; VMs and their image need an apply each, the VMs first")))
        }
        answer => answer,
    }
}

/// Compares the copies of a volume, which repairs damaged ones. Fails if damage remains.
async fn check(session: &Session<'_>, volume: &Value) -> Result<()> {
    let task =
        session.change(Method::POST, &format!("{}/check", path_of_volume(volume)), Value::Null).await?;
    require_intact(&wait_for_task(session, &task["id"]).await?["result"])
}

pub fn require_intact(report: &Value) -> Result<()> {
    let is_repaired = items(&report["findings"]).iter().all(|finding| finding["repaired"] == true);
    if is_repaired && report["omitted_blocks"] == 0 {
        return Ok(());
    }
    let name = text(&report["volume"]);
    Err(Error::new(format!(
        "volume {name} keeps its copies, because its check has found damage that may remain"
    ))
    .hint(format!("`holdfast volume check {name}` lists it")))
}
