"""Runs the provider with real OpenTofu against the demo cluster. `./x test --all` and `./x test terraform` start it (tasks/terraform.sh).

Usage: story.py HOME [STEP...], as root, in namespaces of its own for the network and the processes. HOME has the
installed provider. The steps share one cluster, and each leaves it as it found it. Results are checked with the
command line or the API, and never with the provider.
"""

import http.client
import json
import os
import re
import shlex
import shutil
import signal
import socket
import ssl
import subprocess
import sys
import time
from pathlib import Path

ROOT = Path(__file__).resolve().parents[3]
HOME = Path(sys.argv[1])
WORK = HOME.parent / "story"
DEMO = WORK / "demo"
PATIENCE_SECONDS = 300
MIB = 1 << 20

HEADER = """
terraform {
  required_providers {
    holdfast = { source = "holdfast.local/holdfast/holdfast" }
  }
}
"""


# ---- helpers -------------------------------------------------------------------------------------------------


def run(*command, **options):
    done = subprocess.run(command, capture_output=True, text=True, timeout=PATIENCE_SECONDS, **options)
    assert done.returncode == 0, f"{command} failed:\n{done.stdout}{done.stderr}"
    return done.stdout


def holdfast(*words):
    return run(ROOT / "holdfast", *words)


def api(method, path, body=None, host=2):
    """Asks a host on its socket. Returns None for 404."""
    connection = http.client.HTTPConnection("localhost")
    connection.sock = socket.socket(socket.AF_UNIX)
    connection.sock.connect(os.path.relpath(DEMO / f"host{host}/run/api.sock"))
    connection.request(method, f"/v1/{path}", body and json.dumps(body), {"Content-Type": "application/json"})
    answer = connection.getresponse()
    content = json.load(answer)
    connection.close()
    assert answer.status < 300 or answer.status == 404, f"{method} {path}: {content}"
    return None if answer.status == 404 else content


def get(path):
    return api("GET", path)


def names(path):
    return {item["name"] for item in get(path)["items"]}


def until(what, condition):
    deadline = time.monotonic() + PATIENCE_SECONDS
    while not (result := condition()):
        assert time.monotonic() < deadline, f"[timeout] {what}"
        time.sleep(0.05)
    return result


def same(actual, expected):
    assert actual == expected, f"got {actual!r}, expected {expected!r}"


class Site:
    """A working directory of OpenTofu."""

    def __init__(self, name, text):
        self.folder = WORK / name
        self.folder.mkdir()
        self.file = self.folder / "main.tf"
        self.file.write_text(text)
        self.tofu("init")

    def edit(self, *pairs):
        text = self.file.read_text()
        for old, new in pairs:
            assert old in text, old
            text = text.replace(old, new)
        self.file.write_text(text)

    def start(self, *words, **variables):
        environment = os.environ | {"HOME": str(HOME), "TF_CLI_ARGS": "-no-color", "TF_INPUT": "0"} | variables
        environment["RUST_BACKTRACE"] = "1"
        environment.pop("TF_CLI_CONFIG_FILE", None)
        options = {"stdout": subprocess.PIPE, "stderr": subprocess.STDOUT, "text": True, "start_new_session": True}
        return subprocess.Popen(["tofu", *words], cwd=self.folder, env=environment, **options)

    def finish(self, process, status=0):
        """Returns the output, without its line breaks."""
        output, _ = process.communicate(timeout=PATIENCE_SECONDS)
        assert process.returncode == status, f"{process.args} ended with {process.returncode}:\n{output}"
        assert "backtrace" not in output.lower() and "tokio::" not in output, output
        return " ".join(output.split())

    def tofu(self, *words, status=0, **variables):
        return self.finish(self.start(*words, **variables), status)

    def says(self, expected, *words, **options):
        output = self.tofu(*words, **options)
        assert expected in output, f"{expected!r} is not in: {output}"
        return output

    def assert_no_change(self):
        self.tofu("plan", "-detailed-exitcode")

    def apply(self, expected=""):
        output = self.says(expected, "apply", "-auto-approve")
        self.assert_no_change()
        return output

    def destroy(self):
        return self.tofu("destroy", "-auto-approve")


def stopped_vms(prefix, count):
    return f"""
resource "holdfast_vm" "many" {{
  count     = {count}
  name      = "{prefix}${{count.index}}"
  image     = "tiny"
  full_copy = true
  memory    = "128M"
  running   = false
  disk "data" {{ size = "1M" }}
}}
"""


def created(prefix):
    return sorted(name for name in names("vms") if name.startswith(prefix))


# ---- steps ---------------------------------------------------------------------------------------------------


def the_example_applies_and_survives_a_migration_and_a_failover():
    site = Site("example", (ROOT / "examples/site/main.tf").read_text())
    site.apply("8 added")
    same([get(f"vms/{name}")["state"] for name in ("app-a", "app-b")], ["running"] * 2)
    same(get("rules/app-apart")["members"], ["app-a", "app-b"])
    same(get("backup-targets/folder")["password_unconfirmed"], False)

    # A running guest gets its devices at once, and is not restarted for its memory.
    started = get("vms/app-a")["started_ms"]
    site.edit(('"64M"', '"96M"'), ("  interface {", '  memory = "288M"\n  interface { network = "user" }\n  interface {'))
    site.apply("gets its new hardware at the next start")
    same((get("vms/app-a")["started_ms"], len(get("vms/app-a")["interfaces"])), (started, 2))

    # One VM moves to the free host. Then the provider's first address dies, and takes a VM with it.
    holdfast("vm", "migrate", "app-b" if get("vms/app-a")["host"] == 1 else "app-a")
    site.assert_no_change()
    victim = next(name for name in ("app-a", "app-b") if get(f"vms/{name}")["host"] == 1)
    run(ROOT / "x", "kill", "1")
    site.assert_no_change()
    until("the failover", lambda: get(f"vms/{victim}")["host"] not in (1, None))
    site.assert_no_change()

    # Without a majority, an object that a host cannot find is not deleted.
    api("DELETE", "rules/app-apart")
    run(ROOT / "x", "kill", "3")
    site.edit(('provider "holdfast" {}', 'provider "holdfast" { retry_seconds = 0 }'))
    site.says("no host could answer", "plan", "-target=holdfast_rule.app", status=1)
    site.edit((" retry_seconds = 0 ", ""))
    run(ROOT / "x", "start", "1")
    run(ROOT / "x", "start", "3")
    site.apply("1 added, 0 changed, 0 destroyed")

    # A guest that is still booting would miss the request to shut down, so the destroy must also cut the power.
    site.edit(('  memory = "288M"', '  memory = "288M"\n  shutdown_seconds = 5'))
    site.apply("2 changed")
    site.destroy()
    same(created("app"), [])
    assert {"app-a", "app-b"} <= names("bin")


def every_resource_changes_in_place_shows_drift_and_can_be_imported():
    site = Site("all", HEADER + (Path(__file__).parent / "all.tf").read_text())
    output = site.apply("9 added")
    for secret in ("correct horse", "repository secret", "#cloud-config"):
        assert secret not in output, secret
    same([(grant["role"], grant["tag"]) for grant in get("users/ann")["grants"]], [("operator", "prod")])
    before = get("vms/db")
    data = get("volumes/db-data")["id"]

    # The changes keep the VM and its disks.
    site.edit(
        ('"db"\n', '"erp"\n'),
        ('"128M"', '"160M"'),
        ('"32M"', '"48M"'),
        ('disk "data" { size = "8M" }', 'disk "data" { size = "16M" }\n  disk "new" { size = "1M" }'),
        ('size = "4M"', 'size = "6M"'),
        ("vlan   = 20", 'trunk  = "10,20-29"'),
        ("rate    = 1000000", "down    = true"),
        ('["dhcp-server"]', '["mac-spoofing"]'),
        ("strict = false", "strict = true"),
        ("keep_daily = 7", "keep = 3"),
        ("rehearse { every_seconds = 86400 }", ""),
        ('bytes_per_second = "1M"', ""),
        ("correct horse", "another horse"),
        ("packages: []", "runcmd: []"),
    )
    output = site.apply("0 added, 7 changed, 0 destroyed")
    assert "0 instead of 7 daily backups" in output and "repeats its first boot" in output, output
    assert "No policy backs it up" not in output, output
    after = get("vms/erp")
    same((after["id"], after["memory"], get("volumes/erp-data")["id"]), (before["id"], 160 * MIB, data))
    sizes = {disk["volume"]: disk["size"] // MIB for disk in after["disks"] if not disk["cloud_init"]}
    same(sizes, {"erp": 48, "erp-data": 16, "erp-new": 1, "archive": 6})
    interface = after["interfaces"][0]
    same((interface["mac"], interface["rate"]), (before["interfaces"][0]["mac"], None))
    same((interface["down"], interface["allowed"]), (True, ["mac-spoofing"]))
    assert "runcmd" in get("vms/erp/cloud-init/user-data")["user_data"]

    # The apply reverts changes by hand, but leaves a disk alone that it has never known.
    api("PATCH", "vms/erp", {"name": "renamed", "memory": 192 * MIB, "tags": []})
    api("PUT", "vms/renamed/cloud-init", {"user_data": "#cloud-config\n{}\n"})
    api("POST", "vms/renamed/disks", {"volume": "by-hand", "size": MIB})
    api("PATCH", "networks/vlan", {"vlan": 7})
    api("DELETE", "backup-policies/hourly")
    site.apply("1 added, 2 changed, 0 destroyed")
    same((get("vms/erp")["id"], get("vms/erp")["tags"]), (before["id"], ["prod"]))
    assert "runcmd" in get("vms/erp/cloud-init/user-data")["user_data"]
    api("DELETE", "vms/erp/disks/by-hand?delete=true")

    # No disk is lost unless the plan says so.
    site.edit(('"48M"', '"40M"'))
    site.says("cannot shrink", "plan", status=1)
    site.edit(('"40M"', '"48M"'), ('disk "new" { size = "1M" }', ""))
    site.apply("This plan moves disk erp-new of VM erp to the recycle bin")
    assert "erp-new" in names("bin")

    # A second state gets the objects only by an import.
    first_boot = get("vms/erp/cloud-init")["instance_id"]
    copy = Site("import", site.file.read_text())
    copy.says("tofu import holdfast_volume", "apply", "-auto-approve", "-target=holdfast_volume.archive", status=1)
    objects = {"vm.db": "erp", "volume.archive": "archive", "image.own": "own", "network.vlan": "vlan"}
    objects |= {"rule.pin": f"id:{get('rules/pin')['id']}", "backup_target.nas": "nas", "user.ann": "ann"}
    objects |= {"backup_policy.hourly": "hourly", "grant.ann": get("users/ann")["grants"][0]["id"]}
    blocks = (f'import {{\n  to = holdfast_{to}\n  id = "{name}"\n}}\n' for to, name in objects.items())
    (copy.folder / "import.tf").write_text("".join(blocks))
    assert "first boot" not in copy.apply("9 imported, 0 added")
    same((get("vms/erp")["id"], get("vms/erp/cloud-init")["instance_id"]), (before["id"], first_boot))
    same(json.loads(copy.tofu("output", "-json", "seen")), ["erp", "stopped", "16M", 3, "10,20-29", "operator", 3])

    # A disk that was deleted by hand returns from the bin with its data.
    site.edit(("disk.data.size", "disk_size"))
    api("DELETE", "vms/erp/disks/erp-data?delete=true")
    site.says("holdfast bin restore erp-data", "plan")
    holdfast("bin", "restore", "erp-data")
    site.apply("attaches it again")
    same(get("volumes/erp-data")["id"], data)
    assert "erp-data" in [disk["volume"] for disk in get("vms/erp")["disks"]]

    # The VM's copies are not those of a volume that it only has attached.
    site.edit(('"160M"', '"160M"\n  copies = 2'))
    site.apply("lowers the copies")
    same([get(f"volumes/{name}")["copies"] for name in ("erp", "erp-data", "archive")], [2, 2, 3])
    site.edit(("\n  copies = 2", ""))

    # A replaced VM keeps the volume that it only had attached.
    archive = get("volumes/archive")["id"]
    site.edit(("image     = holdfast_image.own.name", 'image     = "tiny"'), ('disk "data"', 'disk "fresh"'))
    site.apply("The new `image` replaces holdfast_vm erp")
    assert get("vms/erp")["id"] != before["id"] and "erp" in names("bin")
    same(get("volumes/archive")["id"], archive)

    # The other state still has the old VM, and must not touch the new one with its name.
    copy.tofu("destroy", "-auto-approve", "-refresh=false", "-target=holdfast_vm.db")
    assert get("vms/erp")

    output = site.destroy()
    assert "no longer cover virtual machines that get the tag precious" in output, output
    assert "forgets its password" in output, output
    same((get("vms/erp"), get("users/ann"), get("images/own")), (None, None, None))
    assert "archive" in names("bin")

    # The repository has outlived its target.
    site.tofu("apply", "-auto-approve", "-target=holdfast_backup_target.nas")
    site.destroy()


def a_killed_apply_leaves_nothing_that_blocks_the_next():
    site = Site("killed", HEADER + stopped_vms("k", 4))
    apply = site.start("apply", "-auto-approve")
    until("a VM", lambda: created("k"))
    os.killpg(apply.pid, signal.SIGKILL)
    site.finish(apply, -signal.SIGKILL)
    orphans = {name: get(f"vms/{name}")["id"] for name in created("k")}

    site.apply("An interrupted apply has created")
    same(created("k"), ["k0", "k1", "k2", "k3"])
    same({name: get(f"vms/{name}")["id"] for name in orphans}, orphans)

    # A copy of a resource sends the same request, but must not get the original's VM.
    original = site.file.read_text()
    site.file.write_text(original + stopped_vms("k", 1).replace('"many"', '"copy"'))
    site.says("tofu import", "apply", "-auto-approve", status=1)
    site.file.write_text(original)

    # Neither must another state in the same folder.
    site.says("tofu import", "apply", "-auto-approve", "-state=other.tfstate", status=1)
    site.destroy()


def an_apply_goes_on_when_its_host_dies():
    site = Site("dying", HEADER + stopped_vms("d", 6))
    apply = site.start("apply", "-auto-approve", "-parallelism=3")
    until("a VM", lambda: created("d"))
    os.kill(int((DEMO / "host1/daemon.pid").read_text()), signal.SIGKILL)
    assert apply.poll() is None
    site.finish(apply)
    site.assert_no_change()
    same(created("d"), [f"d{number}" for number in range(6)])
    run(ROOT / "x", "start", "1")
    site.destroy()


def copies_change_in_place_and_no_replacement_begins_that_must_fail():
    text = """
resource "holdfast_vm" "original" {
  name      = "original"
  disk_size = "1M"
  memory    = "128M"
  running   = false
  disk "second" { size = "1M" }
}
resource "holdfast_image" "golden" {
  name    = "golden"
  from_vm = holdfast_vm.original.name
  copies  = 3 # image
}
resource "holdfast_vm" "made" {
  name    = "made"
  image   = holdfast_image.golden.name
  running = false
  copies  = 3 # VM
}
resource "holdfast_volume" "loose" {
  name   = "loose"
  size   = "1M"
  copies = 3 # volume
}
"""
    site = Site("copies", HEADER + text)
    site.apply("4 added")
    image = get("images/golden")

    # An image needs as many copies as its clones.
    site.edit(("3 # image", "2 # image"))
    site.says("the VMs first", "plan")
    site.edit(("2 # image", "3 # image"), ("3 # VM", "2 # VM"), ("3 # volume", "2 # volume"))
    site.apply("0 added, 2 changed, 0 destroyed")
    site.edit(("3 # image", "2 # image"))
    site.apply("0 added, 1 changed, 0 destroyed")
    same([get(f"volumes/{name}")["copies"] for name in ["made", "loose", *image["volumes"]]], [2, 2, 2, 2])

    # The demo has three hosts, so the new volume would be refused after the old one is gone.
    site.edit(('"loose"\n', '"tight"\n'), ("2 # volume", "4 # volume"))
    site.says("cannot be replaced now", "apply", "-auto-approve", status=1)
    assert get("volumes/loose")
    site.edit(('"tight"\n', '"loose"\n'), ("4 # volume", "2 # volume"))
    site.destroy()


def an_empty_vm_gets_a_start_order_and_more_copies():
    empty = """
resource "holdfast_vm" "empty" {
  name             = "empty"
  disk_size        = "1M"
  disk_bus         = "sata"
  disk_iops_limit  = 0
  copies           = 2
  memory           = "128M"
  after            = [holdfast_vm.many[0].name]
  running          = false
  shutdown_seconds = 0
  disk "held" { size = "2M" }
  disk "slow" {
    size            = "2M"
    bandwidth_limit = "20M"
  }
}
"""
    site = Site("empty", HEADER + stopped_vms("e", 1) + empty)
    site.apply("2 added")
    same((get("vms/empty")["start_order"]["after"], get("vms/empty")["disks"][0]["bus"]), (["e0"], "sata"))

    def limits():
        return [(disk["iops_limit"], disk["bandwidth_limit"]) for disk in get("vms/empty")["disks"]]

    same(limits(), [(None, None), (None, None), (None, 20 << 20)])

    site.edit(("= 2", "= 3"), ('"sata"', '"virtio"'), ("running          = false", ""))
    site.edit(("_limit  = 0", "_limit  = 500"), ('"20M"', '"0"\n    iops_limit = 70'))
    site.apply("1 changed")
    same(limits(), [(500, None), (None, None), (70, None)])
    same((get("volumes/empty")["copies"], get("vms/empty")["state"]), (3, "running"))

    # The VM has no system that could release a disk. The disk stays, with its data, once its block is back.
    held = get("volumes/empty-held")["id"]
    site.edit(('disk "held"', '# disk "held"'))
    site.says("has not released", "apply", "-auto-approve", status=1)
    site.edit(('# disk "held"', 'disk "held"'))
    site.apply("1 changed")
    same(get("volumes/empty-held")["id"], held)
    assert not any(disk.get("detaching") for disk in get("vms/empty")["disks"])

    # The VM has no system that could shut down. Only a destroy cuts its power.
    site.edit(("shutdown_seconds = 0", "shutdown_seconds = 0\n  running = false"))
    site.says("has not shut down in time", "apply", "-auto-approve", status=1)
    assert get("vms/empty")["host"]
    site.tofu("plan", "-detailed-exitcode", status=2)
    site.edit(("\n  running = false", ""))
    site.apply("1 changed")
    site.destroy()
    assert "empty" in names("bin")


def strangers_are_refused():
    volume = 'resource "holdfast_volume" "v" {\n  name = "v"\n  size = "1M"\n}\n'
    site = Site("strangers", HEADER + volume + stopped_vms("s", 1))
    site.apply()

    # A token for another tag cannot tell whether the VM exists.
    created_token = holdfast("api-token", "create", "other", "--role", "admin", "--tag", "other", "--json")
    for refresh in ("true", "false"):
        words = ("destroy", "-auto-approve", "-target=holdfast_vm.many", f"-refresh={refresh}")
        site.says("hidden from a token", *words, status=1, HOLDFAST_TOKEN=json.loads(created_token)["token"])

    # The API would answer with the grant that was made by hand.
    api("POST", "users", {"name": "bob", "password": "correct horse staples a battery", "role": "admin"})
    (site.folder / "grant.tf").write_text('resource "holdfast_grant" "g" {\n  user = "bob"\n  role = "admin"\n}\n')
    site.says("tofu import holdfast_grant", "apply", "-auto-approve", status=1)
    (site.folder / "grant.tf").unlink()
    api("DELETE", "users/bob")

    words = ("import", "-state=none", "holdfast_volume.v", "v")
    site.says("must belong to the same cluster", *words, status=1, HOLDFAST_CLUSTER="0" * 16)
    subject = ["-subj", "/CN=other", "-newkey", "ec", "-pkeyopt", "ec_paramgen_curve:P-256"]
    run("openssl", "req", "-x509", "-nodes", *subject, "-keyout", WORK / "other.key", "-out", WORK / "other.pem")
    site.says("must belong to the same cluster", "plan", status=1, HOLDFAST_CA_FILE=str(WORK / "other.pem"))

    state = (site.folder / "terraform.tfstate").read_text()
    (site.folder / "other.tfstate").write_text(state.replace(os.environ["HOLDFAST_CLUSTER"], "0" * 16))
    for refresh in ("true", "false"):
        words = ("destroy", "-auto-approve", "-state=other.tfstate", f"-refresh={refresh}")
        site.says("the state belongs to cluster", *words, status=1)
    assert get("volumes/v")
    site.destroy()


def greeting(address, account):
    """Connects to a socket as an account. Returns the error, or None if the provider answers."""
    tls = ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT)
    tls.check_hostname = False
    tls.verify_mode = ssl.CERT_NONE
    host, _, port = address.partition(":")
    os.seteuid(account)
    try:
        with socket.socket(socket.AF_INET if port else socket.AF_UNIX) as connection:
            connection.connect((host, int(port)) if port else address)
            with tls.wrap_socket(connection) as secured:
                return None if secured.recv(1) else EOFError()
    except OSError as error:
        return error
    finally:
        os.seteuid(0)


def only_its_own_terraform_reaches_the_provider():
    # The provider waits between the volumes, with its token. The second name is unknown except for its prefix.
    text = """
resource "holdfast_volume" "first" {
  name = "first"
  size = "1M"
}
resource "terraform_data" "pause" {
  input = holdfast_volume.first.id
  provisioner "local-exec" { command = "touch paused; cat resume" }
}
resource "holdfast_volume" "second" {
  name = "second-${terraform_data.pause.id}"
  size = "1M"
}
"""
    site = Site("private", HEADER + text)
    os.mkfifo(site.folder / "resume")
    apply = site.start("apply", "-auto-approve")
    until("the pause", lambda: (site.folder / "paused").exists() or apply.poll() is not None)
    assert apply.poll() is None, site.finish(apply)

    (address,) = (row.split()[4] for row in run("ss", "-Hlnptx").splitlines() if '"terraform-prov' in row)
    assert greeting(address, 0), "the provider has answered another process"
    same(type(greeting(address, 65534)), PermissionError)

    # The attempts have not disturbed the run, and the provider leaves nothing behind.
    (site.folder / "resume").write_text("")
    assert "3 added" in site.finish(apply)
    assert not Path(address).parent.exists()

    # The provider also serves a Terraform that does not use TLS.
    site.tofu("destroy", "-auto-approve", TF_DISABLE_PLUGIN_TLS="1")


def the_manuals_site_applies():
    manual = (ROOT / "docs/manual/terraform.md").read_text()
    main, disks, lookups = re.findall(r"```hcl\n(.*?)```", manual, re.DOTALL)
    site = Site("manual", main)
    shutil.copy(os.environ["HOLDFAST_CA_FILE"], site.folder)
    (site.folder / "cluster-id").write_text(os.environ["HOLDFAST_CLUSTER"] + "\n")
    key = "ssh-ed25519 AAAAC3NzaC1lZDI1NTE5AAAAIOMqqnkVzrm0SdG6UOoqKLsabgH5C9okWi0dh2l9GKJl reader"
    values = {"ssh_key": key + "\n", "s3_access_key": "a", "s3_secret_key": "s", "backup_password": "a long password"}
    (site.folder / "terraform.tfvars.json").write_text(json.dumps(values))

    # The test has no internet and small disks, and no processors for ten emulated guests.
    site.edit(
        ("192.0.2.", "127.0.0."),
        ('name = "debian-13"', f'name = "debian-13"\n  source = "{DEMO}/backups/tiny.img"'),
        ('"10G"', '"32M"'),
        ('"1G"', '"128M"'),
        ("count = 10", "count = 10\n  running = count.index == 0\n  shutdown_seconds = 0"),
        ("s3:https://s3.example.org/backups", f"{DEMO}/backups/manual"),
        ("credentials =", "# credentials ="),
    )
    site.apply("17 added")
    same(get("rules/front-apart")["members"], ["web01", "web02"])
    same((get("vms/web01")["state"], get("vms/web10")["cpus"]), ("running", 2))
    same(get("vms/web10/cloud-init")["ip"], "198.51.100.20/24")

    # A mistake fails in the plan, or is undone.
    good = site.file.read_text()
    site.edit(('name   = "lan"', 'name = "lan2"'), ('name        = "s3"', 'name = "nas"'))
    same(site.tofu("plan", status=1).count("cannot be renamed while"), 2)
    site.file.write_text(good.replace('"br0"', '"br00"'))
    output = site.says("the change was undone", "apply", "-auto-approve", status=1)
    assert "under its running guests: web01." in output, output
    same(get("networks/lan")["bridge"], "br0")
    run("ip", "link", "add", "br00", "up", "type", "bridge")
    site.apply("1 changed")
    lan, host = get("networks/lan"), get("vms/web01")["host"]
    assert host in lan["hosts"] and host not in lan["pending"], lan
    site.file.write_text(good)
    site.apply("1 changed")
    site.file.write_text(good.replace('["web", "front"]', '["front"]'))
    site.says("No other policy covers", "plan")
    site.file.write_text(good)

    # A new version of the template leaves the VMs alone.
    site.edit(("web-v1", "web-v2"))
    (site.folder / "more.tf").write_text(lookups)
    site.apply("1 added, 0 changed, 1 destroyed")
    (site.folder / "more.tf").write_text(disks)
    site.says("2 to add", "plan")
    (site.folder / "more.tf").unlink()
    site.destroy()


STEPS = [
    every_resource_changes_in_place_shows_drift_and_can_be_imported,
    the_manuals_site_applies,
    an_empty_vm_gets_a_start_order_and_more_copies,
    copies_change_in_place_and_no_replacement_begins_that_must_fail,
    strangers_are_refused,
    only_its_own_terraform_reaches_the_provider,
    a_killed_apply_leaves_nothing_that_blocks_the_next,
    an_apply_goes_on_when_its_host_dies,
    the_example_applies_and_survives_a_migration_and_a_failover,
]


def start_demo():
    shutil.rmtree(WORK, ignore_errors=True)
    WORK.mkdir()
    os.chdir(WORK)
    run("ip", "link", "set", "lo", "up")
    run("ip", "link", "add", "br0", "up", "type", "bridge")

    os.environ["HOLDFAST_DEMO_DIR"] = str(DEMO)
    run(ROOT / "x", "up", "--detach", "--size", "2G")
    for line in run(ROOT / "examples/site/connect").splitlines():
        name, value = shlex.split(line)[1].split("=", 1)
        os.environ[name] = value
    os.environ["TF_VAR_folder"] = str(DEMO / "backups")
    shutil.copy(Path(os.environ["CARGO_TARGET_DIR"]) / "images/tiny.img", DEMO / "backups")


def main():
    start_demo()
    try:
        for step in STEPS:
            if not sys.argv[2:] or any(word in step.__name__ for word in sys.argv[2:]):
                began = time.monotonic()
                step()
                print(f"PASS [{time.monotonic() - began:6.1f}s] {step.__name__}", flush=True)
    except BaseException:
        print(f"The logs and the states are in {WORK}.", file=sys.stderr)
        raise
    finally:
        for disk in DEMO.glob("host*/disk.img"):
            disk.unlink()


main()
