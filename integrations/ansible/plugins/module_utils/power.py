"""Brings a VM into a power state, and waits for it. Each function returns the VM as it last read it."""

from .api import Failure, by_id


def wait(run, vm, goal, is_done):
    vm = run.poll(lambda: run.api.get(by_id("vms", vm)), is_done)
    if not is_done(vm):
        reason = f" ({vm['reason']})" if vm.get("reason") else ""
        raise Failure(f"{vm['name']} has not {goal} within wait_timeout, and is {vm['state']}{reason}. The request stays.", "timeout")
    return vm


def wait_until_running(run, vm, earlier_generation=None):
    """Waits until the VM runs, in another generation than the given one. Two starts can share their time in seconds."""

    def runs(it):
        return it["state"] == "running" and it["generation"] != earlier_generation

    vm = wait(run, vm, "started", lambda it: runs(it) or it.get("start_failed"))
    if not runs(vm):
        raise Failure(f"{vm['name']} did not start: {vm.get('reason')}", "start-failed")
    return vm


def start(run, vm):
    if not vm["should_run"]:
        run.change("POST", f"{by_id('vms', vm)}/start")
    return vm if run.check_mode else wait_until_running(run, vm)


def stop(run, vm, force_after):
    """Asks the guest to shut down. Cuts its power after `force_after` seconds, unless that is None."""
    path = by_id("vms", vm)

    def is_off(it):
        return it["state"] == "stopped"

    if vm["should_run"] and force_after != 0:
        run.change("POST", f"{path}/shutdown")

    if force_after is not None:
        vm = run.poll(lambda: run.api.get(path), is_off, 0 if run.check_mode else force_after)
        if not is_off(vm):
            run.change("POST", f"{path}/stop")
    return vm if run.check_mode else wait(run, vm, "stopped", is_off)
