//! Creates an object exactly once, even if Terraform is killed or a host dies.
//!
//! A random secret goes into a file before the request, and the file is removed once a state has the object. The
//! `Idempotency-Key` comes from that secret. Only the apply after a killed one can therefore get the first answer again,
//! and take the object over. If the answer under a key is of no use any more, the next key of the series is tried
//! (docs/design/api.md#terraform).

use crate::client::{Session, escaped, random_key, sha256};
use crate::error::{Error, ErrorKind, Result};
use crate::model::{Kind, Special, text};
use crate::{objects, plan};
use serde_json::{Map, Value};
use std::collections::BTreeSet;
use std::fs::{self, File};
use std::io::{self, Write};
use std::os::unix::fs::OpenOptionsExt;
use std::path::{Path, PathBuf};
use std::sync::Mutex;

/// Number of attempts that may end with a host's failure.
const MAX_INTERRUPTIONS: usize = 3;

/// The records of the creations that this process has begun, and not handed over yet.
static IN_PROGRESS: Mutex<BTreeSet<PathBuf>> = Mutex::new(BTreeSet::new());

/// Creates an object, and returns it as the API shows it. [`forget`] must follow a success.
pub async fn create(
    session: &Session<'_>,
    kind: &Kind,
    planned: &Value,
    body: Map<String, Value>,
) -> Result<Value> {
    let record = record_of(session, kind, planned);
    if !IN_PROGRESS.lock().expect("no holder panics").insert(record.clone()) {
        return Err(Error::new(format!("another resource creates the same {}", kind.name))
            .hint("remove one of the two, or make them differ"));
    }

    let created = create_recorded(session, kind, &record, body).await;
    match &created {
        Ok(_) => {}
        // The object may exist, so the next apply needs the record.
        Err(error) if error.is_transient() || error.kind == ErrorKind::Unknown => release(&record),
        Err(_) => forget(session, kind, planned),
    }
    created
}

async fn create_recorded(
    session: &Session<'_>,
    kind: &Kind,
    record: &Path,
    mut body: Map<String, Value>,
) -> Result<Value> {
    let existing = rival(session, kind, &body.clone().into()).await?;
    let earlier = fs::read_to_string(record).ok().filter(|secret| !secret.is_empty());
    let secret = match (earlier, &existing) {
        (Some(secret), _) => secret,
        (None, Some(object)) => return Err(taken(kind, object)),
        (None, None) => {
            let secret = random_key();
            // Without a record, a killed apply needs an import. That is no reason to fail this one.
            let _ = write_durably(record, &secret);
            secret
        }
    };

    let created = request(session, kind, &body.clone().into(), &secret, existing.as_ref()).await;
    // The API refuses to create a repository where there is one, as after a destroy.
    let is_refused = created.as_ref().is_err_and(|error| error.kind == ErrorKind::Conflict);
    if is_refused && body.get("create") == Some(&true.into()) {
        body.retain(|name, _| name != "create" && name != "chunk_bytes");
        return request(session, kind, &body.into(), &secret, existing.as_ref()).await;
    }
    created
}

/// Sends a request with the keys of a secret. `existing` is the object that had the name before.
async fn request(
    session: &Session<'_>,
    kind: &Kind,
    body: &Value,
    secret: &str,
    existing: Option<&Value>,
) -> Result<Value> {
    let mut interruptions = 0;
    let mut may_have_created = false;

    for round in 0_u64.. {
        let key = sha256(&format!("{secret}\n{round}\n{body}"));
        let error = match (attempt(session, kind, body, &key).await, existing) {
            // The API answers the request for an existing grant with that grant.
            (Ok(Some((object, false))), Some(old)) if object["id"] == old["id"] => {
                return Err(taken(kind, old));
            }
            (Ok(Some((object, _))), _) => {
                if existing.is_some() {
                    let what = format!("holdfast_{} {}", kind.name, import_id(&object));
                    session.warn(format!("An interrupted apply has created {what}. It is now in the state."));
                }
                return Ok(object);
            }
            (Ok(None), _) => continue,
            (Err(error), _) => error,
        };

        let is_interrupted = error.kind == ErrorKind::Unknown || error.code == "host-lost";
        may_have_created |= existing.is_none() && error.kind == ErrorKind::Unknown;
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
        if may_have_created && let Some(object) = rival(session, kind, body).await? {
            match finished(session, kind, object).await? {
                Some(object) => return Ok(object),
                None => continue,
            }
        }
        return Err(Error { kind: error.kind, ..taken(kind, body) });
    }
    unreachable!("the cluster stores only a limited number of answers")
}

fn import_id(object: &Value) -> String {
    text(object.get("name").unwrap_or(&object["id"]))
}

fn taken(kind: &Kind, object: &Value) -> Error {
    let id = import_id(object);
    Error::new(format!("holdfast_{} {id} exists already, and this state does not have it", kind.name)).hint(format!(
        "change the resource; or, if nothing else manages the object, take it over with `tofu import holdfast_{}.NAME {id}`",
        kind.name
    ))
}

/// Sends the request with one key. Returns the object, and true if an earlier request has created it. Returns `None`
/// if the key's object has since been deleted or renamed.
async fn attempt(
    session: &Session<'_>,
    kind: &Kind,
    body: &Value,
    key: &str,
) -> Result<Option<(Value, bool)>> {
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
        Some(object) if object["name"] == body["name"] => Ok(Some((object, answer.is_replayed))),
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

pub async fn wait_for_task(session: &Session<'_>, id: &Value) -> Result<Value> {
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

/// Returns the object that has the name in a request, or the grant with the same content.
async fn rival(session: &Session<'_>, kind: &Kind, body: &Value) -> Result<Option<Value>> {
    if kind.special != Special::Grant {
        return objects::find(session, &format!("{}/{}", kind.path, escaped(&body["name"]))).await;
    }
    let value = |grant: &Value, field: &str| grant[field].as_str().unwrap_or_default().to_owned();
    let content =
        |grant: &Value| ["role", "user", "group", "provider", "tag"].map(|field| value(grant, field));
    Ok(objects::list(session, kind.path, "").await?.into_iter().find(|grant| content(grant) == content(body)))
}

// ---- the records of unfinished creations -------------------------------------------------------------------

/// Returns the file for the creation of an object, in Terraform's own folder. Each workspace has its own files.
fn record_of(session: &Session<'_>, kind: &Kind, state: &Value) -> PathBuf {
    let folder = std::env::var_os("TF_DATA_DIR").map_or_else(|| ".terraform".into(), PathBuf::from);
    let selected = || fs::read_to_string(folder.join("environment")).ok();
    let workspace = std::env::var("TF_WORKSPACE").ok().or_else(selected).unwrap_or_else(|| "default".into());

    let identity = state.get("name").cloned().unwrap_or_else(|| plan::request(kind.fields, state).into());
    let name =
        sha256(&format!("{}\n{}\n{}\n{identity}", session.client.cluster, workspace.trim(), kind.name));
    folder.join("holdfast").join(name)
}

fn write_durably(record: &Path, secret: &str) -> io::Result<()> {
    let folder = record.parent().expect("a record is in a folder");
    fs::create_dir_all(folder)?;
    let mut file = File::options().write(true).create(true).truncate(true).mode(0o600).open(record)?;
    file.write_all(secret.as_bytes())?;
    file.sync_all()?;
    File::open(folder)?.sync_all()
}

fn release(record: &Path) {
    IN_PROGRESS.lock().expect("no holder panics").remove(record);
}

/// Ends the right to take an object over. A refresh calls this too, because the object may have been imported since.
pub fn forget(session: &Session<'_>, kind: &Kind, state: &Value) {
    let record = record_of(session, kind, state);
    match fs::remove_file(&record) {
        Err(error) if record.exists() => session.warn(format!(
            "The provider cannot remove {}: {error}. Remove it, or a later creation may take this object over.",
            record.display()
        )),
        _ => {}
    }
    release(&record);
}
