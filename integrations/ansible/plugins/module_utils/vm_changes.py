"""Compares a VM with the options of the module `vm`, and plans the requests that make them equal.

A view has what the module manages, as it will be after the VM's next start. The diff shows two views.
A step is a function that takes the VM's revision, and sends one request. All refusals come before the first step.
"""

from copy import deepcopy
from hashlib import sha256
from urllib.parse import quote

from .api import Failure, by_id, by_name

# The options that have the same name and value in the API's requests and answers.
SETTINGS = {
    "cpus": {"type": "int"},
    "cores_per_socket": {"type": "int"},
    "cpu": {"type": "str"},
    "memory": {"type": "bytes"},
    "uefi": {"type": "bool"},
    "secure_boot": {"type": "bool"},
    "tpm": {"type": "bool"},
    "windows": {"type": "bool"},
    "boot": {"type": "list", "elements": "str", "choices": ["disk", "cdrom", "network"]},
    "cdroms": {"type": "list", "elements": "str"},
    "high_availability": {"type": "bool"},
    "priority": {"type": "int"},
    "freeze": {"type": "bool"},
    "tags": {"type": "list", "elements": "str"},
    "note": {"type": "str"},
}
# The fields of a view of cloud-init data.
LOGIN = ("user", "ssh_keys", "has_password", "user_data_sha256")
ADDRESSES = ("ip", "gateway", "name_servers")


def given(options, names):
    return {name: options[name] for name in names if options.get(name) is not None}


def settings_of(vm):
    settings = given({**vm, **(vm.get("pending_config") or {})}, SETTINGS)
    return {**settings, "tags": sorted(vm.get("tags", [])), "note": vm.get("note", "")}


def disks_of(vm):
    return [disk for disk in vm["disks"] if not disk["detaching"] and not disk.get("cloud_init")]


def interfaces_of(vm):
    return [interface for interface in vm["interfaces"] if not interface["detaching"]]


def view_of_cloud_init(data):
    """Returns the data of a task or of the API without its secrets, and without empty fields."""
    data = {**data, "ssh_keys": [key.strip() for key in data.get("ssh_keys") or []]}
    if data.get("password_hash"):
        data["has_password"] = True
    if data.get("user_data"):
        data["user_data_sha256"] = sha256(data["user_data"].encode()).hexdigest()
    return {name: data[name] for name in LOGIN + ADDRESSES if data.get(name)}


def view_of(run, vm):
    view = {"name": vm["name"], **settings_of(vm)}
    view["disks"] = {disk["volume"]: {"size": disk["size"], "bus": disk.get("pending_bus") or disk["bus"]} for disk in disks_of(vm)}
    view["networks"] = sorted(interface["network"] for interface in interfaces_of(vm))
    if run.params["cloud_init"] is not None:
        view["cloud_init"] = view_of_cloud_init(run.api.get(f"{by_id('vms', vm)}/cloud-init"))
    return view


def view_of_new(wanted):
    view = given(wanted, ["name", "image", "disk_size", "networks", *SETTINGS])
    view["disks"] = {disk["volume"]: given(disk, ["size", "bus"]) for disk in wanted["disks"] or [] if disk["state"] == "attached"}
    view["power"] = "running" if wanted["state"] == "running" else "stopped"
    if wanted["cloud_init"] is not None:
        view["cloud_init"] = view_of_cloud_init(wanted["cloud_init"])
    return view


def plan(run, vm, before):
    """Returns the steps, and the view after them."""
    after = deepcopy(before)
    parts = (plan_settings, plan_disks, plan_networks, plan_cloud_init)
    return [step for part in parts for step in part(run, vm, after)], after


def step(run, method, path, body=None, has_dry_run=True):
    return lambda revision: run.change(method, path, body, revision=revision, has_dry_run=has_dry_run)


def plan_settings(run, vm, view):
    body = {name: value for name, value in given(run.params, SETTINGS).items() if value != view.get(name)}
    if not body:
        return

    # The dry run shows what the cluster makes of the values: it rounds the memory, for example.
    body["overcommit"] = run.params["overcommit"]
    path = by_id("vms", vm)
    predicted = run.api.request("PATCH", path, body, {"dry_run": True}, vm["revision"])
    if settings_of(predicted) == settings_of(vm):
        return

    if predicted.get("losses") and not run.params["accept_losses"]:
        losses = " ".join(predicted["losses"])
        raise Failure(f"{vm['name']} was not changed. {losses} Set accept_losses if that is intended.", "losses")
    view.update(settings_of(predicted))
    yield step(run, "PATCH", path, body)


def system_disk(run, vm):
    """Returns the name of the disk that was created with the VM. The boot order may have changed since."""
    listed = [disk["volume"] for disk in run.params["disks"] or []]
    names = [disk["volume"] for disk in disks_of(vm) if disk["volume"] not in listed]
    if vm["name"] in names:
        return vm["name"]
    if len(names) != 1:
        raise Failure(f"disk_size does not say which disk of {vm['name']} it means. Give its volume and its size in disks.")
    return names[0]


def plan_disks(run, vm, view):
    wanted = list(run.params["disks"] or [])
    if run.params["disk_size"] is not None:
        wanted.append({"volume": system_disk(run, vm), "size": run.params["disk_size"], "bus": None, "state": "attached"})

    for disk in wanted:
        name = disk["volume"]
        path = f"{by_id('vms', vm)}/disks/{quote(name, safe='')}"
        present = view["disks"].get(name)

        if disk["state"] == "detached":
            if view["disks"].pop(name, None):
                yield step(run, "DELETE", path, has_dry_run=False)
        elif not present:
            view["disks"][name] = given(disk, ["size", "bus"])
            placement = given(run.params, ["pool", "copies"]) if disk["size"] else {}
            yield step(run, "POST", f"{by_id('vms', vm)}/disks", {**given(disk, ["volume", "size", "bus"]), **placement})
        else:
            if disk["bus"] not in (None, present["bus"]):
                present["bus"] = disk["bus"]
                yield step(run, "PATCH", path, {"bus": disk["bus"]})
            if disk["size"] not in (None, present["size"]):
                yield from plan_growth(run, name, disk["size"], present)


def plan_growth(run, name, size, view):
    if size < view["size"]:
        raise Failure(f"Disk {name} has {view['size']} bytes, and cannot shrink to {size}. Raise the size in the task.", "shrink")

    volume = run.api.get(by_name("volumes", name))
    view["size"] = size
    resize = step(run, "POST", f"{by_id('volumes', volume)}/resize", {"size": size})

    def grow(_vm_revision):
        return resize(volume["revision"])

    yield grow


def plan_networks(run, vm, view):
    if run.params["networks"] is None:
        return
    path = f"{by_id('vms', vm)}/interfaces"
    view["networks"] = sorted(run.params["networks"])

    # An interface that is on a wanted network stays. The others move, so that the guest keeps their MAC addresses.
    missing = list(run.params["networks"])
    surplus = []
    for interface in interfaces_of(vm):
        if interface["network"] in missing:
            missing.remove(interface["network"])
        else:
            surplus.append(interface["mac"])

    for network in missing:
        if surplus:
            yield step(run, "PATCH", f"{path}/{surplus.pop(0)}", {"network": network})
        else:
            yield step(run, "POST", path, {"network": network})
    for mac in surplus:
        yield step(run, "DELETE", f"{path}/{mac}", has_dry_run=False)


def plan_cloud_init(run, vm, view):
    if run.params["cloud_init"] is None:
        return
    path = f"{by_id('vms', vm)}/cloud-init"
    body = given(run.params["cloud_init"], run.params["cloud_init"])
    stored = view["cloud_init"]
    wanted = view_of_cloud_init(body)

    # A task without a login leaves the login alone, which may come from a template.
    keeps_login = not any(name in wanted for name in LOGIN)
    if keeps_login:
        wanted.update(given(stored, LOGIN))

    if not run.params["update_cloud_init"]:
        if wanted != stored:
            run.warn([f"{vm['name']} keeps its cloud-init data, which differs from the task. Set update_cloud_init to replace it."])
        return
    # The API does not return a password's hash, so only the request shows whether that differs.
    if wanted == stored and "password_hash" not in body:
        return

    if keeps_login:
        if stored.get("has_password"):
            raise Failure(f"The new cloud-init data of {vm['name']} would lack its password. Give user and password_hash.", "losses")
        body.update(given(stored, ["user", "ssh_keys"]))
        if "user_data_sha256" in stored:
            body.update(run.api.get(f"{path}/user-data"))
    view["cloud_init"] = wanted

    def replace(revision):
        if wanted != stored:
            return run.change("PUT", path, body, revision=revision, has_dry_run=False)
        if run.check_mode:
            return None
        earlier = run.api.get(path)
        answer = run.api.request("PUT", path, body, revision=revision)
        run.result["changed"] |= answer["instance_id"] != earlier["instance_id"]
        return answer

    yield replace
