//! The disks of a VM.
//!
//! A block is tied to its volume by the volume's ID, which the state records. Names only serve to find a volume for a
//! block that has none. [`removed`] selects the disks for removal, both for the plan's warning and for the apply. A disk
//! that no block has ever had is left alone.

use crate::client::{Session, escaped};
use crate::copies;
use crate::error::{Error, Result};
use crate::kinds::VM;
use crate::model::{UNKNOWN, bytes, entries, is_known, items, text};
use crate::objects::{find, path_of, resize};
use crate::vm::{next, remove_device};
use hyper::Method;
use serde_json::{Map, Value, json};
use std::collections::BTreeMap;

/// The values of a block's `status`. A plan always asks for the first.
pub const ATTACHED: &str = "attached";
const DETACHING: &str = "detaching";
const DETACHED: &str = "detached";
const DELETED: &str = "deleted";

/// The limits of a disk, as the API and a block call them.
const LIMITS: [&str; 2] = ["iops_limit", "bandwidth_limit"];
/// The fields of a VM that describe its first disk, each with its name in a block.
pub const FIRST_DISK: [(&str, &str); 4] = [
    ("disk_size", "size"),
    ("disk_bus", "bus"),
    ("disk_iops_limit", "iops_limit"),
    ("disk_bandwidth_limit", "bandwidth_limit"),
];

// ---- decisions ---------------------------------------------------------------------------------------------

/// Returns the name that a block asks for, if the VM is called `vm`.
fn wanted_name(vm: &Value, label: &str, block: &Value) -> String {
    block["volume"].as_str().map_or_else(|| format!("{}-{label}", text(vm)), str::to_owned)
}

/// Returns true if `name` is one that the cluster gives a VM's own volume when `wanted` is taken, such as `web-2-alt`.
fn is_fallback(name: &Value, wanted: &str) -> bool {
    let rest = name.as_str().and_then(|name| name.strip_prefix(wanted));
    rest.is_some_and(|rest| rest.trim_end_matches(|c: char| c.is_ascii_digit()) == "-alt")
}

/// Returns the block of `prior` whose volume a block of the plan means.
fn predecessor<'a>(prior: &'a Value, planned: &Value, label: &str, block: &Value) -> Option<&'a Value> {
    let namesake = prior["disk"].get(label).filter(|old| old["volume"] == block["volume"]);
    let names = [prior, planned].map(|vm| wanted_name(&vm["name"], label, block));
    let is_meant = |old: &&Value| {
        let is_spelt_alike = is_known(&block["volume"]) && old["volume"] == block["volume"];
        // A volume that is named after the VM follows a rename.
        let suffix = old["name"].as_str().and_then(|name| name.strip_prefix(&text(&prior["name"])));
        let follower = suffix.map(|suffix| format!("{}{suffix}", text(&planned["name"])));
        is_spelt_alike || old["name"] == names[0] || follower.as_ref() == Some(&names[1])
    };
    // An import labels a disk after its volume, with any suffix.
    let stands_in = |(old_label, old): &(&String, &Value)| {
        let is_free = planned["disk"].get(old_label).is_none() && old["outlives_vm"] != true;
        is_free && block["volume"].is_null() && is_fallback(&old["name"], &names[0])
    };
    namesake
        .or_else(|| entries(&prior["disk"]).map(|(_, old)| old).find(is_meant))
        .or_else(|| entries(&prior["disk"]).find(stands_in).map(|(_, old)| old))
}

/// Gives each block of a plan its volume, and returns the warnings. `prior` is null for a new VM.
pub fn plan(prior: &Value, planned: &mut Value) -> Result<Vec<String>> {
    let vm = text(&prior["name"]);
    let is_renamed = prior["name"] != planned["name"];
    let mut warnings = Vec::new();

    for (label, mut block) in entries(&planned["disk"].clone()).map(|(label, it)| (label, it.clone())) {
        // With `ignore_changes`, the configuration is a copy of the state.
        if !block.is_object() || block["status"] != ATTACHED {
            continue;
        }
        let old = predecessor(prior, planned, label, &block).unwrap_or(&Value::Null);
        let name = text(&old["name"]);
        let is_attached = old["status"] == ATTACHED;
        let exists = !old.is_null() && old["status"] != DELETED;

        let carried = |field: &str, is_kept| if is_kept { old[field].clone() } else { UNKNOWN.into() };
        block["volume_id"] = carried("volume_id", exists);
        block["name"] = carried("name", exists && !is_renamed);
        block["outlives_vm"] = carried("outlives_vm", is_attached);
        if is_attached {
            check_ownership(&vm, &name, &block, old)?;
        }

        let is_own = !block["size"].is_null();
        if old["status"] == DELETED && is_own {
            warnings.push(format!(
                "Disk {name} of VM {vm} was deleted, and this plan creates an empty one. To get its data back \
                 instead, run `holdfast bin restore {name}` and plan again."
            ));
        } else if old["status"] == DETACHED && is_own {
            warnings.push(format!(
                "Disk {name} was detached from VM {vm}. This plan attaches it again, and it then outlives the VM."
            ));
        }
        planned["disk"][label] = block;
    }

    let blocks = &planned["disk"];
    let is_open =
        blocks == UNKNOWN || entries(blocks).any(|(_, it)| it == UNKNOWN || it["volume"] == UNKNOWN);
    let verb = if is_open { "may move" } else { "moves" };
    let kept = Vec::from_iter(entries(blocks).map(|(_, block)| &block["volume_id"]));
    for old in removed(prior, &kept).filter(|old| is_deleted_with_block(old)) {
        warnings.push(format!("This plan {verb} disk {} of VM {vm} to the recycle bin.", text(&old["name"])));
    }
    Ok(warnings)
}

/// Refuses a block without a size for a disk that is deleted with its VM. Such a block promises the opposite.
fn check_ownership(vm: &str, name: &str, block: &Value, disk: &Value) -> Result<()> {
    if !block["size"].is_null() || disk["outlives_vm"] == true {
        return Ok(());
    }
    Err(Error::new(format!("disk {name} is deleted with VM {vm}, so its block needs `size`")).hint(format!(
        "give `size`; to let the volume outlive the VM, detach it with `holdfast vm disk rm {vm} {name}` and apply again"
    )))
}

/// Returns the blocks of `prior` whose volumes the VM still has, and whose IDs are not among `kept`.
fn removed<'a>(prior: &'a Value, kept: &[&Value]) -> impl Iterator<Item = &'a Value> {
    let is_there = |old: &&Value| old["status"] == ATTACHED || old["status"] == DETACHING;
    let blocks = entries(&prior["disk"]).map(|(_, old)| old);
    blocks.filter(is_there).filter(move |old| !kept.contains(&&old["volume_id"]))
}

/// Returns true if the removal of a block moves its volume to the recycle bin, and false if it only detaches it.
fn is_deleted_with_block(block: &Value) -> bool {
    !block["size"].is_null() && block["outlives_vm"] != true
}

/// Returns a limit of the API's disk, or 0 for none.
fn limit(disk: &Value, name: &str) -> u64 {
    disk[name].as_u64().unwrap_or(0)
}

fn data_disks(vm: &Value) -> impl Iterator<Item = &Value> {
    items(&vm["disks"]).iter().filter(|disk| disk["cloud_init"] != true)
}

fn with_id<'a>(vm: &'a Value, id: &Value) -> Option<&'a Value> {
    data_disks(vm).find(|disk| disk["volume_id"] == *id)
}

/// Returns the VM's disk for each block that has one: by its ID, or else by a name that no other block has taken.
fn pair<'a>(blocks: &'a Value, vm: &'a Value) -> BTreeMap<&'a str, &'a Value> {
    let by_id =
        entries(blocks).filter_map(|(label, it)| Some((label.as_str(), with_id(vm, &it["volume_id"])?)));
    let mut pairs = BTreeMap::from_iter(by_id);

    // Exact names come first.
    for allows_suffix in [false, true] {
        for (label, block) in entries(blocks) {
            let wanted = wanted_name(&vm["name"], label, block);
            let fits = |disk: &&Value| {
                let may_differ = allows_suffix && block["volume"].is_null() && disk["outlives_vm"] != true;
                disk["volume"] == wanted || may_differ && is_fallback(&disk["volume"], &wanted)
            };
            let free = data_disks(vm).filter(fits).find(|disk| !pairs.values().any(|taken| taken == disk));
            if let Some(disk) = free {
                pairs.entry(label).or_insert(disk);
            }
        }
    }
    pairs
}

/// Returns the disk that `disk_size` and `disk_bus` describe. The boot order does not affect the choice.
fn first_disk<'a>(state: &'a Value, vm: &'a Value) -> Option<&'a Value> {
    let pairs = pair(&state["disk"], vm);
    let free = data_disks(vm).filter(|disk| !pairs.values().any(|taken| taken == disk));
    if is_known(&state["disk_id"]) {
        // A volume with the VM's name can take the place of a lost first disk. No other disk may.
        return with_id(vm, &state["disk_id"]).or_else(|| { free }.find(|it| it["volume"] == vm["name"]));
    }
    let own = free.filter(|disk| disk["outlives_vm"] != true && disk["detaching"] != true);
    own.min_by_key(|disk| disk["volume"] != vm["name"])
}

/// Adds the fields for disks to the `view` of a VM from [`identify`]. `prior` is null for an import.
pub fn add_to_view(view: &mut Value, prior: &Value, vm: &Value) {
    let first = first_disk(prior, vm).unwrap_or(&Value::Null);
    if first.is_null() {
        for field in FIRST_DISK.map(|(field, _)| field).into_iter().chain(["disk_id", "copies"]) {
            view[field] = Some(&prior[field]).filter(|it| is_known(it)).cloned().into();
        }
    } else {
        view["disk_id"] = first["volume_id"].clone();
        view["disk_size"] = first["size"].clone();
        view["disk_bus"] = next(first, "bus").clone();
        LIMITS.iter().for_each(|name| view[format!("disk_{name}")] = limit(first, name).into());
        view["copies"] = first["copies"].clone();
    }
    view["pool"] = first["pool"].clone();

    let blocks = if prior.is_null() { blocks_for_import(vm, first) } else { prior["disk"].clone() };
    let pairs = pair(&blocks, vm);
    let show = |(label, block): (&String, &Value)| {
        let mut block = block.clone();
        let size = if let Some(disk) = pairs.get(label.as_str()) {
            block["volume_id"] = disk["volume_id"].clone();
            block["name"] = disk["volume"].clone();
            block["bus"] = next(disk, "bus").clone();
            LIMITS.iter().for_each(|name| block[name] = limit(disk, name).into());
            block["outlives_vm"] = (disk["outlives_vm"] == true).into();
            block["status"] = if disk["detaching"] == true { DETACHING } else { ATTACHED }.into();
            disk["size"].clone()
        } else if let Some(volume) = vm["detached"].get(text(&block["volume_id"])) {
            block["name"] = volume["name"].clone();
            block["status"] = DETACHED.into();
            volume["size"].clone()
        } else if is_known(&block["volume_id"]) {
            block["status"] = DELETED.into();
            block["size"].clone()
        } else {
            return None;
        };
        if !block["size"].is_null() {
            block["size"] = size;
        }
        Some((label.clone(), block))
    };
    view["disk"] = entries(&blocks).filter_map(show).collect();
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
    data_disks(vm).filter(|disk| *disk != first && disk["detaching"] != true).map(block).collect()
}

/// Returns the disks to which `copies` applies: those that are deleted with the VM, or that the resource has created.
/// The first disk comes last, because it tells a repeated apply whether the change is complete.
pub fn own_disks<'a>(state: &'a Value, vm: &'a Value) -> Vec<&'a Value> {
    let first = first_disk(state, vm);
    let pairs = pair(&state["disk"], vm);
    let has_size =
        |disk: &Value| pairs.iter().any(|(label, it)| *it == disk && !state["disk"][label]["size"].is_null());
    let others = items(&vm["disks"]).iter().filter(|disk| Some(*disk) != first);
    others.filter(|disk| disk["outlives_vm"] != true || has_size(disk)).chain(first).collect()
}

// ---- requests ----------------------------------------------------------------------------------------------

/// Adds `volume_id` to each disk of the API's VM. `detached` gets the volumes of `state` that exist elsewhere, by ID.
pub async fn identify(session: &Session<'_>, state: &Value, mut vm: Value) -> Result<Value> {
    for disk in vm["disks"].as_array_mut().into_iter().flatten().filter(|disk| disk["cloud_init"] != true) {
        let volume = session.get(&format!("/v1/volumes/{}", escaped(&disk["volume"]))).await?;
        disk["volume_id"] = text(&volume["id"]).into();
    }

    let mut detached = Map::new();
    for id in entries(&state["disk"]).map(|(_, block)| &block["volume_id"]) {
        if is_known(id)
            && with_id(&vm, id).is_none()
            && let Some(volume) = find(session, &format!("/v1/volumes/id:{}", escaped(id))).await?
        {
            detached.insert(text(id), json!({ "name": volume["name"], "size": volume["size"] }));
        }
    }
    vm["detached"] = detached.into();
    Ok(vm)
}

/// Warns if the first disk of the refreshed `state` is missing. An apply cannot bring it back.
pub fn warn_of_first_disk(session: &Session<'_>, state: &Value, vm: &Value) {
    if is_known(&state["disk_id"]) && first_disk(state, vm).is_none() {
        let name = text(&vm["name"]);
        session.warn(format!(
            "VM {name} has lost its first disk. Attach it with `holdfast vm disk add {name} --volume VOLUME`, \
             after `holdfast bin restore` if it was deleted."
        ));
    }
}

/// Attaches, creates and changes the disks of the plan. `vm` is from [`identify`].
pub async fn converge(session: &Session<'_>, planned: &Value, vm: &Value) -> Result<()> {
    if let Some(first) = first_disk(planned, vm) {
        let block = Value::from_iter(FIRST_DISK.map(|(field, name)| (name, planned[field].clone())));
        change(session, vm, first, &block).await?;
    }

    let pairs = pair(&planned["disk"], vm);
    for (label, block) in entries(&planned["disk"]).filter(|(_, block)| block["status"] == ATTACHED) {
        let disk = match pairs.get(label.as_str()) {
            Some(&disk) if disk["detaching"] != true => {
                check_ownership(&text(&vm["name"]), &text(&disk["volume"]), block, disk)?;
                disk.clone()
            }
            // The cluster withdraws the detachment, and the deletion that would follow it.
            Some(disk) => attach(session, vm, json!({ "volume": disk["volume"] })).await?,
            None => attach(session, vm, addition(session, vm, label, block).await?).await?,
        };
        change(session, vm, &disk, block).await?;
    }
    Ok(())
}

/// Returns the request that gives a block its disk. It creates a volume only if the plan has said so.
async fn addition(session: &Session<'_>, vm: &Value, label: &str, block: &Value) -> Result<Value> {
    let bus = Some(&block["bus"]).filter(|bus| is_known(bus));
    if is_known(&block["volume_id"]) {
        let gone =
            || Error::new(format!("the volume of disk {label:?} was deleted meanwhile")).hint("plan again");
        let volume = vm["detached"].get(text(&block["volume_id"])).ok_or_else(gone)?;
        return Ok(json!({ "volume": volume["name"], "bus": bus }));
    }

    let name = wanted_name(&vm["name"], label, block);
    let exists = find(session, &format!("/v1/volumes/{}", escaped(&name.as_str().into()))).await?.is_some();
    match (exists, bytes(&block["size"])) {
        (true, Some(_)) => {
            Err(Error::new(format!("disk {label:?} needs a new volume, but the name {name} is taken"))
                .hint("give the block another label, or a free name as `volume`"))
        }
        (false, None) => Err(Error::new(format!("volume {name} of disk {label:?} does not exist"))
            .hint(format!("correct `volume`, or run `holdfast bin restore {name}` if it was deleted"))),
        (_, size) => Ok(json!({ "volume": name, "size": size, "bus": bus })),
    }
}

/// Sends a request for a disk, and returns the disk.
async fn attach(session: &Session<'_>, vm: &Value, body: Value) -> Result<Value> {
    let after = session.change(Method::POST, &format!("{}/disks", path_of(&VM, vm)), body.clone()).await?;
    let disk = data_disks(&after).find(|disk| disk["volume"] == body["volume"]).cloned();
    disk.ok_or_else(|| Error::new(format!("disk {} was removed at once", body["volume"])).hint("plan again"))
}

async fn change(session: &Session<'_>, vm: &Value, disk: &Value, block: &Value) -> Result<()> {
    let volume = escaped(&disk["volume"]);
    if bytes(&block["size"]) > bytes(&disk["size"]) {
        resize(session, &format!("/v1/volumes/{volume}"), &block["size"]).await?;
    }

    let mut body = Map::new();
    if is_known(&block["bus"]) && block["bus"] != *next(disk, "bus") {
        body.insert("bus".into(), block["bus"].clone());
    }
    for name in LIMITS {
        let wanted = bytes(&block[name]).filter(|wanted| *wanted != limit(disk, name));
        body.extend(wanted.map(|wanted| (name.into(), wanted.into())));
    }
    if !body.is_empty() {
        session.change(Method::PATCH, &format!("{}/disks/{volume}", path_of(&VM, vm)), body).await?;
    }
    Ok(())
}

/// Gives the VM's own volumes the planned copies. None loses a copy unless the plan has warned of that.
pub async fn change_copies(session: &Session<'_>, prior: &Value, planned: &Value, vm: &Value) -> Result<()> {
    let copies = &planned["copies"];
    let lower = copies.as_u64() < prior["copies"].as_u64();
    let mut own = own_disks(planned, vm);
    own.retain(|disk| lower || disk["copies"].as_u64() <= copies.as_u64());

    // Only the request for the whole VM reaches the volume of the firmware, which the API does not name.
    if own.len() == items(&vm["disks"]).len() {
        return copies::set(session, &path_of(&VM, vm), copies, lower).await;
    }
    for disk in own {
        copies::set(session, &copies::path_of_volume(&disk["volume"]), copies, lower).await?;
    }
    if vm["uefi"] == true {
        let name = text(&vm["name"]);
        session.warn(format!(
            "The volume with the UEFI variables of VM {name} keeps its copies. Change them with `holdfast volume set`."
        ));
    }
    Ok(())
}

/// Removes the disks whose blocks are gone. It fails for as long as the guest holds one.
pub async fn remove(session: &Session<'_>, prior: &Value, planned: &Value, vm: &Value) -> Result<()> {
    let pairs = pair(&planned["disk"], vm);
    let kept = Vec::from_iter(pairs.values().map(|disk| &disk["volume_id"]));
    for old in removed(prior, &kept) {
        if let Some(disk) = with_id(vm, &old["volume_id"]) {
            let delete = is_deleted_with_block(old) && disk["outlives_vm"] != true;
            let path = format!("{}/disks/{}?delete={delete}", path_of(&VM, vm), escaped(&disk["volume"]));
            remove_device(session, &path).await?;
        }
    }
    Ok(())
}
