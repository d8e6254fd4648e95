#!/usr/bin/python
"""Starts, stops and restarts a virtual machine."""

DOCUMENTATION = r"""
module: vm_power
short_description: Start, stop or restart a virtual machine
description:
  - Brings a VM into a power state, and waits for it. C(running) means that QEMU runs, and not that the guest has booted.
  - It needs a token with the role C(operator).
author: The Holdfast authors
extends_documentation_fragment: [holdfast.cluster.api]
options:
  name:
    description: The name of the VM.
    type: str
    required: true
  state:
    description:
      - C(stopped) asks the guest to shut down.
      - C(restarted) shuts the guest down, applies the pending changes, and starts it. It also starts a stopped VM.
      - C(reset) presses the reset button, so the guest loses unsaved data.
      - C(restarted) and C(reset) act in every run, so use them in handlers.
    type: str
    choices: [running, stopped, restarted, reset]
    required: true
  force_after:
    description:
      - With I(state=stopped), cut the power if the guest has not shut down after so many seconds. With 0, it is not asked.
      - Without this option, the power is never cut, and the module fails after I(wait_timeout).
    type: int
"""

EXAMPLES = r"""
- name: Shut a VM down, and cut its power after five minutes
  holdfast.cluster.vm_power:
    name: web-1
    state: stopped
    force_after: 300

- name: Apply the pending changes
  holdfast.cluster.vm_power:
    name: web-1
    state: restarted
"""

RETURN = r"""
vm:
  description: The VM, as C(GET /v1/vms/NAME) returns it. In check mode, it is the unchanged VM.
  returned: if the VM exists
  type: dict
code:
  description: The cause of a failure, such as C(timeout).
  returned: failure
  type: str
"""

from ..module_utils import power
from ..module_utils.api import by_id
from ..module_utils.run import Run

OPTIONS = {
    "name": {"type": "str", "required": True},
    "state": {"type": "str", "choices": ["running", "stopped", "restarted", "reset"], "required": True},
    "force_after": {"type": "int"},
}


def work(run):
    state = run.params["state"]
    if run.params["force_after"] is not None and state != "stopped":
        run.module.fail_json(msg=f"force_after applies only to the state stopped, and not to {state}.")

    vm = run.read_vm(run.params["name"])
    if not vm:
        return
    run.show({"state": vm["state"]}, {"state": state})

    if state == "stopped":
        vm = power.stop(run, vm, run.params["force_after"])
    elif state == "reset":
        vm = run.change_once(f"{by_id('vms', vm)}/reset", has_dry_run=False) or vm
    elif state == "restarted" and vm["should_run"]:
        run.change_once(f"{by_id('vms', vm)}/restart")
        if not run.check_mode:
            vm = power.wait_until_running(run, vm, vm["generation"])
    else:
        # A start would only withdraw a shutdown that is under way, and the guest would run on without a restart.
        if state == "restarted":
            vm = power.stop(run, vm, None)
        vm = power.start(run, vm)
    run.result["vm"] = vm


if __name__ == "__main__":
    Run.main(OPTIONS, work)
