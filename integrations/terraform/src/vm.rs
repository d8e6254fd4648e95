//! The parts of a VM that have their own requests: interfaces, cloud-init's data and the power. `disks` has the disks.

use crate::client::{Session, escaped, sha256};
use crate::error::{Error, ErrorKind, Result};
use crate::kinds::{CLOUD_INIT, INTERFACE, VM};
use crate::model::{UNKNOWN, bytes, entries, items, text};
use crate::objects::{path_of, require};
use crate::{disks, plan};
use hyper::Method;
use serde_json::{Map, Value, json};
use std::time::Duration;
use tokio::time::{Instant, sleep};

/// The fields that only a change of an existing VM can set.
const START_ORDER: [&str; 4] = ["after", "wait_seconds", "ready", "ready_delay_seconds"];
/// The state's value for a password that somebody else has set or removed.
const CHANGED: &str = "(changed outside Terraform)";
/// Time that an apply waits for a VM to run. A VM that still waits then causes only a warning.
const START_TIMEOUT: Duration = Duration::from_secs(60);
pub const POLL_INTERVAL: Duration = Duration::from_millis(500);

// ---- decisions ---------------------------------------------------------------------------------------------

pub fn validate(config: &Value) -> Result<()> {
    if config["image"].is_null() && config["disk_size"].is_null() {
        return Err(
            Error::new("the VM has no first disk").hint("give `image`, or `disk_size` for an empty disk")
        );
    }
    let is_set =
        |field: &str| !config["cloud_init"][field].is_null() && config["cloud_init"][field] != UNKNOWN;
    if is_set("user_data") && is_set("user") {
        return Err(Error::new(
            "`cloud_init` has both `user_data` and `user`, which the guest would not get",
        )
        .hint("put the user and the keys into the user-data"));
    }
    // The cluster would round the memory or respell the address, and every plan would then show a change.
    if bytes(&config["memory"]).is_some_and(|memory| memory % (1 << 20) != 0) {
        return Err(Error::new(format!("`memory` is {}, which is not whole MiB", config["memory"]))
            .hint("add a unit, as in \"512M\" or \"4G\""));
    }
    let is_misspelt = |mac: &&str| *mac != UNKNOWN && mac.contains(|c: char| c.is_uppercase() || c == '-');
    if let Some(mac) =
        items(&config["interface"]).iter().filter_map(|it| it["mac"].as_str()).find(is_misspelt)
    {
        return Err(Error::new(format!("`mac` is {mac}")).hint("write it in lower case with colons"));
    }
    match entries(&config["disk"])
        .find(|(_, disk)| disk.is_object() && disk["size"].is_null() && disk["volume"].is_null())
    {
        Some((label, _)) => Err(Error::new(format!("disk {label:?} has neither `size` nor `volume`"))
            .hint("give `size` for a new disk, or `volume` to attach an existing one")),
        None => Ok(()),
    }
}

/// Returns true if the planned data for cloud-init is not that of the state `current`.
fn changes_first_boot(current: &Value, planned: &Value) -> bool {
    let old = &current["cloud_init"];
    let new = &planned["cloud_init"];
    let has_digest =
        new["user_data"].as_str().is_some_and(|data| old["user_data"] == stand_in(&sha256(data)));
    let mut fields = CLOUD_INIT.iter().filter(|field| field.name != "user_data" || !has_digest);
    !new.is_null() && (old.is_null() || fields.any(|it| !plan::same(it, &old[it.name], &new[it.name])))
}

pub fn first_boot_warning(prior: &Value, planned: &Value) -> Option<String> {
    changes_first_boot(prior, planned).then(|| {
        format!(
            "This plan replaces cloud-init's data of VM {}. The guest then repeats its first boot at its next start, \
             which may be a failover. It gets new SSH host keys, and runs its user-data again.",
            text(&prior["name"])
        )
    })
}

/// Pairs each wanted interface with an existing one: by its MAC address, or else with the next that nobody names.
pub fn pair_interfaces<'a>(
    wanted: &'a [Value],
    existing: &'a [Value],
) -> impl Iterator<Item = (&'a Value, Option<&'a Value>)> {
    let staying = || existing.iter().filter(|it| it["detaching"] != true);
    let mut unnamed = staying().filter(|it| wanted.iter().all(|block| block["mac"] != it["mac"]));
    wanted.iter().map(move |block| match block["mac"].as_str().filter(|mac| *mac != UNKNOWN) {
        Some(mac) => (block, staying().find(|it| it["mac"] == mac)),
        None => (block, unnamed.next()),
    })
}

/// Returns the value that a setting has from the next start on.
pub fn next<'a>(device: &'a Value, setting: &str) -> &'a Value {
    device.get(format!("pending_{setting}")).filter(|value| !value.is_null()).unwrap_or(&device[setting])
}

/// Gives a VM from [`disks::identify`] the form of the resource. `prior` is null for an import, which gets a block for every device.
pub fn view(prior: &Value, vm: Value, cloud_init: Value) -> Value {
    let mut view = vm.clone();
    for (name, value) in entries(&vm["pending_config"]) {
        view[name] = value.clone();
    }
    for name in START_ORDER {
        view[name] = vm["start_order"][name].clone();
    }

    // A VM that migrates or waits for its failover is still meant to run.
    view["running"] = vm["should_run"].clone();
    view["uuid"] = vm["canonical_uuid"].clone();
    view["host"] = vm["host_name"].clone();
    view["addresses"] =
        items(&vm["interfaces"]).iter().flat_map(|it| items(&it["addresses"])).cloned().collect();
    view["cloud_init"] = cloud_init;
    disks::add_to_view(&mut view, prior, &vm);

    let existing = interfaces(&vm);
    let mut ordered =
        Vec::from_iter(pair_interfaces(items(&prior["interface"]), &existing).filter_map(|(_, it)| it));
    let others = Vec::from_iter(existing.iter().filter(|it| !ordered.contains(it)));
    ordered.extend(others);
    view["interface"] = ordered.into_iter().cloned().collect();
    view
}

/// Makes a refreshed state differ from any configuration that the cluster has not reached. `view` is from [`view`].
pub fn mark_differences(state: &mut Value, view: &Value) {
    // A guest that ignores a shutdown fits neither value.
    if view["should_run"] != true
        && !matches!(view["state"].as_str(), Some("stopped" | "creating" | "unfinished"))
    {
        state["running"] = Value::Null;
    }

    let live = &view["cloud_init"];
    let state = &mut state["cloud_init"];
    let Some(has_password) = live["has_password"].as_bool().filter(|_| state.is_object()) else { return };
    if has_password == state["password_hash"].is_null() {
        state["password_hash"] = CHANGED.into();
    }
    let digest = live["user_data_sha256"].as_str();
    // The cluster removes invisible characters from the start if the guest would stumble over them.
    let given = state["user_data"].as_str();
    let forms = [given, given.map(crate::spelling::visible_start)];
    if forms.iter().all(|form| form.map(sha256).as_deref() != digest) {
        state["user_data"] = digest.map(stand_in).into();
    }
}

/// Returns the state's value for user-data of which only the digest is known.
fn stand_in(digest: &str) -> String {
    format!("(set outside Terraform, with the SHA-256 {digest})")
}

/// Returns a warning for a VM that is meant to run, but does not.
pub fn power_warning(vm: &Value) -> Option<String> {
    let state = text(&vm["state"]);
    let is_well =
        ["running", "starting", "restarting"].contains(&state.as_str()) && vm["start_failed"] != true;
    let reason = vm["reason"].as_str().unwrap_or("see `holdfast vm show`");
    (vm["should_run"] == true && !is_well)
        .then(|| format!("VM {} should run, but is {state}: {reason}.", text(&vm["name"])))
}

/// Returns the VM's interfaces in the form of blocks.
fn interfaces(vm: &Value) -> Vec<Value> {
    let block = |interface: &Value| {
        let mut view = interface.clone();
        view["model"] = next(interface, "model").clone();
        view["allow"] = interface["allowed"].clone();
        view["detaching"] = (interface["detaching"] == true).into();
        plan::refreshed(INTERFACE, &Value::Null, &view)
    };
    items(&vm["interfaces"]).iter().map(block).collect()
}

/// Returns the part of an interface that the request for a new one takes.
fn new_interface(block: &Value) -> Value {
    let mut body = plan::request(INTERFACE, block);
    body.retain(|name, _| name != "rate" && name != "allow");
    body.into()
}

/// Turns the generic body of a creation into the API's. [`converge`] adds the rest.
pub fn adapt_creation(planned: &Value, body: &mut Map<String, Value>) {
    let later =
        ["running", "shutdown_seconds", "disk", "interface", "disk_iops_limit", "disk_bandwidth_limit"];
    body.retain(|name, _| !later.contains(&name.as_str()) && !START_ORDER.contains(&name.as_str()));

    let blocks = items(&planned["interface"]);
    if !blocks.is_empty() {
        body.insert("interfaces".into(), blocks.iter().map(new_interface).collect());
    }
    if !body.contains_key("image") {
        let disk = json!({ "size": body.remove("disk_size"), "bus": body.remove("disk_bus") });
        body.insert("disks".into(), json!([disk]));
    }

    // The guest must have all its devices and its final data at its first boot.
    let has_port_settings = blocks.iter().any(|block| block["rate"] != 0 || block["allow"] != json!([]));
    let data = &planned["cloud_init"];
    let may_inherit_login = data.is_object() && data["user"].is_null() && data["user_data"].is_null();
    let has_later_steps = planned["disk"] != json!({}) || planned["after"] != json!([]);
    let is_incomplete = has_port_settings || may_inherit_login || has_later_steps;
    body.insert("stopped".into(), (is_incomplete || planned["running"] != true).into());
}

// ---- requests ----------------------------------------------------------------------------------------------

/// Returns cloud-init's data, or null if the VM has none or the resource does not manage it.
pub async fn read_cloud_init(session: &Session<'_>, prior: &Value, vm: &Value) -> Result<Value> {
    let is_managed = prior.is_null() || !prior["cloud_init"].is_null();
    if !is_managed || !items(&vm["disks"]).iter().any(|disk| disk["cloud_init"] == true) {
        return Ok(Value::Null);
    }
    match session.get(&format!("{}/cloud-init", path_of(&VM, vm))).await {
        // Only an admin of the whole cluster may read the data. Other roles can still plan.
        Err(error) if error.kind == ErrorKind::Forbidden => Ok(prior["cloud_init"].clone()),
        data => data,
    }
}

/// Makes the VM match the plan. `body` has the fields in which the state `current` differs from it.
pub async fn converge(
    session: &Session<'_>,
    prior: &Value,
    current: &Value,
    planned: &Value,
    mut body: Map<String, Value>,
) -> Result<()> {
    let path = path_of(&VM, prior);
    let changes_copies = body.contains_key("copies");
    let name = body.remove("name");
    let later = ["running", "disk", "interface", "copies", "cloud_init"];
    body.retain(|name, _| {
        !later.contains(&name.as_str()) && disks::FIRST_DISK.iter().all(|(field, _)| field != name)
    });

    // Some devices can change only while the VM is off.
    if planned["running"] == false
        && !shut_down(session, planned, &require(session, &VM, prior).await?).await?
    {
        return Err(Error::new(format!("VM {} has not shut down in time", text(&current["name"]))).hint(
            "wait and apply again, raise `shutdown_seconds`, or cut its power with `holdfast vm stop`",
        ));
    }

    if !body.is_empty() {
        body.insert("overcommit".into(), planned["overcommit"].clone());
        session.change(Method::PATCH, &path, body).await?;
    }
    if let Some(name) = name {
        // The cluster's warning is meant for a copy that takes the name of its original. This VM keeps all that it has.
        session.send_quietly(Method::PATCH, &path, json!({ "name": name })).await?;
    }

    let vm = disks::identify(session, planned, require(session, &VM, prior).await?).await?;
    if changes_copies {
        disks::change_copies(session, prior, planned, &vm).await?;
    }
    disks::converge(session, planned, &vm).await?;
    let blocks = items(&planned["interface"]);
    converge_interfaces(session, blocks, &vm).await?;
    if changes_first_boot(current, planned) {
        let data = plan::request(CLOUD_INIT, &planned["cloud_init"]);
        session.change(Method::PUT, &format!("{path}/cloud-init"), data).await?;
    }

    // These removals come last, so that an apply that fails has deleted nothing, and a guest cannot hold up the rest.
    disks::remove(session, prior, planned, &vm).await?;
    for held in interfaces(&vm).iter().filter(|it| it["detaching"] == true && !blocks.is_empty()) {
        remove_device(session, &format!("{path}/interfaces/{}", escaped(&held["mac"]))).await?;
    }

    if planned["running"] == true {
        start(session, prior).await?;
    }
    Ok(())
}

async fn converge_interfaces(session: &Session<'_>, blocks: &[Value], vm: &Value) -> Result<()> {
    if blocks.is_empty() {
        return Ok(());
    }
    let path = format!("{}/interfaces", path_of(&VM, vm));
    let existing = interfaces(vm);
    let pairs = Vec::from_iter(pair_interfaces(blocks, &existing));

    let is_surplus = |it: &&Value| pairs.iter().all(|(_, paired)| *paired != Some(*it));
    for surplus in existing.iter().filter(|it| it["detaching"] != true).filter(is_surplus) {
        remove_device(session, &format!("{path}/{}", escaped(&surplus["mac"]))).await?;
    }

    let mut known = Vec::from_iter(existing.iter().map(|it| it["mac"].clone()));
    for (block, paired) in pairs {
        let current = match paired {
            Some(current) => current.clone(),
            None => {
                let vm = session.change(Method::POST, &path, new_interface(block)).await?;
                let added = interfaces(&vm).into_iter().find(|it| !known.contains(&it["mac"]));
                let added = added
                    .ok_or_else(|| Error::new("the new interface was removed at once").hint("apply again"))?;
                known.push(added["mac"].clone());
                added
            }
        };

        let mut body = plan::changes(INTERFACE, &current, block);
        if body.contains_key("allow") {
            let withdrawn = items(&current["allow"]).iter().filter(|it| !items(&block["allow"]).contains(it));
            body.insert("deny".into(), withdrawn.cloned().collect());
        }
        if !body.is_empty() {
            session.change(Method::PATCH, &format!("{path}/{}", escaped(&current["mac"])), body).await?;
        }
    }
    Ok(())
}

pub async fn remove_device(session: &Session<'_>, path: &str) -> Result<()> {
    match session.change(Method::DELETE, path, Value::Null).await {
        // An earlier attempt, whose answer was lost, has removed it.
        Err(error) if error.kind == ErrorKind::NotFound => Ok(()),
        outcome => outcome.map(drop),
    }
}

/// Starts the VM unless it is meant to run already. It never restarts one.
async fn start(session: &Session<'_>, known: &Value) -> Result<()> {
    if require(session, &VM, known).await?["should_run"] != true {
        session.change(Method::POST, &format!("{}/start", path_of(&VM, known)), Value::Null).await?;
    }

    let is_settled =
        |vm: &Value| vm["start_failed"] == true || vm["state"] != "pending" && vm["state"] != "starting";
    let vm = wait_for(session, known, START_TIMEOUT, is_settled).await?;
    let name = text(&vm["name"]);
    if let Some(warning) = power_warning(&vm) {
        session.warn(warning);
    } else if !vm["pending_config"].is_null() {
        session.warn(format!(
            "VM {name} gets its new hardware at the next start. Run `holdfast vm restart {name}`."
        ));
    }
    Ok(())
}

/// Asks the guest to shut down, and waits for the `shutdown_seconds` of `state`. Returns true if the VM is off.
pub async fn shut_down(session: &Session<'_>, state: &Value, vm: &Value) -> Result<bool> {
    let is_off = |vm: &Value| vm["state"] == "stopped";
    if is_off(vm) {
        return Ok(true);
    }
    match session.change(Method::POST, &format!("{}/shutdown", path_of(&VM, vm)), Value::Null).await {
        Err(error) if error.kind != ErrorKind::Unknown => return Err(error),
        // The state below shows whether the request has arrived.
        _ => {}
    }
    let limit = Duration::from_secs(state["shutdown_seconds"].as_u64().unwrap_or_default());
    Ok(is_off(&wait_for(session, vm, limit, is_off).await?))
}

/// Returns the VM once `is_done` holds, or as it is after `limit`.
async fn wait_for(
    session: &Session<'_>,
    known: &Value,
    limit: Duration,
    is_done: impl Fn(&Value) -> bool,
) -> Result<Value> {
    let began = Instant::now();
    loop {
        let vm = require(session, &VM, known).await?;
        if is_done(&vm) || began.elapsed() >= limit {
            return Ok(vm);
        }
        sleep(POLL_INTERVAL).await;
    }
}
