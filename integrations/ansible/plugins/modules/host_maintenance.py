#!/usr/bin/python
"""Starts and ends the maintenance of a host."""

DOCUMENTATION = r"""
module: host_maintenance
short_description: Start or end the maintenance of a host
description:
  - With I(enabled=true), the module succeeds only when the host can be stopped.
    Its VMs have then left, no volume needs it, and the others have a majority.
  - It waits for migrations, and for copies that still catch up. It fails at once if a VM cannot leave,
    or if a volume has its only copy on the host.
  - Take one host at a time, with C(serial). Two hosts that could each be stopped may still need each other.
  - It needs a token with the role C(operator).
author: The Holdfast authors
extends_documentation_fragment: [holdfast.cluster.api]
options:
  host:
    description: The name of the host in the cluster.
    type: str
    required: true
  enabled:
    description: Start the maintenance, or end it.
    type: bool
    required: true
  allow_downtime:
    description: Only warn about VMs that stay, and about volumes or a majority that need the host.
    type: bool
    default: false
  return_vms:
    description: When the maintenance ends, migrate the host's former VMs back, and wait for them.
    type: bool
    default: false
"""

EXAMPLES = r"""
- name: Evacuate the host
  holdfast.cluster.host_maintenance:
    host: "{{ inventory_hostname }}"
    enabled: true
  delegate_to: localhost

- name: Let the host run its VMs again
  holdfast.cluster.host_maintenance:
    host: "{{ inventory_hostname }}"
    enabled: false
    return_vms: true
  delegate_to: localhost
"""

RETURN = r"""
maintenance:
  description: The state, as C(GET /v1/hosts/NAME/maintenance) returns it. In check mode, it is a prediction.
  returned: success
  type: dict
code:
  description: The cause of a failure, such as C(downtime).
  returned: failure
  type: str
"""

from ..module_utils.api import Failure, by_id
from ..module_utils.run import Run

OPTIONS = {
    "host": {"type": "str", "required": True},
    "enabled": {"type": "bool", "required": True},
    "allow_downtime": {"type": "bool", "default": False},
    "return_vms": {"type": "bool", "default": False},
}


def lasting_obstacles(status):
    """Returns the reasons against stopping the host that need an operator."""
    staying = [f"{vm['vm']} stays: {vm['reason']}" for vm in status["vms"] if vm.get("reason")]
    return staying + [f"volume {name} has its only copy there" for name in status["single_copy_volumes"]]


def passing_obstacles(status):
    """Returns the reasons against stopping the host that end when the other hosts have caught up."""
    volumes = [f"volume {name} has too few other copies in sync" for name in status["degraded_volumes"]]
    return volumes + (["the other hosts have no majority"] if status["stop_loses_majority"] else [])


def leaving(status):
    return [vm["vm"] for vm in status["vms"] if not vm.get("reason")]


def refuse(run, host, obstacles):
    if obstacles and not run.params["allow_downtime"]:
        raise Failure(f"Do not stop {host['name']}: {'; '.join(obstacles)}. Set allow_downtime to go on anyway.", "downtime")


def enter(run, host, path, status):
    if status.get("since_ms") is None:
        refuse(run, host, lasting_obstacles(run.api.request("PUT", path, {"on": True}, {"dry_run": True})))

    # A repeated request retries an evacuation that has failed. With allow_downtime, VMs that stay are no reason for one.
    if status.get("since_ms") is None or (lasting_obstacles(status) and status["vms"] and not run.params["allow_downtime"]):
        status = run.change("PUT", path, {"on": True})

    def is_settled(it):
        if it.get("since_ms") is None or leaving(it):
            return False
        return run.params["allow_downtime"] or lasting_obstacles(it) or not passing_obstacles(it)

    if not run.check_mode:
        status = run.poll(lambda: run.api.get(path), is_settled)
        if status.get("since_ms") is None:
            raise Failure(f"Somebody has ended the maintenance of {host['name']} meanwhile.", "changed")
        if leaving(status):
            raise Failure(f"These VMs are still leaving {host['name']} after wait_timeout: {', '.join(leaving(status))}.", "timeout")

    obstacles = lasting_obstacles(status) + passing_obstacles(status)
    refuse(run, host, lasting_obstacles(status) if run.check_mode else obstacles)
    run.warn(f"If {host['name']} is stopped now: {obstacle}." for obstacle in obstacles)
    return status


def leave(run, host, path, status):
    if status.get("since_ms") is not None:
        status = run.change("PUT", path, {"on": False, "return_vms": run.params["return_vms"]})

    # The VMs may still be on their way after an earlier run.
    if run.check_mode or not run.params["return_vms"] or not status["returning"]:
        return status

    def still_away():
        returning = set(run.api.get(path)["returning"])
        arrived = {vm["name"] for vm in run.api.list("/v1/vms", host=host["id"]) if vm.get("migration_target") is None}
        return sorted(returning - arrived)

    away = run.poll(still_away, lambda names: not names)
    run.warn(f"{name} has not returned to {host['name']} within wait_timeout." for name in away)
    return run.api.get(path)


def work(run):
    host = run.read("hosts", run.params["host"])
    if not host:
        raise Failure(f"There is no host named {run.params['host']}; see `holdfast host ls`.", "not-found")

    path = f"{by_id('hosts', host)}/maintenance"
    status = run.api.get(path)
    is_on = status.get("since_ms") is not None
    run.show({"maintenance": is_on}, {"maintenance": run.params["enabled"]})

    if run.params["enabled"]:
        status = enter(run, host, path, status)
    else:
        status = leave(run, host, path, status)
    run.result["maintenance"] = status


if __name__ == "__main__":
    Run.main(OPTIONS, work)
