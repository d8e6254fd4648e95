"""Creates, lists and deletes a VM with the client that openapi-python-client has generated.

Usage: vm_life.py FOLDER_OF_THE_CLIENT URL TOKEN
"""

import sys
import time

folder, url, token = sys.argv[1:]
sys.path.insert(0, folder)

from holdfast_client import AuthenticatedClient
from holdfast_client.api.default import delete_vms_vm, get_tasks_task, get_vms, post_vms
from holdfast_client.models import ApiError, CreateDisk, CreateVm, Task

client = AuthenticatedClient(url, token=token, verify_ssl=False, httpx_args={"trust_env": False})


def call(operation, *names, **options):
    response = operation.sync_detailed(*names, client=client, **options)
    assert response.status_code not in (503, 504), f"[timeout] {response.parsed}"
    return response.parsed


request = CreateVm(name="web", memory=128 << 20, disks=[CreateDisk(size=64 << 20)], stopped=True)
task = call(post_vms, body=request)
assert isinstance(task, Task), task
while task.state == "running":
    time.sleep(0.1)
    task = call(get_tasks_task, task.id)
assert task.state == "done", task

listed = [(vm.name, vm.state, vm.memory) for vm in call(get_vms).items]
assert listed == [("web", "stopped", 128 << 20)], listed

refusal = call(post_vms, body=request)
assert isinstance(refusal, ApiError) and (refusal.code, refusal.field) == ("name-taken", "name"), refusal

deleted = call(delete_vms_vm, "web")
assert deleted.bin_entry, deleted
assert call(get_vms).items == []
