//! Creates an object exactly once, even if Terraform is killed or a host dies.
//!
//! The `Idempotency-Key` depends only on the request, the token, the folder and the workspace. After a killed apply,
//! the next one therefore gets the first answer again, and takes the object over. An object that merely has the same
//! name is never taken over. If the answer under a key is of no use any more, the next key of the series is tried
//! (docs/decisions/0176).

use crate::client::{Session, escaped};
use crate::error::{Error, ErrorKind, Result};
use crate::model::{Kind, text};
use crate::objects;
use serde_json::Value;
use std::collections::BTreeSet;
use std::path::PathBuf;
use std::sync::Mutex;

/// The format of version 0.2, which gives every object an ID.
const FIRST_FORMAT: u64 = 55;
/// Number of attempts that may end with a host's failure.
const MAX_INTERRUPTIONS: usize = 3;

/// Creates an object, and returns it as the API shows it.
pub async fn create(session: &Session<'_>, kind: &Kind, body: &Value) -> Result<Value> {
    check_format(session).await?;
    let name = &body["name"];
    let was_free = !name.is_null() && named(session, kind, name).await?.is_none();
    let seed = format!("{}\n{}\n{body}", place(), kind.path);
    let mut interruptions = 0;
    let mut may_have_created = false;

    for round in 0_u64.. {
        let key = session.client.key_for(&format!("{round}\n{seed}"));
        let error = match attempt(session, kind, body, &key).await {
            Ok(Some(object)) if claim(session, kind, &object) => {
                if !was_free && !name.is_null() {
                    let name = text(name);
                    session.warn(format!("An interrupted apply has created {name}. It is now in the state."));
                }
                return Ok(object);
            }
            // A grant has no name that could refuse the request, so every further key would return this one too.
            Ok(Some(object)) if name.is_null() => return Ok(object),
            Ok(_) => continue,
            Err(error) => error,
        };

        let is_interrupted = error.kind == ErrorKind::Unknown || error.code == "host-lost";
        may_have_created |= was_free && error.kind == ErrorKind::Unknown;
        if error.is_replayed {
            continue;
        }
        if is_interrupted && interruptions < MAX_INTERRUPTIONS {
            interruptions += 1;
            continue;
        }
        if error.code != "name-taken" {
            return Err(error);
        }

        // The name was free just before an attempt whose outcome is unknown, so that attempt has taken it.
        if may_have_created && let Some(object) = named(session, kind, name).await? {
            match finished(session, kind, object).await? {
                Some(object) if claim(session, kind, &object) => return Ok(object),
                Some(_) => {}
                None => continue,
            }
        }
        let import = format!("tofu import holdfast_{}.NAME {}", kind.name, text(name));
        return Err(
            error.hint(format!("choose another name, or take the existing object over with `{import}`"))
        );
    }
    unreachable!("the cluster stores only a limited number of answers")
}

/// Refuses a cluster that would create an object without an ID, which no state could record.
async fn check_format(session: &Session<'_>) -> Result<()> {
    match session.get("/v1/cluster/upgrade").await {
        Ok(upgrade) if upgrade["format"].as_u64() >= Some(FIRST_FORMAT) => Ok(()),
        // A role on a tag may not ask. It can create only VMs, which have always had IDs.
        Err(error) if error.kind == ErrorKind::Forbidden => Ok(()),
        Err(error) if error.kind != ErrorKind::NotFound => Err(error),
        _ => Err(objects::too_old()),
    }
}

/// Sends the request with one key. Returns `None` if the key's object has since been deleted or renamed.
async fn attempt(session: &Session<'_>, kind: &Kind, body: &Value, key: &str) -> Result<Option<Value>> {
    let answer = session.post_with_key(kind.path, body, key).await?;
    let made = if answer.is_task {
        match wait_for_task(session, &answer.body["id"]).await {
            Ok(mut task) => task["result"].take(),
            Err(error) if error.is_transient() => return Err(error),
            Err(error) => return Err(Error { is_replayed: answer.is_replayed, ..error }),
        }
    } else {
        // The answer for a backup policy wraps it.
        answer.body.get("policy").unwrap_or(&answer.body).clone()
    };

    match objects::fetch(session, kind, &made).await? {
        Some(object) if object["name"] == body["name"] => Ok(Some(object)),
        _ if answer.is_replayed => Ok(None),
        _ => {
            Err(Error::new(format!("the new {} was deleted or renamed at once", kind.name))
                .hint("apply again"))
        }
    }
}

/// Waits for the task that still creates an object. Returns `None` if it fails, which removes the object.
async fn finished(session: &Session<'_>, kind: &Kind, object: Value) -> Result<Option<Value>> {
    if !object["task"].is_null()
        && let Err(error) = wait_for_task(session, &object["task"]).await
        && error.is_transient()
    {
        return Err(error);
    }
    objects::fetch(session, kind, &object).await
}

async fn wait_for_task(session: &Session<'_>, id: &Value) -> Result<Value> {
    loop {
        let task = session.get(&format!("/v1/tasks/{id}?wait_ms=20000")).await?;
        match task["state"].as_str() {
            Some("running") => {}
            Some("done") => return Ok(task),
            _ => {
                let detail =
                    format!("task {id} ({}) failed: {}", text(&task["description"]), text(&task["error"]));
                return Err(Error { code: text(&task["error_code"]), ..Error::new(detail) });
            }
        }
    }
}

async fn named(session: &Session<'_>, kind: &Kind, name: &Value) -> Result<Option<Value>> {
    match session.get(&format!("{}/{}", kind.path, escaped(name))).await {
        Err(error) if error.is_gone() => Ok(None),
        found => found.map(Some),
    }
}

// ---- which objects belong to a resource already ------------------------------------------------------------

/// Returns Terraform's own folder in the working directory.
fn data_folder() -> PathBuf {
    std::env::var_os("TF_DATA_DIR").map_or_else(|| ".terraform".into(), PathBuf::from)
}

/// Names the working directory and the workspace. Another state must not get this one's objects.
fn place() -> String {
    let selected = || std::fs::read_to_string(data_folder().join("environment")).ok();
    let workspace = std::env::var("TF_WORKSPACE").ok().or_else(selected).unwrap_or_else(|| "default".into());
    format!("{}\n{}", std::env::current_dir().unwrap_or_default().display(), workspace.trim())
}

fn marker(session: &Session<'_>, kind: &Kind, object: &Value) -> PathBuf {
    let name = format!("{}-{}", kind.name, escaped(&object["id"]));
    data_folder().join("holdfast").join(&session.client.cluster).join(name)
}

/// Notes that a state has this object, so that a copy of its resource cannot take it over. The plan and the apply use
/// different processes, so the note is an empty file. A folder that cannot be written only loses this safeguard.
pub fn note_recorded(session: &Session<'_>, kind: &Kind, object: &Value) {
    let marker = marker(session, kind, object);
    let _ = marker.parent().map(std::fs::create_dir_all);
    let _ = std::fs::write(marker, "");
}

/// Returns true if no other resource has the object, and reserves it for the caller.
fn claim(session: &Session<'_>, kind: &Kind, object: &Value) -> bool {
    static CLAIMED: Mutex<BTreeSet<PathBuf>> = Mutex::new(BTreeSet::new());
    let marker = marker(session, kind, object);
    !marker.exists() && CLAIMED.lock().expect("no holder panics").insert(marker)
}
