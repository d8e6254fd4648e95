"""Tests the modules, the inventory and the examples against the demo cluster, with real daemons and guests."""

import json
import re
import unittest

from relay import Relay
from support import ROOT, WORK, changes, run, until, write_json

DEMO = WORK / "demo"
IDENTITY = DEMO / "host1/identity"
HOSTS = ["127.0.0.1", "127.0.0.2", "127.0.0.3"]
DEMO_ENV = {"HOLDFAST_DEMO_DIR": str(DEMO)}
API_ENV = {"HOLDFAST_ADDRESSES": ",".join(HOSTS), "HOLDFAST_TOKEN_FILE": str(DEMO / "host1/admin.token")}
KEY = "ssh-ed25519 AAAAC3NzaC1lZDI1NTE5AAAAIAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAA test"
MIB = 1 << 20


def setUpModule():
    x("up", "--detach", "--size", "3G")
    holdfast("network add lan --bridge lan")


def x(*words):
    run(ROOT / "x", *words, env=DEMO_ENV)


def holdfast(command):
    return json.loads(run(ROOT / "holdfast", "--json", "--yes", *command.split(), env=DEMO_ENV).stdout)


def task(module, **options):
    return {f"holdfast.cluster.{module}": options}


def checked(step):
    return step | {"check_mode": True}


def play(*tasks):
    """Runs the tasks in one playbook, also after a failure, and returns their results."""
    names = [f"result_{number}" for number in range(len(tasks))]
    steps = [step | {"register": name, "ignore_errors": True} for step, name in zip(tasks, names)]
    save = {"copy": {"content": "{{ [" + ", ".join(names) + "] | to_json }}", "dest": str(WORK / "results.json")}, "diff": False}
    playbook = write_json(WORK / "play.json", [{"hosts": "localhost", "gather_facts": False, "tasks": [*steps, save]}])
    run("ansible-playbook", "--diff", playbook, env=API_ENV | {"ANSIBLE_PIPELINING": "1"})
    return json.loads((WORK / "results.json").read_text())


def inventory(**options):
    source = write_json(WORK / "test.holdfast.yml", {"plugin": "holdfast.cluster.vms", **options})
    env = API_ENV | {"ANSIBLE_INVENTORY_ANY_UNPARSED_IS_FAILED": "1"}
    return run("ansible-inventory", "-i", source, "--list", env=env, check=False)


def relay(**options):
    """Returns a relay with the certificate of host 1."""
    chain = WORK / "chain.pem"
    chain.write_text((IDENTITY / "host.pem").read_text() + (IDENTITY / "ca.pem").read_text())
    return Relay(chain, IDENTITY / "host.key", **options)


def vm_names():
    return [vm["name"] for vm in holdfast("vm ls")]


def create(name):
    holdfast(f"vm create tiny {name} --memory 128M")
    return holdfast(f"vm show {name}")


class Modules(unittest.TestCase):
    maxDiff = None

    def tearDown(self):
        for name in vm_names():
            holdfast(f"vm rm {name} --force --now")

    def assert_changed(self, results, expected):
        self.assertEqual([it["msg"] if it["failed"] else it["changed"] for it in results], expected)

    def converge(self, step):
        """Runs a task in check mode, for real, and again. Returns the result of the real run.

        The real run still finds its change, so check mode has made none.
        """
        results = play(checked(step), step, step)
        self.assert_changed(results, [True, True, False])
        self.assertNotEqual(results[0]["diff"]["before"], results[0]["diff"]["after"])
        self.assertEqual(results[0]["diff"]["before"], results[1]["diff"]["before"])
        return results[1]

    def assert_refused(self, *cases):
        """Takes pairs of a task and the code with which it must fail, without a change."""
        results = play(*(step for step, _code in cases))
        outcomes = [(it["failed"], it["changed"], it.get("code")) for it in results]
        self.assertEqual(outcomes, [(True, False, code) for _step, code in cases], [it.get("msg") for it in results])
        return results

    def test_the_examples_run_as_their_readme_says(self):
        readme = (ROOT / "examples/site/ansible/README.md").read_text()
        script = "\n".join(re.findall("^    (.*)", readme, re.MULTILINE)).replace("$PWD/.holdfast", str(DEMO))
        output = run("sh", "-ec", script, cwd=ROOT).stdout

        recaps = [changes(f"PLAY RECAP{part}") for part in re.findall("PLAY RECAP(.*?\n\n)", output, re.DOTALL)]
        local = [{"localhost": count} for count in (1, 1, 0)]
        self.assertEqual(recaps, [*local, {"app-1": 1, "app-2": 1}, {"localhost": 2}, {"app-1": 2, "app-2": 2}])
        self.assertRegex(output, r"@tag_app:\s+\|  \|--app-1\s+\|  \|--app-2")
        self.assertRegex(output, r"@host_host_\d:\s+\|  \|--app-1")
        self.assertNotIn("has not returned", output)
        self.assertLessEqual({"app-1", "app-2"}, {entry["name"] for entry in holdfast("bin ls")})

    def test_the_manuals_playbook_is_valid(self):
        manual = (ROOT / "docs/manual/ansible.md").read_text()
        [playbook] = [part for part in manual.split("\n\n") if "holdfast.cluster.vm:" in part]
        (WORK / "manual.yml").write_text(playbook)
        (WORK / "admin.pub").write_text(KEY)
        holdfast("vm create tiny origin")
        holdfast("image add debian-13 --from-vm origin")
        self.assertEqual(changes(run("ansible-playbook", "--check", WORK / "manual.yml", env=API_ENV).stdout), {"localhost": 1})

    def test_a_vm_changes_in_place_and_loses_no_data(self):
        first = {"name": "db", "image": "tiny", "memory": "128M", "disks": [{"volume": "db-old", "size": "64M"}]}
        created = self.converge(task("vm", **first, tags=["b", "a"], cloud_init={"user": "ada", "ssh_keys": [f"{KEY}\n"]}))["vm"]
        self.assertEqual((created["state"], created["image"]), ("stopped", "tiny"))

        second = {
            "name": "db",
            "cpus": 2,
            "memory": 200 * MIB + 1,
            "tags": ["prod-eu", "a"],
            "note": "{{ '{{ 6 * 7 }}' }}",
            "disk_size": "1G",
            "disks": [{"volume": "db-old", "state": "detached"}, {"volume": "db-new", "size": "64M", "bus": "virtio-scsi"}],
            "networks": ["user", "lan"],
            "cloud_init": {"user": "bob", "ssh_keys": [KEY], "password_hash": "$6$salt$first"},
            "update_cloud_init": True,
        }
        diff = self.converge(task("vm", **second))["diff"]
        self.assertEqual((diff["before"]["cloud_init"]["user"], diff["after"]["memory"]), ("ada", 200 * MIB))
        vm = holdfast("vm show db")
        self.assertEqual((vm["id"], vm["cpus"], vm["tags"]), (created["id"], 2, ["a", "prod-eu"]))
        self.assertEqual({it["volume"]: it["size"] for it in vm["disks"] if not it["cloud_init"]}, {"db": 1024 * MIB, "db-new": 64 * MIB})
        self.assertEqual(holdfast("volume show db-old")["size"], 64 * MIB)

        # A detached volume comes back with its data, and grows.
        old = holdfast("volume show db-old")
        self.converge(task("vm", name="db", disks=[{"volume": "db-old", "size": "128M"}]))
        self.assertEqual([holdfast("volume show db-old")[name] for name in ("id", "size")], [old["id"], 128 * MIB])
        create("neighbour")

        other = task("vm", name="db", cloud_init=second["cloud_init"] | {"password_hash": "$6$salt$second"}, update_cloud_init=True)
        results = play(task("vm", name="db", cloud_init={"user": "eve", "ssh_keys": [KEY]}), other, other)
        self.assert_changed(results, [False, True, False])
        self.assertIn("keeps its cloud-init data", results[0]["warnings"][0])

        moved = self.converge(task("vm", name="db", networks=["lan"]))["vm"]
        self.assertEqual([it["mac"] for it in moved["interfaces"]], [vm["interfaces"][1]["mac"]])

        holdfast(f"backup target add {WORK}/backups")
        holdfast("backup target password default --stored")
        holdfast("backup policy add nightly --tag prod-eu --every 24h --keep 7")
        self.assert_refused(
            (task("vm", name="db", cpus=3, disk_size="512M"), "shrink"),
            (task("vm", name="db", tags=[]), "losses"),
            (task("vm", name="db", cpus=3, disks=[{"volume": "neighbour", "size": "2G"}]), "volume-used"),
            (task("vm", name="other", image="missing"), "no-such-reference"),
        )
        self.assertEqual(holdfast("vm show db")["cpus"], 2)
        self.converge(task("vm", name="db", tags=[], accept_losses=True))
        holdfast("backup policy rm nightly")

        self.converge(task("vm", name="db", state="absent"))
        self.assert_refused((task("vm", name="db", state="absent", permanent=True), "in-bin"))
        create("db")
        self.assertIn("recycle bin keeps", str(play(task("vm", name="db", state="absent", permanent=True))[0]["warnings"]))
        self.assertIn("db", [entry["name"] for entry in holdfast("bin ls")])

    def test_a_template_gives_its_hardware_and_each_vm_has_its_own_cloud_init(self):
        (WORK / "key.pub").write_text(KEY)
        holdfast(f"vm create tiny golden --memory 160M --cpus 2 --user ada --ssh-key {WORK}/key.pub")
        holdfast("vm disk add golden --size 64M")
        holdfast("image add golden-1 --from-vm golden")

        cloud_init = {"ip": "192.0.2.4/24", "name_servers": ["192.0.2.53"]}
        options = {"name": "web", "image": "golden-1", "networks": ["lan"], "tags": ["web-eu"], "note": "{{ '{{ 6 * 7 }}' }}"}
        result = self.converge(task("vm", **options, disk_size="1G", cloud_init=cloud_init))
        self.assertEqual((result["vm"]["memory"], result["vm"]["cpus"]), (160 * MIB, 2))
        self.assertEqual([it["size"] for it in result["vm"]["disks"] if not it["cloud_init"]], [1024 * MIB, 64 * MIB])

        # The login comes from the template, or from earlier user-data. A new address leaves it alone.
        def update(**data):
            return self.converge(task("vm", name="web", cloud_init=data, update_cloud_init=True))["diff"]

        self.assertEqual(update(ip="192.0.2.5/24")["after"]["cloud_init"], {"user": "ada", "ssh_keys": [KEY], "ip": "192.0.2.5/24"})
        spelled = {"ip": "2001:DB8:0::5/64", "gateway": "2001:db8::0001", "name_servers": ["2001:DB8::53"]}
        self.assertEqual(update(**spelled, user="ada", ssh_keys=[f"{KEY}\n{KEY}2\n"])["after"]["cloud_init"]["ssh_keys"], [KEY, f"{KEY}2"])
        self.assertNotIn("swordfish", json.dumps(update(user_data="#cloud-config\nruncmd: [echo swordfish]\n")))
        self.assertIn("user_data_sha256", update(ip="192.0.2.7/24")["after"]["cloud_init"])

        listed = json.loads(inventory(tags=["web-eu"], groups={"large": "holdfast_vm.cpus > 1"}).stdout)
        groups = {name: group["hosts"] for name, group in listed.items() if "hosts" in group}
        self.assertEqual(groups, {name: ["web"] for name in ("holdfast_vms", "tag_web_eu", "state_stopped", "large")})
        shown = run("ansible", "-i", WORK / "test.holdfast.yml", "web", "-m", "debug", "-a", "msg={{ansible_host}}/{{holdfast_vm.note}}", env=API_ENV)
        self.assertIn("192.0.2.7/{{ 6 * 7 }}", shown.stdout)

    def test_the_inventory_alters_no_host_of_another_source(self):
        namesakes = ["localhost", "node-1", "node-2", "servers"]
        for name in [*namesakes, "web"]:
            create(name)
        static = write_json(WORK / "static.json", {"servers": {"hosts": {"node-1": {"ansible_host": "10.0.0.1"}, "node-2": {}}}})
        first, second = (write_json(WORK / f"{name}.holdfast.yml", {"plugin": "holdfast.cluster.vms"}) for name in ("first", "second"))

        for sources in ([static, first, second], [first, second, static]):
            done = run("ansible-inventory", *(f"--inventory={source}" for source in sources), "--list", env=API_ENV)
            listed = json.loads(done.stdout)
            variables = listed["_meta"]["hostvars"]
            self.assertEqual(listed["holdfast_vms"]["hosts"], ["web"])
            self.assertEqual((variables["node-1"], variables.get("node-2", {})), ({"ansible_host": "10.0.0.1"}, {}))
            self.assertEqual(sorted(set(re.findall(r"The VM (\S+) is left out", done.stderr))), namesakes)

    def test_a_device_that_the_guest_still_has_fails_every_run(self):
        # A disk on SATA and an old adapter leave only when the VM stops.
        create("held")
        holdfast("vm disk add held --volume held-data --size 64M --bus sata")
        holdfast("vm interface add held user --model pcnet")

        detach = task("vm", name="held", disks=[{"volume": "held-data", "state": "detached"}])
        unplug = task("vm", name="held", networks=["user"])
        start, stop = task("vm_power", name="held", state="running"), task("vm_power", name="held", state="stopped", force_after=0)
        results = play(start, detach, detach, unplug, unplug, stop, detach, unplug)
        self.assertEqual([it["failed"] for it in results], [False, True, True, True, True, False, False, False], results)

    def test_power_snapshots_and_maintenance_disrupt_only_on_request(self):
        create("app")
        vm = self.converge(task("vm_power", name="app", state="running"))["vm"]
        self.assertEqual(vm["state"], "running")
        self.converge(task("vm_snapshot", vm="app", name="first", description="As installed"))

        grown = self.converge(task("vm", name="app", memory="160M", high_availability=False))
        self.assertEqual((grown["restart_needed"], grown["vm"]["started_ms"]), (True, vm["started_ms"]))
        self.assert_refused(
            (task("vm", name="app", state="absent"), "vm-running"),
            (task("vm_snapshot", vm="app", name="first", state="rolled_back"), "vm-running"),
            (task("vm_snapshot", vm="app", name="Not a name"), "invalid"),
            (task("vm_power", name="missing", state="running"), "not-found"),
            (task("host_maintenance", host=vm["host_name"], enabled=True), "downtime"),
        )
        self.converge(task("host_maintenance", host=vm["host_name"], enabled=True, allow_downtime=True))
        self.converge(task("host_maintenance", host=vm["host_name"], enabled=False))

        restart = task("vm_power", name="app", state="restarted")
        rollback = task("vm_snapshot", vm="app", name="first", state="rolled_back", restart=True)
        results = play(checked(restart), checked(rollback), restart, rollback, task("vm_power", name="app", state="reset"))
        self.assert_changed(results, [True] * 5)
        self.assertEqual((results[2]["vm"]["state"], results[2]["vm"]["memory"]), ("running", 160 * MIB))
        self.assertEqual(len(holdfast("vm snapshot ls app")["items"]), 2)

        self.converge(task("vm_snapshot", vm="app", name="first", state="absent"))
        self.assertEqual(self.converge(task("vm_power", name="app", state="stopped", force_after=0))["vm"]["state"], "stopped")

        # A guest without a system ignores the request to shut down.
        deaf = {"name": "deaf", "state": "stopped"}
        results = play(
            task("vm", name="deaf", state="running", memory="64M", disk_size="64M"),
            task("vm_power", **deaf, wait_timeout=1),
            task("vm_power", name="deaf", state="restarted", wait_timeout=1),
            task("vm_power", **deaf, force_after=1),
            task("vm", name="deaf", state="running"),
            task("vm", name="deaf", state="absent", force=True, permanent=True),
        )
        self.assertEqual([it.get("code") or it["changed"] for it in results], [True, "timeout", "timeout", True, True, True])
        self.assertNotIn("deaf", vm_names() + [entry["name"] for entry in holdfast("bin ls")])

    def test_a_lost_answer_repeats_no_change(self):
        options = {"name": "once", "image": "tiny", "memory": "128M"}
        cases = [
            ("POST /v1/vms", options),
            ("POST .*/interfaces", options | {"networks": ["user", "user"]}),
            ("PATCH [^?]*", options | {"cpus": 2}),
            ("DELETE .*", {"name": "once", "state": "absent"}),
        ]
        for trigger, wanted in cases:
            with relay(trigger=trigger, loses_answer=True) as lossy:
                [result] = play(task("vm", **wanted, api_addresses=["127.0.0.1:9", lossy.address, "127.0.0.2"]))
            self.assert_changed([result], [True])
            self.assertIsNone(lossy.trigger)
            if "networks" in wanted:
                self.assertEqual(len(holdfast("vm show once")["interfaces"]), 2)
        self.assertEqual(vm_names(), [])

        # A second rollback would leave a further snapshot.
        create("twice")
        holdfast("vm snapshot create twice first")
        with relay(trigger="POST .*/rollback", loses_answer=True) as lossy:
            results = play(task("vm_snapshot", vm="twice", name="first", state="rolled_back", api_addresses=[lossy.address, "127.0.0.2"]))
        self.assert_changed(results, [True])
        self.assertEqual(len(holdfast("vm snapshot ls twice")["items"]), 2)

    def test_a_module_acts_only_on_the_vm_that_it_has_read(self):
        def replace():
            holdfast("vm rename shop shop-broken")
            holdfast("vm rename shop-restored shop")

        create("shop")
        restored = create("shop-restored")
        with relay(trigger="DELETE .*", before=replace) as racing:
            self.assert_refused((task("vm", name="shop", state="absent", permanent=True, api_addresses=[racing.address]), "replaced"))
        self.assertEqual((vm_names(), holdfast("vm show shop")["id"]), (["shop", "shop-broken"], restored["id"]))

        # Another change makes the module read again, and both changes stay.
        with relay(trigger="PATCH [^?]*", before=lambda: holdfast("vm set shop --cpus 2")) as racing:
            [result] = play(task("vm", name="shop", priority=5, api_addresses=[racing.address]))
        self.assertEqual((result["vm"]["cpus"], result["vm"]["priority"]), (2, 5))
        self.assertEqual(len([request for request in racing.requests if re.fullmatch("PATCH [^?]*", request)]), 2)

    def test_an_impostor_never_gets_the_token(self):
        key = WORK / "impostor.key"
        chain = WORK / "impostor.pem"
        name = f"subjectAltName=DNS:api.{holdfast('status')['cluster']}.holdfast"
        options = "req -x509 -newkey ec -pkeyopt ec_paramgen_curve:P-256 -nodes -subj /CN=impostor".split()
        run("openssl", *options, "-addext", name, "-keyout", key, "-out", chain)

        # The authority's certificate is public, so an impostor can present it too.
        for authority in ("", (IDENTITY / "ca.pem").read_text()):
            chain.write_text(chain.read_text() + authority)
            with Relay(chain, key) as impostor:
                alone, with_host = play(
                    task("vm", name="none", state="absent", api_addresses=[impostor.address]),
                    task("vm", name="none", state="absent", api_addresses=[impostor.address, "127.0.0.3"]),
                )
            self.assertIn("its certificate is not", alone["msg"])
            self.assert_changed([with_host], [False])
            self.assertEqual(impostor.requests, [])

    def test_without_a_majority_nothing_counts_as_absent_or_as_unchanged(self):
        create("kept")
        x("kill", "3")
        self.assert_changed(play(task("vm", name="kept", cpus=2, api_addresses=HOSTS[::-1])), [True])

        until("host 3 is down", lambda: holdfast("host show 3")["state"] == "down")
        results = play(
            task("host_maintenance", host="host-2", enabled=True, wait_timeout=1),
            task("host_maintenance", host="host-2", enabled=False),
        )
        self.assertRegex(results[0]["msg"], "Do not stop host-2: .*the other hosts have no majority")

        x("kill", "2")
        try:
            until("host 1 misses its majority", lambda: not holdfast("status")["control_quorum"])
            self.assert_refused(
                (task("vm", name="none", state="absent", api_timeout=0), "unavailable"),
                (task("vm", name="kept", cpus=2, api_timeout=0), "unavailable"),
            )
            listed = inventory(api_timeout=0)
            self.assertNotEqual(listed.returncode, 0)
            self.assertIn("No host has completed", listed.stderr)
        finally:
            x("start", "2")
            x("start", "3")
            until("the cluster is whole", lambda: {host["state"] for host in holdfast("host ls")} == {"up"})
