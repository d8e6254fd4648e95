#!/usr/bin/python
"""Takes and deletes snapshots of a virtual machine, and rolls it back."""

DOCUMENTATION = r"""
module: vm_snapshot
short_description: Take or delete a snapshot of a virtual machine, or roll back to it
description:
  - A snapshot has all disks of the VM at one instant. An existing snapshot is never taken again or changed.
  - Taking a snapshot needs a token with the role C(operator). The other states need C(admin).
author: The Holdfast authors
extends_documentation_fragment: [holdfast.cluster.api]
options:
  vm:
    description: The name of the VM.
    type: str
    required: true
  name:
    description: The name of the snapshot, of a-z, 0-9 and inner hyphens.
    type: str
    required: true
  state:
    description:
      - C(absent) deletes the snapshot permanently.
      - C(rolled_back) returns the disks to the snapshot, in every run. The cluster keeps their present state as a new snapshot.
    type: str
    choices: [present, absent, rolled_back]
    default: present
  description:
    description: Free text for a new snapshot.
    type: str
  restart:
    description: With I(state=rolled_back), cut the power of a running VM, and start it afterwards. Otherwise the VM must be off.
    type: bool
    default: false
"""

EXAMPLES = r"""
- name: Take a snapshot before an update
  holdfast.cluster.vm_snapshot:
    vm: web-1
    name: before-update

- name: Undo the update
  holdfast.cluster.vm_snapshot:
    vm: web-1
    name: before-update
    state: rolled_back
    restart: true
"""

RETURN = r"""
snapshot:
  description: The snapshot, as C(GET /v1/vms/NAME/snapshots) lists it.
  returned: if the snapshot exists
  type: dict
code:
  description: The cause of a failure, such as C(not-found).
  returned: failure
  type: str
"""

import re

from ..module_utils import power
from ..module_utils.api import Failure, by_id
from ..module_utils.run import Run
from ..module_utils.vm_changes import given

NAME = re.compile("[a-z0-9]([a-z0-9-]{0,61}[a-z0-9])?")
OPTIONS = {
    "vm": {"type": "str", "required": True},
    "name": {"type": "str", "required": True},
    "state": {"type": "str", "choices": ["present", "absent", "rolled_back"], "default": "present"},
    "description": {"type": "str"},
    "restart": {"type": "bool", "default": False},
}


def roll_back(run, vm, path):
    # The API has no dry run for a rollback, so check mode needs this refusal too.
    if vm["state"] != "stopped" and not run.params["restart"]:
        raise Failure(f"{vm['name']} is {vm['state']}. Shut it down with vm_power first, or set restart to cut its power.", "vm-running")

    task = run.change_once(f"{path}/rollback", {"restart": run.params["restart"]}, has_dry_run=False)
    if task:
        run.finish(task["id"])
        if vm["state"] != "stopped":
            power.wait_until_running(run, vm, vm["generation"])


def work(run):
    name = run.params["name"]
    state = run.params["state"]
    # The cluster would convert other text into a name, which the next run would not find.
    if not NAME.fullmatch(name):
        raise Failure(f"{name!r} is not a snapshot's name. Use 1 to 63 characters from a-z, 0-9 and inner hyphens.", "invalid")

    vm = run.read("vms", run.params["vm"]) if state == "absent" else run.read_vm(run.params["vm"])
    if not vm:
        return
    path = f"{by_id('vms', vm)}/snapshots"
    snapshot = next((it for it in run.api.get(path)["items"] if it["name"] == name), None)
    view = {"vm": vm["name"], "snapshot": name}

    if state == "absent":
        if snapshot:
            run.show(view, {})
            run.change("DELETE", f"{path}/{name}", has_dry_run=False)
        return

    if state == "rolled_back":
        if not snapshot:
            raise Failure(f"{vm['name']} has no snapshot named {name}; see `holdfast vm snapshot ls {vm['name']}`.", "not-found")
        run.show({"disks": "present state"}, {"disks": f"state of snapshot {name}"})
        roll_back(run, vm, f"{path}/{name}")
    elif not snapshot:
        run.show({}, view)
        snapshot = run.change("POST", path, given(run.params, ["name", "description"]), has_dry_run=False)

    if snapshot:
        run.result["snapshot"] = snapshot


if __name__ == "__main__":
    Run.main(OPTIONS, work)
