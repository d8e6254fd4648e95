"""Compares a VM with the options of the module `vm`, and plans the requests that make them equal.

A view has what the module manages, as it will be after the VM's next start. The diff shows two views.
A device whose removal is pending is still in the view, because the guest still has it.
A step is a function that takes the VM's revision, and sends one request. All refusals come before the first step.
"""

import ipaddress
import re
from base64 import b64decode
from copy import deepcopy
from hashlib import sha256
from urllib.parse import quote

from .api import MARK, Failure, by_id, by_name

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
    return [disk for disk in vm["disks"] if not disk.get("cloud_init")]


def canonical(text):
    """Returns an IP address, with or without a prefix length, in one spelling. Other text is left for the API to refuse."""
    address, slash, prefix = text.partition("/")
    try:
        return f"{ipaddress.ip_address(address)}{slash}{int(prefix) if slash else ''}"
    except ValueError:
        return text


def cloud_init_request(options):
    """Returns the cloud-init data of a task for the API, which takes each key as one line without its end."""
    body = given(options, options)
    if "ssh_keys" in body:
        text = "\n".join(body["ssh_keys"]).replace(MARK, "").replace("\t", " ")
        text = re.sub(r"(?s)---- BEGIN SSH2 PUBLIC KEY ----(.*?)---- END SSH2 PUBLIC KEY ----", putty_key, text)
        body["ssh_keys"] = [line.strip() for line in text.splitlines() if line.strip() and not line.startswith("#")]
    return body


def putty_key(block: re.Match) -> str:
    """Returns a key in the form of RFC 4716 as the line that the cluster stores. The cluster explains a damaged one."""
    lines = re.sub(r"\\\r?\n", "", block[1]).splitlines()
    encoded = "".join(line.strip() for line in lines if ":" not in line)
    comment = "".join(line.partition(":")[2] for line in lines if line.lower().startswith("comment:"))
    try:
        key = b64decode(encoded)
        return " ".join([key[4 : 4 + key[3]].decode(), encoded, comment.strip().strip('"')])
    except (ValueError, IndexError):
        return block[0]


def view_of_cloud_init(data):
    """Returns the data of a request or of an answer without its secrets, and without empty fields."""
    data = {**data, "ssh_keys": [key.strip() for key in data.get("ssh_keys") or []]}
    data["name_servers"] = [canonical(address) for address in data.get("name_servers") or []]
    data.update({name: canonical(address) for name, address in given(data, ["ip", "gateway"]).items()})
    if data.get("password_hash"):
        data["has_password"] = True
    if data.get("user_data"):
        data["user_data_sha256"] = sha256(data["user_data"].encode()).hexdigest()
    return {name: data[name] for name in LOGIN + ADDRESSES if data.get(name)}


def view_of_disk(disk):
    view = {"size": disk["size"], "bus": disk.get("pending_bus") or disk["bus"]}
    return {**view, "detaching": True} if disk["detaching"] else view


def view_of(run, vm):
    view = {"name": vm["name"], **settings_of(vm)}
    view["disks"] = {disk["volume"]: view_of_disk(disk) for disk in disks_of(vm)}
    view["networks"] = sorted(interface["network"] for interface in vm["interfaces"])
    if run.params["cloud_init"] is not None:
        view["cloud_init"] = view_of_cloud_init(run.api.get(f"{by_id('vms', vm)}/cloud-init"))
    return view


def view_of_new(wanted):
    view = given(wanted, ["name", "image", "disk_size", "networks", *SETTINGS])
    view["disks"] = {disk["volume"]: given(disk, ["size", "bus"]) for disk in wanted["disks"] or [] if disk["state"] == "attached"}
    view["power"] = "running" if wanted["state"] == "running" else "stopped"
    if wanted["cloud_init"] is not None:
        view["cloud_init"] = view_of_cloud_init(cloud_init_request(wanted["cloud_init"]))
    return view


def plan(run, vm, before):
    """Returns the steps, and the view after them."""
    after = deepcopy(before)
    parts = (plan_settings, plan_disks, plan_networks, plan_cloud_init)
    return [step for part in parts for step in part(run, vm, after)], after


def unfinished(wanted, vm):
    """Returns the devices of the task that the cluster has stored, and that the running guest does not have yet."""
    listed = [disk["volume"] for disk in wanted["disks"] or []]
    devices = [f"disk {disk['volume']}" for disk in vm["disks"] if disk["volume"] in listed and disk["attaching"]]
    if wanted["networks"] is not None:
        devices += [f"interface {it['mac']} on {it['network']}" for it in vm["interfaces"] if it["attaching"]]
    if wanted["cdroms"] is not None and vm["changing_cdroms"]:
        devices.append("the new content of its CD-ROM drives")
    return devices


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
    names = [disk["volume"] for disk in disks_of(vm) if disk["volume"] not in listed and not disk["detaching"]]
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

        # The request is repeated while the guest holds the disk, and fails again unless the guest releases it.
        if disk["state"] == "detached":
            if view["disks"].pop(name, None):
                yield step(run, "DELETE", path, has_dry_run=False)
            continue

        if name not in view["disks"]:
            yield plan_attachment(run, vm, disk, view)
        present = view["disks"][name]

        # Attaching the disk again withdraws its pending removal.
        if present.pop("detaching", False):
            yield step(run, "POST", f"{by_id('vms', vm)}/disks", {"volume": name})
        if disk["bus"] not in (None, present.get("bus")):
            present["bus"] = disk["bus"]
            yield step(run, "PATCH", path, {"bus": disk["bus"]})
        if disk["size"] not in (None, present.get("size")):
            yield from plan_growth(run, name, disk["size"], present)


def plan_attachment(run, vm, disk, view):
    """Returns the step that attaches the disk's volume, which it creates unless that exists."""
    name = disk["volume"]
    path = f"{by_id('vms', vm)}/disks"
    body = given(disk, ["volume", "bus"])
    view["disks"][name] = given(disk, ["size", "bus"])

    volume = run.api.find(by_name("volumes", name))
    if volume:
        # The cluster refuses a volume that another VM has, or that has clients.
        run.api.request("POST", path, body, {"dry_run": True}, vm["revision"])
        view["disks"][name]["size"] = volume["size"]
    elif disk["size"]:
        body.update(size=disk["size"], **given(run.params, ["pool", "copies"]))
    return step(run, "POST", path, body)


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
    leaving = []
    for interface in vm["interfaces"]:
        if interface["detaching"]:
            leaving.append(interface["mac"])
        elif interface["network"] in missing:
            missing.remove(interface["network"])
        else:
            surplus.append(interface["mac"])

    for network in missing:
        if surplus:
            yield step(run, "PATCH", f"{path}/{surplus.pop(0)}", {"network": network})
        else:
            yield step(run, "POST", path, {"network": network})
    for mac in surplus + leaving:
        yield step(run, "DELETE", f"{path}/{mac}", has_dry_run=False)


def plan_cloud_init(run, vm, view):
    if run.params["cloud_init"] is None:
        return
    path = f"{by_id('vms', vm)}/cloud-init"
    body = cloud_init_request(run.params["cloud_init"])
    stored = view["cloud_init"]
    wanted = view_of_cloud_init(body)
    # The cluster removes invisible characters from the start if the guest would stumble over them.
    visible = body.get("user_data", "").lstrip(MARK).lstrip()
    if sha256(visible.encode()).hexdigest() == stored.get("user_data_sha256"):
        wanted["user_data_sha256"] = stored["user_data_sha256"]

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
