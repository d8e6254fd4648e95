#!/usr/bin/python
"""Creates, changes and deletes a virtual machine."""

DOCUMENTATION = r"""
module: vm
short_description: Create, change or delete a virtual machine
description:
  - Creates a VM from an image or a template, and changes an existing one in place. It never replaces a VM.
  - An option that you omit stays as it is. A new VM takes it from its template, or from the cluster's defaults.
  - The module never restarts a guest. It returns C(restart_needed) if a change waits for the next start.
  - It needs a token with the role C(admin).
author: The Holdfast authors
extends_documentation_fragment: [holdfast.cluster.api]
options:
  name:
    description: The name of the VM.
    type: str
    required: true
  state:
    description:
      - C(present) leaves the power alone, so a new VM stays off. C(running) also starts the VM.
      - C(absent) moves a stopped VM and its own disks to the recycle bin.
    type: str
    choices: [present, running, absent]
    default: present
  image:
    description: The image or template of a new VM. It has no effect on an existing VM.
    type: str
  pool:
    description: The pool for the disks that the module creates.
    type: str
  copies:
    description: The number of copies of the disks that the module creates.
    type: int
  full_copy:
    description: Copy the image for a new VM, instead of cloning it.
    type: bool
  cpus:
    description: The number of CPUs.
    type: int
  cores_per_socket:
    description: The number of CPUs in each socket, or 0 for one socket.
    type: int
  cpu:
    description: The CPU model, which is C(cluster), C(host) or the name of a model.
    type: str
  memory:
    description: The memory, such as C(4G). Units are powers of 1024, and a plain number counts bytes.
    type: bytes
  uefi:
    description: Use UEFI instead of a BIOS.
    type: bool
  secure_boot:
    description: Start only signed boot loaders.
    type: bool
  tpm:
    description: Give the guest a TPM 2.0. A TPM that is turned off keeps its keys.
    type: bool
  windows:
    description: The guest is Windows.
    type: bool
  boot:
    description: The boot order.
    type: list
    elements: str
    choices: [disk, cdrom, network]
  cdroms:
    description: The images in the two CD-ROM drives.
    type: list
    elements: str
  high_availability:
    description: Restart the VM elsewhere when its host fails.
    type: bool
  priority:
    description: VMs with higher values start first if not all fit.
    type: int
  freeze:
    description: Freeze the guest's file systems for snapshots and backups.
    type: bool
  tags:
    description: All tags of the VM. Others are removed.
    type: list
    elements: str
  note:
    description: Free text for operators.
    type: str
  disk_size:
    description: The size of the system disk, which can only grow. Without I(image), a new VM gets an empty disk.
    type: bytes
  disks:
    description: Further disks. Disks that are not listed stay as they are.
    type: list
    elements: dict
    suboptions:
      volume:
        description: The name of the disk's volume.
        type: str
        required: true
      size:
        description: The size, which can only grow. A missing volume is created with it. An existing one is attached with its data, unless it is in use.
        type: bytes
      bus:
        description: The bus through which the guest sees the disk.
        type: str
        choices: [virtio, virtio-scsi, sata, pvscsi, lsi-sas]
      state:
        description: C(detached) takes the disk from the VM, and keeps its volume. The task fails while the guest holds the disk.
        type: str
        choices: [attached, detached]
        default: attached
  networks:
    description: The networks of all interfaces. Interfaces are moved, added and removed until they match.
    type: list
    elements: str
  cloud_init:
    description: The configuration for the guest's first boot. If an existing VM has another, the module warns; see I(update_cloud_init).
    type: dict
    suboptions:
      user:
        description: The name of the login user.
        type: str
      ssh_keys:
        description: The user's public ssh keys.
        type: list
        elements: str
      password_hash:
        description: The user's password, as C(openssl passwd -6) prints it.
        type: str
      user_data:
        description: Your own user-data, Ignition or Talos configuration, or Windows answer file. It replaces the three options above.
        type: str
      ip:
        description: The static address of the first interface, such as C(192.0.2.10/24).
        type: str
      gateway:
        description: The default gateway for the static address.
        type: str
      name_servers:
        description: The addresses of DNS servers.
        type: list
        elements: str
  update_cloud_init:
    description:
      - Replace the cloud-init data of an existing VM if it differs. Without I(user) and I(user_data), the login stays.
      - At its next boot, the guest then runs its user-data again, and makes new ssh host keys.
      - Check mode cannot see that only I(password_hash) differs.
    type: bool
    default: false
  overcommit:
    description: Proceed even if the cluster could then not restart all VMs after the loss of a host.
    type: bool
    default: false
  accept_losses:
    description: Change the tags even if that ends or deletes backups. Otherwise the module fails, and names the losses.
    type: bool
    default: false
  force:
    description: With I(state=absent), cut the power of a running VM.
    type: bool
    default: false
  permanent:
    description:
      - With I(state=absent), bypass the recycle bin. This cannot be undone.
      - The module deletes nothing that is already in the bin. It fails if a VM of this name is only there.
    type: bool
    default: false
"""

EXAMPLES = r"""
- name: Run a web server from a template
  holdfast.cluster.vm:
    name: web-1
    state: running
    image: web-template
    memory: 4G
    tags: [web, prod]
    networks: [lan]
    disks:
      - volume: web-1-logs
        size: 20G
    cloud_init:
      user: admin
      ssh_keys: ["{{ lookup('ansible.builtin.file', 'admin.pub') }}"]
      ip: 192.0.2.11/24
      gateway: 192.0.2.1

- name: Move a VM to the recycle bin, even if it runs
  holdfast.cluster.vm:
    name: web-1
    state: absent
    force: true
"""

RETURN = r"""
vm:
  description: The VM, as C(GET /v1/vms/NAME) returns it. In check mode, it is the unchanged VM.
  returned: if the VM exists
  type: dict
restart_needed:
  description: True if a change waits for the next start of the VM.
  returned: if the VM exists
  type: bool
code:
  description: The cause of a failure, such as C(name-taken).
  returned: failure
  type: str
"""

from ..module_utils import power
from ..module_utils.api import Failure, Outdated, by_id
from ..module_utils.run import Run
from ..module_utils.vm_changes import SETTINGS, cloud_init_request, given, plan, unfinished, view_of, view_of_new

TEXTS = {"type": "list", "elements": "str"}
DISK = {
    "volume": {"type": "str", "required": True},
    "size": {"type": "bytes"},
    "bus": {"type": "str", "choices": ["virtio", "virtio-scsi", "sata", "pvscsi", "lsi-sas"]},
    "state": {"type": "str", "choices": ["attached", "detached"], "default": "attached"},
}
CLOUD_INIT = {
    "user": {"type": "str"},
    "ssh_keys": {**TEXTS, "no_log": False},
    "password_hash": {"type": "str", "no_log": True},
    "user_data": {"type": "str", "no_log": True},
    "ip": {"type": "str"},
    "gateway": {"type": "str"},
    "name_servers": TEXTS,
}
OPTIONS = {
    "name": {"type": "str", "required": True},
    "state": {"type": "str", "choices": ["present", "running", "absent"], "default": "present"},
    "image": {"type": "str"},
    "pool": {"type": "str"},
    "copies": {"type": "int"},
    "full_copy": {"type": "bool"},
    **SETTINGS,
    "disk_size": {"type": "bytes"},
    "disks": {"type": "list", "elements": "dict", "options": DISK},
    "networks": TEXTS,
    "cloud_init": {"type": "dict", "options": CLOUD_INIT, "mutually_exclusive": [("user_data", "user"), ("user_data", "ssh_keys")]},
    "update_cloud_init": {"type": "bool", "default": False},
    "overcommit": {"type": "bool", "default": False},
    "accept_losses": {"type": "bool", "default": False},
    "force": {"type": "bool", "default": False},
    "permanent": {"type": "bool", "default": False},
}


def create(run):
    """Creates a stopped VM. Its further disks and its start follow as for any VM, so a second run completes a first one."""
    wanted = run.params
    body = given(wanted, ["name", "image", "pool", "copies", "full_copy", "overcommit", *SETTINGS])
    body["stopped"] = True
    if wanted["networks"] is not None:
        body["interfaces"] = [{"network": network} for network in wanted["networks"]]
    if wanted["cloud_init"] is not None:
        body["cloud_init"] = cloud_init_request(wanted["cloud_init"])
    if wanted["disk_size"] is not None:
        body.update({"disk_size": wanted["disk_size"]} if wanted["image"] else {"disks": [{"size": wanted["disk_size"]}]})

    run.show({}, view_of_new(wanted))
    task = run.change("POST", "/v1/vms", body)
    if run.check_mode:
        return None
    return run.api.get(by_id("vms", run.finish(task["id"])["result"]))


def update(run, vm):
    """Makes all changes. Each request carries the revision that the one before has left."""
    path = by_id("vms", vm)
    before = view_of(run, vm)
    steps, after = plan(run, vm, before)

    if run.params["state"] == "running":
        before["power"] = vm["state"]
        after["power"] = "running"
    run.show(before, after)

    for step in steps:
        answer = step(vm["revision"])
        if not run.check_mode:
            vm = answer if "interfaces" in answer else run.api.get(path)

    if run.params["state"] == "running":
        vm = power.start(run, vm)
    return wait_for_devices(run, vm)


def wait_for_devices(run, vm):
    """Returns the VM once its guest has the task's devices. An earlier run may have asked for them."""
    if not run.check_mode and unfinished(run.params, vm):
        vm = run.poll(lambda: run.api.get(by_id("vms", vm)), lambda it: not unfinished(run.params, it))

    devices = ", ".join(unfinished(run.params, vm))
    if devices and run.check_mode:
        run.warn([f"{vm['name']} still lacks {devices}."])
    elif devices:
        raise Failure(f"{vm['name']} still lacks {devices} after wait_timeout. The request stays; see `holdfast vm show`.", "timeout")
    return vm


def delete(run, vm):
    if vm["state"] != "stopped" and not run.params["force"]:
        raise Failure(f"{vm['name']} is {vm['state']}. Shut it down with vm_power first, or set force to cut its power.", "vm-running")

    run.show(view_of(run, vm), {})
    query = {"force": run.params["force"], "now": run.params["permanent"]}
    run.change("DELETE", by_id("vms", vm), query=query, revision=vm["revision"])
    if not run.check_mode and run.poll(lambda: run.api.find(by_id("vms", vm)), lambda it: it is None):
        raise Failure(f"{vm['name']} has not stopped within wait_timeout. The cluster deletes it when it has.", "timeout")


def report_bin(run, name):
    """Tells of the data that a permanent deletion has left. A name does not identify an entry of the bin, so all stay."""
    entries = [str(entry["id"]) for entry in run.api.list("/v1/bin") if (entry["type"], entry["name"]) == ("vm", name)]
    if not entries:
        return

    text = (
        f"The recycle bin keeps the data of a VM named {name} (entry {', '.join(entries)}). "
        "Check it with `holdfast bin ls`, and delete it with `holdfast bin rm`."
    )
    if run.identity is None:
        raise Failure(f"Nothing was deleted. {text}", "in-bin")
    run.warn([text])


def work(run):
    name = run.params["name"]
    vm = run.read("vms", name)

    if vm and vm["state"] == "creating" and not run.check_mode:
        run.poll(lambda: run.api.find(by_id("vms", vm)), lambda it: not it or it["state"] != "creating")
        vm = run.read("vms", name)

    if run.params["state"] == "absent":
        if vm:
            delete(run, vm)
        if run.params["permanent"]:
            report_bin(run, name)
        return

    if vm and vm["state"] == "creating" and not run.check_mode:
        raise Failure(f"{name} is still being created after wait_timeout; see `holdfast task ls`.", "timeout")

    if not vm and run.identity is not None:
        raise Failure(f"{name} was deleted or renamed while the module worked on it.", "not-found")
    if not vm:
        try:
            vm = create(run)
        except Failure as failure:
            # Another run, or a request of this run whose outcome was unknown, may have created the VM.
            if failure.code == "name-taken":
                raise Outdated(str(failure), failure.code) from failure
            raise
    if not vm:
        return

    run.identity = vm["id"]
    vm = update(run, vm)
    pending = [vm.get("pending_config"), *(disk.get("pending_bus") for disk in vm["disks"])]
    run.result.update(vm=vm, restart_needed=any(pending))


if __name__ == "__main__":
    Run.main(OPTIONS, work)
