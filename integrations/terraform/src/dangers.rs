//! Asks the cluster during a plan what a change would cost. The API itself asks no questions, and computes the losses
//! of backups only in a dry run.
//!
//! A dry run that fails never fails the plan, because the apply may remove the obstacle first. The plan says so instead.
//! The exception is a replacement whose successor would lack hosts or disks, which no apply can bring back.

use crate::client::{Session, random_key};
use crate::error::{Error, Result};
use crate::kinds::POLICY;
use crate::model::{Kind, Special, has_unknown, is_known, items, text};
use crate::objects::{list, path_of, require};
use crate::{copies, network, plan};
use hyper::Method;
use serde_json::{Value, json};

/// The codes with which the cluster refuses a new volume of any size.
const NO_PLACE: [&str; 3] = ["not-enough-disks", "not-enough-domains", "too-many-copies-for-two-rooms"];

/// Warns of the losses by a new object, and of its likely failure. A policy takes over the backups of an earlier one
/// with its name.
pub async fn of_creation(session: &Session<'_>, kind: &Kind, planned: &Value) {
    // This may be the second half of a replacement that only Terraform knows of, such as that of a tainted object.
    if let Some(error) = obstacle_to_volumes(session, kind, planned, &Value::Null).await {
        session.warn(format!(
            "The creation of holdfast_{} {} may fail, also after its predecessor is deleted: {}; {}.",
            kind.name,
            text(&planned["name"]),
            error.detail,
            error.hint.unwrap_or_default()
        ));
    }
    if kind.special == Special::Policy {
        // The usual cause of a failure is a target that this plan creates, of which the cluster knows no backups yet.
        let _ = session.warn_of_losses(Method::POST, kind.path, plan::request(kind.fields, planned)).await;
    }
}

/// Warns of the losses by a change in place.
pub async fn of_change(session: &Session<'_>, kind: &Kind, prior: &Value, planned: &Value) -> Result<()> {
    let field = match kind.special {
        Special::Vm => "tags",
        Special::Target => "append_only",
        Special::Policy if prior != planned => return of_policy(session, prior, planned).await,
        Special::Network if prior != planned => return network::warn_of_move(session, prior).await,
        Special::Image => return of_image(session, kind, prior, planned).await,
        _ => return Ok(()),
    };

    let value = &planned[field];
    if has_unknown(value) {
        warn_of_doubt(session, kind, prior, &format!("`{field}` is not known yet"));
    } else if plan::changes(kind.fields, prior, planned).contains_key(field)
        && let Err(error) =
            session.warn_of_losses(Method::PATCH, &path_of(kind, prior), json!({ field: value })).await
    {
        warn_of_doubt(session, kind, prior, &error.detail);
    }
    Ok(())
}

/// Warns if the image cannot get fewer copies yet.
async fn of_image(session: &Session<'_>, kind: &Kind, prior: &Value, planned: &Value) -> Result<()> {
    if planned["copies"].as_u64().is_none_or(|copies| Some(copies) >= prior["copies"].as_u64()) {
        return Ok(());
    }
    let path = copies::path_of_volume(&require(session, kind, prior).await?["volume"]);
    if let Err(Error { detail, hint, .. }) = copies::preview(session, &path, &planned["copies"]).await {
        let name = text(&prior["name"]);
        session.warn(format!(
            "The change of holdfast_image {name} may fail: {detail}; {}.",
            hint.unwrap_or_default()
        ));
    }
    Ok(())
}

async fn of_policy(session: &Session<'_>, prior: &Value, planned: &Value) -> Result<()> {
    let path = path_of(&POLICY, prior);
    let ask = |state: &Value| session.warn_of_losses(Method::PUT, &path, plan::request(POLICY.fields, state));

    // A new rehearsal has a field that the cluster chooses, and no rehearsal affects a backup.
    let mut wanted = planned.clone();
    wanted["rehearse"] = prior["rehearse"].clone();
    let obstacle = if has_unknown(&wanted) {
        "some values are not known yet".into()
    } else {
        let Err(error) = ask(&wanted).await else { return Ok(()) };
        error.detail
    };
    warn_of_doubt(session, &POLICY, prior, &obstacle);

    // The policy may name a VM or a target that this plan creates. The retention can be judged without them.
    if !has_unknown(&planned["schedule"]) {
        let mut wanted = prior.clone();
        wanted["schedule"] = planned["schedule"].clone();
        let _ = ask(&wanted).await;
    }
    Ok(())
}

fn warn_of_doubt(session: &Session<'_>, kind: &Kind, prior: &Value, obstacle: &str) {
    session.warn(format!(
        "The change of holdfast_{} {} may delete or end backups. The cluster cannot tell now: {obstacle}.",
        kind.name,
        text(&prior["name"])
    ));
}

/// Warns of the losses by a deletion. Returns false if the cluster cannot tell them.
pub async fn of_deletion(session: &Session<'_>, kind: &Kind, prior: &Value) -> bool {
    let force = match kind.special {
        Special::Vm => "?force=true",
        Special::Volume | Special::Image | Special::Policy | Special::Target => "",
        _ => return true,
    };
    session.warn_of_losses(Method::DELETE, &(path_of(kind, prior) + force), Value::Null).await.is_ok()
}

/// Refuses to replace an object that others use. Terraform would try to delete it before it changes them.
pub async fn check_replacement(session: &Session<'_>, kind: &Kind, prior: &Value) -> Result<()> {
    let (what, users) = match kind.special {
        Special::Network => ("VMs", items(&require(session, kind, prior).await?["vms"]).to_vec()),
        Special::Target => {
            let policies = list(session, POLICY.path, "").await?;
            let using = policies.iter().filter(|policy| policy["target"] == prior["name"]);
            ("policies", using.map(|policy| policy["name"].clone()).collect())
        }
        _ => return Ok(()),
    };
    if users.is_empty() {
        return Ok(());
    }

    let users = Vec::from_iter(users.iter().map(text)).join(", ");
    let name = text(&prior["name"]);
    Err(Error::new(format!("holdfast_{} {name} cannot be renamed while {what} use it: {users}", kind.name)).hint(
        format!("keep the name; or take the {what} off it in one apply, such as to a second resource, and rename it in the next"),
    ))
}

/// Refuses to replace an object if the cluster has no place for the volumes of its successor. Terraform deletes first.
pub async fn check_successor(
    session: &Session<'_>,
    kind: &Kind,
    prior: &Value,
    config: &Value,
) -> Result<()> {
    if has_unknown(&config["pool"]) || has_unknown(&config["copies"]) {
        return Ok(());
    }
    // An omitted pool or number of copies is the cluster's default, or that of a template, which the old object shows.
    let Some(error) = obstacle_to_volumes(session, kind, config, &Value::Null).await else { return Ok(()) };
    if obstacle_to_volumes(session, kind, config, prior).await.is_none() {
        return Ok(());
    }

    let object = format!("holdfast_{} {}", kind.name, text(&prior["name"]));
    let detail = format!(
        "{object} cannot be replaced now, because its successor could not be created: {}",
        error.detail
    );
    Err(Error { detail, ..error })
}

/// Returns the reason why an object could get no volumes now. `defaults` has the pool and the copies that `wanted` omits.
///
/// It asks for a small volume, because a dry run of the object itself needs its name and its image, which the apply may
/// only provide.
async fn obstacle_to_volumes(
    session: &Session<'_>,
    kind: &Kind,
    wanted: &Value,
    defaults: &Value,
) -> Option<Error> {
    if !matches!(kind.special, Special::Vm | Special::Volume | Special::Image) {
        return None;
    }
    let mut body = json!({ "name": format!("plan-{}", random_key()), "size": 1 << 20 });
    for field in ["pool", "copies"] {
        body[field] = [&wanted[field], &defaults[field]].into_iter().find(|it| is_known(it)).cloned().into();
    }
    let answer = session.send_quietly(Method::POST, "/v1/volumes?dry_run=true", body).await;
    answer.err().filter(|error| NO_PLACE.contains(&error.code.as_str()))
}
