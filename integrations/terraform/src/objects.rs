//! Reads, creates, changes and deletes an object of any kind.
//!
//! An object is always addressed by its ID, so another one with the same name is safe. It counts as deleted only if
//! the cluster confirms that. A change compares the plan with the object as it is now, so it can be repeated.

use crate::client::{Session, escaped};
use crate::error::{Error, ErrorKind, Result};
use crate::model::{Kind, Special, bytes, entries, items, managed, text};
use crate::{copies, creation, dangers, disks, network, plan, vm};
use hyper::Method;
use serde_json::{Map, Value, json};

/// Number of times that a change is begun, if a host's failure leaves the outcome of a step unknown.
const ATTEMPTS: usize = 3;

pub fn path_of(kind: &Kind, object: &Value) -> String {
    let prefix = if kind.special == Special::Grant { "" } else { "id:" };
    format!("{}/{prefix}{}", kind.path, escaped(&object["id"]))
}

/// Returns the object at a path, or `None` if the token sees none there.
pub async fn find(session: &Session<'_>, path: &str) -> Result<Option<Value>> {
    match session.get(path).await {
        Err(error) if error.is_gone() => Ok(None),
        found => found.map(Some),
    }
}

/// Returns the object with the ID of `known` as the API shows it, or `None` if it is gone.
pub async fn fetch(session: &Session<'_>, kind: &Kind, known: &Value) -> Result<Option<Value>> {
    find(session, &path_of(kind, known)).await
}

/// Works like [`fetch`] for an object that must exist.
pub async fn require(session: &Session<'_>, kind: &Kind, known: &Value) -> Result<Value> {
    let gone = || Error::new(format!("{} was deleted meanwhile", path_of(kind, known))).hint("plan again");
    fetch(session, kind, known).await?.ok_or_else(gone)
}

/// Refuses to forget a missing object if the token may just not see it. The API gives the same answer for both.
async fn confirm_gone(session: &Session<'_>, kind: &Kind, prior: &Value) -> Result<()> {
    if !session.get("/v1/me").await?["cluster_role"].is_null() {
        return Ok(());
    }
    let name = text(&prior["name"]);
    Err(Error::new(format!("holdfast_{} {name} is deleted, or hidden from a token that is limited to tags", kind.name))
        .hint("use a token with a role in the whole cluster; if the object is deleted, `tofu state rm` forgets it too"))
}

/// Refuses a state of another cluster, whose IDs mean other objects here.
pub fn check_cluster(session: &Session<'_>, state: &Value) -> Result<()> {
    let cluster = &session.client.cluster;
    if state["cluster"] == **cluster {
        return Ok(());
    }
    let recorded = text(&state["cluster"]);
    Err(Error::new(format!(
        "the state belongs to cluster {recorded}, but the provider uses cluster {cluster}"
    ))
    .hint("correct the provider's settings; after a restore into a new cluster, import into a new state"))
}

/// Gives the API's object the names and the form of the kind's fields.
async fn view(session: &Session<'_>, kind: &Kind, prior: &Value, mut object: Value) -> Result<Value> {
    match kind.special {
        Special::Vm => {
            let cloud_init = vm::read_cloud_init(session, prior, &object).await?;
            object = vm::view(prior, disks::identify(session, prior, object).await?, cloud_init);
        }
        // The API also names the bridge that Holdfast has created on an uplink.
        Special::Network if !object["uplink"].is_null() => object["bridge"] = Value::Null,
        // The hosts of a rule's domains are not configured.
        Special::Rule if object["domains"][0].is_string() => object["hosts"] = Value::Array(Vec::new()),
        // Terraform reserves the name `provider`.
        Special::Grant => object["login_provider"] = object["provider"].take(),
        _ => {}
    }
    object["cluster"] = session.client.cluster.as_str().into();
    Ok(object)
}

fn state_from(kind: &Kind, prior: &Value, view: &Value) -> Value {
    let mut state = plan::refreshed(managed(kind.fields), prior, view);
    if kind.special == Special::Vm {
        vm::mark_differences(&mut state, view);
    }
    state
}

/// Returns the state of an object that must exist.
async fn current_state(session: &Session<'_>, kind: &Kind, known: &Value) -> Result<Value> {
    let view = view(session, kind, known, require(session, kind, known).await?).await?;
    Ok(state_from(kind, known, &view))
}

/// Returns the new state, which is null if the object is gone.
pub async fn read(session: &Session<'_>, kind: &Kind, prior: &Value) -> Result<Value> {
    check_cluster(session, prior)?;
    let Some(object) = fetch(session, kind, prior).await? else {
        return confirm_gone(session, kind, prior).await.map(|()| Value::Null);
    };
    creation::forget(session, kind, prior);

    let view = view(session, kind, prior, object).await?;
    let state = state_from(kind, prior, &view);
    if kind.special == Special::Vm {
        vm::power_warning(&view).into_iter().for_each(|warning| session.warn(warning));
        disks::warn_of_first_disk(session, &state, &view);
    }
    Ok(state)
}

/// Plans a resource, and warns through the session of what the cluster would lose. `prior` is null for a new one.
pub async fn plan(
    session: &Session<'_>,
    kind: &'static Kind,
    prior: &Value,
    config: &Value,
    is_imported: bool,
) -> Result<plan::Plan> {
    let plan = plan::plan(kind, prior, config, is_imported)?;
    if prior.is_null() {
        dangers::of_creation(session, kind, &plan.state).await;
        return Ok(plan);
    }

    check_cluster(session, prior)?;
    if plan.replacing.is_empty() {
        dangers::of_change(session, kind, prior, &plan.state).await?;
    } else {
        dangers::check_replacement(session, kind, prior).await?;
        dangers::check_successor(session, kind, prior, config).await?;
        dangers::of_deletion(session, kind, prior).await;
    }
    Ok(plan)
}

/// Warns through the session of what the cluster would lose with an object.
pub async fn plan_deletion(session: &Session<'_>, kind: &'static Kind, prior: &Value) -> Result<()> {
    check_cluster(session, prior)?;
    // The cluster refuses the dry run for an object that is in use, but the same plan may delete its users first.
    if !dangers::of_deletion(session, kind, prior).await
        && let Some(deletion) = kind.deletion
    {
        session.warn(format!(
            "This plan deletes holdfast_{} {}. {deletion}",
            kind.name,
            text(&prior["name"])
        ));
    }
    Ok(())
}

/// Returns the view of the object with this name, or with `id:` and its ID. A grant has only its ID.
pub async fn look_up(session: &Session<'_>, kind: &Kind, name: &Value) -> Result<Value> {
    let object = session.get(&format!("{}/{}", kind.path, escaped(name))).await?;
    view(session, kind, &Value::Null, object).await
}

/// Returns the names in a list, or of its objects with a tag. Omits temporary VMs, such as that of a test restore.
pub async fn names(session: &Session<'_>, path: &str, tag: &Value) -> Result<Vec<Value>> {
    let filter = if tag.is_null() { String::new() } else { format!("&tags={}", escaped(tag)) };
    let all = list(session, path, &filter).await?;
    let lasting = all.iter().filter(|object| object["temporary"] != true);
    Ok(lasting.map(|object| object["name"].clone()).collect())
}

/// Returns all pages of a list. Each parameter in `filter` begins with `&`.
pub async fn list(session: &Session<'_>, path: &str, filter: &str) -> Result<Vec<Value>> {
    let mut all = Vec::new();
    let mut after = String::new();
    loop {
        let page = session.get(&format!("{path}?limit=1000{filter}{after}")).await?;
        all.extend_from_slice(items(&page["items"]));
        if page["next"].is_null() {
            return Ok(all);
        }
        after = format!("&after={}", escaped(&page["next"]));
    }
}

/// Creates the object, and returns its ID and its cluster. [`finish_creation`] must follow.
pub async fn create(session: &Session<'_>, kind: &Kind, planned: &Value) -> Result<Value> {
    let mut body = plan::request(kind.fields, planned);
    match kind.special {
        Special::Vm => vm::adapt_creation(planned, &mut body),
        // `finish_creation` sets the clients.
        Special::Volume => _ = body.remove("clients"),
        Special::Network => body.retain(|_, value| *value != 0 && *value != ""),
        Special::Grant => {
            let provider = body.remove("login_provider");
            body.extend(provider.map(|provider| ("provider".into(), provider)));
        }
        _ => {}
    }

    let created = creation::create(session, kind, planned, body).await?;
    Ok(json!({ "id": text(&created["id"]), "cluster": session.client.cluster }))
}

/// Does what the API's request for a creation cannot express, and returns the state.
pub async fn finish_creation(session: &Session<'_>, kind: &Kind, planned: &Value) -> Result<Value> {
    let state = complete(session, kind, planned).await;
    // Terraform records the object even after an error.
    creation::forget(session, kind, planned);
    state
}

async fn complete(session: &Session<'_>, kind: &Kind, planned: &Value) -> Result<Value> {
    let object = require(session, kind, planned).await?;
    let path = path_of(kind, planned);
    match kind.special {
        // The API gives each new user a role. Here, only `holdfast_grant` does.
        Special::User => {
            for grant in
                items(&object["grants"]).iter().filter(|grant| grant["created_ms"] == object["created_ms"])
            {
                delete(session, &crate::kinds::GRANT, grant).await?;
            }
        }
        // The password came from outside the cluster.
        Special::Target if object["password_unconfirmed"] == true => {
            session.change(Method::POST, &format!("{path}/confirm-password"), Value::Null).await?;
        }
        _ => {}
    }
    update(session, kind, planned, planned).await
}

/// Changes the object until it matches the plan, and returns the state.
pub async fn update(session: &Session<'_>, kind: &Kind, prior: &Value, planned: &Value) -> Result<Value> {
    check_cluster(session, prior)?;
    for attempt in 1.. {
        match converge(session, kind, prior, planned).await {
            Err(error) if error.kind == ErrorKind::Unknown && attempt < ATTEMPTS => {}
            outcome => {
                outcome?;
                break;
            }
        }
    }
    Ok(plan::completed(planned, &current_state(session, kind, planned).await?))
}

async fn converge(session: &Session<'_>, kind: &Kind, prior: &Value, planned: &Value) -> Result<()> {
    let current = current_state(session, kind, prior).await?;
    let mut body = plan::changes(kind.fields, &current, planned);
    let path = path_of(kind, prior);
    if kind.special == Special::Image
        && let Some(copies) = body.remove("copies")
    {
        copies::set_of_image(session, &require(session, kind, prior).await?, &copies).await?;
    }

    match kind.special {
        Special::Vm => return vm::converge(session, prior, &current, planned, body).await,
        Special::Volume => return change_volume(session, &path, &current, body).await,
        Special::Policy
            if !body.is_empty() || current["rehearse"].is_null() != planned["rehearse"].is_null() =>
        {
            return session.change(Method::PUT, &path, plan::request(kind.fields, planned)).await.map(drop);
        }
        _ if body.is_empty() => return Ok(()),
        Special::Network => return network::change(session, &current, planned).await,
        // A new location gets none of the old credentials, and an empty value removes one.
        Special::Target if body.contains_key("location") || body.contains_key("credentials") => {
            let removed = entries(&prior["credentials"]).map(|(name, _)| (name, json!("")));
            let given = entries(&planned["credentials"]).map(|(name, value)| (name, value.clone()));
            body.insert("credentials".into(), removed.chain(given).collect());
        }
        _ => {}
    }
    session.change(Method::PATCH, &path, body).await.map(drop)
}

async fn change_volume(
    session: &Session<'_>,
    path: &str,
    current: &Value,
    body: Map<String, Value>,
) -> Result<()> {
    if let Some(clients) = body.get("clients") {
        session.change(Method::PATCH, &format!("{path}/clients"), json!({ "clients": clients })).await?;
    }
    if let Some(size) = body.get("size") {
        resize(session, path, size).await?;
    }
    if let Some(copies) = body.get("copies") {
        copies::set(session, path, copies, copies.as_u64() < current["copies"].as_u64()).await?;
    }
    Ok(())
}

pub async fn resize(session: &Session<'_>, volume_path: &str, size: &Value) -> Result<()> {
    session
        .change(Method::POST, &format!("{volume_path}/resize"), json!({ "size": bytes(size) }))
        .await
        .map(drop)
}

/// Deletes the object, if it still exists. A VM, a volume or an image goes to the recycle bin.
pub async fn delete(session: &Session<'_>, kind: &Kind, prior: &Value) -> Result<()> {
    let Some(object) = fetch(session, kind, prior).await? else {
        return confirm_gone(session, kind, prior).await;
    };
    let mut path = path_of(kind, prior);
    if kind.special == Special::Vm && !vm::shut_down(session, prior, &object).await? {
        path += "?force=true";
    }

    match session.change(Method::DELETE, &path, Value::Null).await {
        // An earlier attempt, whose answer was lost, has deleted it.
        Err(error) if error.is_gone() && fetch(session, kind, prior).await?.is_none() => Ok(()),
        Err(error) if error.kind == ErrorKind::Conflict && matches!(kind.special, Special::Network | Special::Target) => {
            Err(error.hint("change or remove what uses it in one apply, and remove it in the next; a task ends by itself"))
        }
        outcome => outcome.map(drop),
    }
}
