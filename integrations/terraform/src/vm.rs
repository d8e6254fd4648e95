//! The parts of a VM that have their own requests: disks, interfaces, cloud-init's data and the power.
//!
//! A disk is known by the name of its volume, and never by its position. Only [`removed_disks`] selects disks for
//! removal, both for the plan's warning and for the apply. A disk that no block has ever named is left alone.

use crate::client::{Session, escaped, hex};
use crate::error::{Error, ErrorKind, Result};
use crate::kinds::{INTERFACE, VM};
use crate::model::{UNKNOWN, bytes, entries, items, text};
use crate::objects::{path_of, require, resize};
use crate::plan;
use hyper::Method;
use ring::digest::{SHA256, digest};
use serde_json::{Map, Value, json};
use std::time::Duration;
use tokio::time::{Instant, sleep};

/// The fields that only a change of an existing VM can set.
const START_ORDER: [&str; 4] = ["after", "wait_seconds", "ready", "ready_delay_seconds"];
/// The state's value for a secret that somebody else has changed.
const CHANGED: &str = "(changed outside Terraform)";
/// Time that an apply waits for a VM to run. A VM that still waits then causes only a warning.
const START_TIMEOUT: Duration = Duration::from_secs(60);
const POLL_INTERVAL: Duration = Duration::from_millis(500);

// ---- decisions ---------------------------------------------------------------------------------------------

pub fn validate(config: &Value) -> Result<()> {
    if config["image"].is_null() && config["disk_size"].is_null() {
        return Err(
            Error::new("the VM has no first disk").hint("give `image`, or `disk_size` for an empty disk")
        );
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

/// Returns the name of a block's volume, if the VM is called `vm`.
fn volume_name(vm: &Value, label: &str, disk: &Value) -> String {
    disk["volume"].as_str().map_or_else(|| format!("{}-{label}", text(vm)), str::to_owned)
}

/// A disk that a plan takes from its VM.
struct Removal<'a> {
    label: &'a str,
    disk: &'a Value,
    /// True if the volume goes to the recycle bin, and false if it is only detached.
    deletes: bool,
}

/// Returns the disks of `prior` whose volumes no block of the plan names.
fn removed_disks<'a>(prior: &'a Value, planned: &Value) -> Vec<Removal<'a>> {
    // Volumes follow a rename, so both sides use the new name.
    let name = |(label, disk): (&String, &Value)| volume_name(&planned["name"], label, disk);
    let kept = Vec::from_iter(entries(&planned["disk"]).map(name));
    let removed = entries(&prior["disk"]).filter(|block| !kept.contains(&name(*block)));
    removed.map(|(label, disk)| Removal { label, disk, deletes: !disk["size"].is_null() }).collect()
}

/// Returns a warning for each disk that the plan deletes.
pub fn warnings(prior: &Value, planned: &Value) -> Vec<String> {
    let blocks = &planned["disk"];
    let is_open = blocks == UNKNOWN || entries(blocks).any(|(_, disk)| disk["volume"] == UNKNOWN);
    let verb = if is_open { "may move" } else { "moves" };
    let warning = |Removal { label, disk, .. }| {
        let volume = volume_name(&prior["name"], label, disk);
        format!("This plan {verb} disk {volume} of VM {} to the recycle bin.", text(&prior["name"]))
    };
    removed_disks(prior, planned).into_iter().filter(|removal| removal.deletes).map(warning).collect()
}

/// Pairs each wanted interface with an existing one: by its MAC address, or else with the next that nobody names.
pub fn pair_interfaces<'a>(
    wanted: &'a [Value],
    existing: &'a [Value],
) -> impl Iterator<Item = (&'a Value, Option<&'a Value>)> {
    let mut unnamed = existing.iter().filter(|it| wanted.iter().all(|block| block["mac"] != it["mac"]));
    wanted.iter().map(move |block| match block["mac"].as_str().filter(|mac| *mac != UNKNOWN) {
        Some(mac) => (block, existing.iter().find(|it| it["mac"] == mac)),
        None => (block, unnamed.next()),
    })
}

/// Returns the disks or interfaces that are not on their way out.
fn attached(devices: &Value) -> impl Iterator<Item = &Value> {
    items(devices).iter().filter(|device| device["detaching"] != true && device["cloud_init"] != true)
}

/// Returns the disk that `disk_size` and `disk_bus` describe. The boot order does not affect the choice.
fn first_disk<'a>(state: &Value, vm: &'a Value) -> Option<&'a Value> {
    let has_block = |disk: &Value| {
        entries(&state["disk"]).any(|(label, block)| disk["volume"] == volume_name(&vm["name"], label, block))
    };
    let own = attached(&vm["disks"]).filter(|disk| disk["outlives_vm"] != true && !has_block(disk));
    own.min_by_key(|disk| disk["volume"] != vm["name"])
}

/// Returns the value that a setting has from the next start on.
fn next<'a>(device: &'a Value, setting: &str) -> &'a Value {
    device.get(format!("pending_{setting}")).filter(|value| !value.is_null()).unwrap_or(&device[setting])
}

/// Gives the API's VM the form of the resource. `prior` is null for an import, which gets a block for every device.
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
    view["addresses"] = attached(&vm["interfaces"]).flat_map(|it| items(&it["addresses"])).cloned().collect();
    view["cloud_init"] = cloud_init;

    let first = first_disk(prior, &vm).unwrap_or(&Value::Null);
    view["disk_size"] = first["size"].clone();
    view["disk_bus"] = next(first, "bus").clone();
    view["pool"] = first["pool"].clone();
    view["copies"] = first["copies"].clone();

    let blocks = if prior.is_null() { blocks_for_import(&vm, first) } else { prior["disk"].clone() };
    let disk = |(label, block): (&String, &Value)| {
        let disk =
            attached(&vm["disks"]).find(|disk| disk["volume"] == volume_name(&vm["name"], label, block))?;
        let size = if block["size"].is_null() { &Value::Null } else { &disk["size"] };
        Some((label.clone(), json!({ "size": size, "volume": block["volume"], "bus": next(disk, "bus") })))
    };
    view["disk"] = entries(&blocks).filter_map(disk).collect();

    let existing = interfaces(&vm);
    let mut ordered =
        Vec::from_iter(pair_interfaces(items(&prior["interface"]), &existing).filter_map(|(_, it)| it));
    let others = Vec::from_iter(existing.iter().filter(|it| !ordered.contains(it)));
    ordered.extend(others);
    view["interface"] = ordered.into_iter().cloned().collect();
    view
}

/// Makes a secret of cloud-init's data differ from the configuration, if the cluster's `live` data shows a change.
pub fn mark_changed_secrets(state: &mut Value, live: &Value) {
    let Some(has_password) = live["has_password"].as_bool().filter(|_| state.is_object()) else { return };
    if has_password == state["password_hash"].is_null() {
        state["password_hash"] = CHANGED.into();
    }
    let hash = state["user_data"].as_str().map(|data| hex(digest(&SHA256, data.as_bytes()).as_ref()));
    if hash.as_deref() != live["user_data_sha256"].as_str() {
        state["user_data"] = CHANGED.into();
    }
}

fn blocks_for_import(vm: &Value, first: &Value) -> Value {
    let prefix = format!("{}-", text(&vm["name"]));
    let block = |disk: &Value| {
        let volume = text(&disk["volume"]);
        match volume.strip_prefix(&prefix) {
            _ if disk["outlives_vm"] == true => (volume.clone(), json!({ "volume": volume })),
            Some(label) => (label.to_owned(), json!({ "size": disk["size"] })),
            None => (volume.clone(), json!({ "volume": volume, "size": disk["size"] })),
        }
    };
    attached(&vm["disks"]).filter(|disk| *disk != first).map(block).collect()
}

/// Returns the VM's interfaces in the form of blocks.
fn interfaces(vm: &Value) -> Vec<Value> {
    let block = |interface: &Value| {
        let mut view = interface.clone();
        view["model"] = next(interface, "model").clone();
        view["allow"] = interface["allowed"].clone();
        plan::refreshed(INTERFACE, &Value::Null, &view)
    };
    attached(&vm["interfaces"]).map(block).collect()
}

/// Returns the part of an interface that the request for a new one takes.
fn new_interface(block: &Value) -> Value {
    let mut body = plan::request(INTERFACE, block);
    body.retain(|name, _| name != "rate" && name != "allow");
    body.into()
}

/// Turns the generic body of a creation into the API's. [`converge`] adds the rest.
pub fn adapt_creation(planned: &Value, body: &mut Map<String, Value>) {
    let later = ["running", "shutdown_seconds", "disk", "interface"];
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
    let cloud_init = body.remove("cloud_init");
    body.retain(|name, _| {
        !["running", "disk", "interface", "disk_size", "disk_bus"].contains(&name.as_str())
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
        let lower = body.get("copies").is_some_and(|copies| copies.as_u64() < current["copies"].as_u64());
        body.insert("lower".into(), lower.into());
        body.insert("overcommit".into(), planned["overcommit"].clone());
        session.change(Method::PATCH, &path, body).await?;
    }

    let vm = require(session, &VM, prior).await?;
    converge_disks(session, prior, planned, &vm).await?;
    converge_interfaces(session, items(&planned["interface"]), &vm).await?;
    if let Some(data) = cloud_init {
        session.change(Method::PUT, &format!("{path}/cloud-init"), data).await?;
    }

    if planned["running"] == true {
        start(session, prior).await?;
    }
    Ok(())
}

async fn converge_disks(session: &Session<'_>, prior: &Value, planned: &Value, vm: &Value) -> Result<()> {
    let disks = format!("{}/disks", path_of(&VM, vm));
    let find = |volume: &Value| attached(&vm["disks"]).find(|disk| disk["volume"] == *volume);

    if let Some(first) = first_disk(prior, vm) {
        change_disk(session, &disks, first, &planned["disk_size"], &planned["disk_bus"]).await?;
    }

    for (label, block) in entries(&planned["disk"]) {
        let volume = volume_name(&vm["name"], label, block).into();
        if let Some(disk) = find(&volume) {
            change_disk(session, &disks, disk, &block["size"], &block["bus"]).await?;
        } else {
            let bus = Some(&block["bus"]).filter(|bus| *bus != UNKNOWN);
            let body = json!({ "volume": volume, "size": bytes(&block["size"]), "bus": bus });
            session.change(Method::POST, &disks, body).await?;
        }
    }

    // Removals come last, so that an apply that fails has deleted nothing.
    for Removal { label, disk, deletes } in removed_disks(prior, planned) {
        let volume = volume_name(&vm["name"], label, disk).into();
        if let Some(disk) = find(&volume) {
            let delete = deletes && disk["outlives_vm"] != true;
            remove_device(session, &format!("{disks}/{}?delete={delete}", escaped(&volume))).await?;
        }
    }
    Ok(())
}

async fn change_disk(
    session: &Session<'_>,
    disks: &str,
    disk: &Value,
    size: &Value,
    bus: &Value,
) -> Result<()> {
    let volume = escaped(&disk["volume"]);
    if bytes(size) > bytes(&disk["size"]) {
        resize(session, &format!("/v1/volumes/{volume}"), size).await?;
    }
    if bus.is_string() && bus != UNKNOWN && bus != next(disk, "bus") {
        session.change(Method::PATCH, &format!("{disks}/{volume}"), json!({ "bus": bus })).await?;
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

    for surplus in existing.iter().filter(|it| pairs.iter().all(|(_, paired)| *paired != Some(*it))) {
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

async fn remove_device(session: &Session<'_>, path: &str) -> Result<()> {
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
    if vm["state"] != "running" {
        let reason = vm["reason"].as_str().unwrap_or("see `holdfast vm show`");
        session.warn(format!("VM {name} is {}: {reason}.", text(&vm["state"])));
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
