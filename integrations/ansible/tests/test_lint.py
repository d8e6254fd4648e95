"""Checks the collection and its examples without a cluster."""

import json
import shutil
import sys
import unittest
from importlib import import_module
from unittest.mock import Mock, patch

from support import ROOT, WORK, run

sys.path.insert(0, str(WORK / "ansible/collections"))
PLUGINS = "ansible_collections.holdfast.cluster.plugins"
MODULES = [path.stem for path in (ROOT / "integrations/ansible/plugins/modules").glob("*.py")]


def essentials(options):
    """Returns what a module's documentation and its code must agree on."""
    return {
        name: [option.get(key) for key in ("type", "elements", "choices", "default", "required")]
        + [essentials(option.get("options") or option.get("suboptions") or {})]
        for name, option in options.items()
    }


class Lint(unittest.TestCase):
    maxDiff = None

    def test_ansible_lint_accepts_the_collection_and_the_examples(self):
        # ansible-lint writes into the folder that it checks.
        copy = shutil.copytree(ROOT / "integrations/ansible", WORK / "copy")
        playbooks = shutil.copytree(ROOT / "examples/site/ansible", copy / "playbooks")
        (playbooks / "demo.holdfast.yml").unlink()
        run("ansible-lint", "--strict", "--nocolor", cwd=copy)

    def test_the_documentation_has_the_options_of_the_code(self):
        pages = json.loads(run("ansible-doc", "--json", *(f"holdfast.cluster.{name}" for name in MODULES)).stdout)
        shared = import_module(f"{PLUGINS}.module_utils.run").SHARED_OPTIONS
        for name in MODULES:
            options = shared | import_module(f"{PLUGINS}.modules.{name}").OPTIONS
            self.assertEqual(essentials(pages[f"holdfast.cluster.{name}"]["doc"]["options"]), essentials(options))

        self.assertIn("tag_TAG", run("ansible-doc", "--type", "inventory", "holdfast.cluster.vms").stdout)
        self.assertIn("holdfast_disks", run("ansible-doc", "--type", "role", "holdfast.cluster.setup").stdout)

    def test_an_address_of_the_api_may_have_a_port(self):
        api = import_module(f"{PLUGINS}.module_utils.api")
        cases = {"kvm1": ("kvm1", 7402), "192.0.2.1:8": ("192.0.2.1", 8), "fd00::1": ("fd00::1", 7402), "[fd00::1]:8": ("fd00::1", 8)}
        self.assertEqual({text: api.split_address(text) for text in cases}, cases)
        for text in ("", "https://kvm1", "kvm1:port"):
            self.assertRaises(api.Failure, api.split_address, text)

    def test_a_pending_change_of_a_device_does_not_count_as_done(self):
        changes = import_module(f"{PLUGINS}.module_utils.vm_changes")
        options = dict.fromkeys(import_module(f"{PLUGINS}.modules.vm").OPTIONS)
        disk = {"volume": "data", "size": 4096, "bus": "virtio", "state": "attached"}
        cases = [
            ("detaching", {}, [], []),
            ("detaching", {"disks": [disk | {"state": "detached"}]}, [("DELETE", "disks/data", None)], []),
            ("detaching", {"disks": [disk]}, [("POST", "disks", {"volume": "data"})], []),
            ("detaching", {"networks": []}, [("DELETE", "interfaces/m", None)], []),
            ("detaching", {"networks": ["dmz"]}, [("POST", "interfaces", {"network": "dmz"}), ("DELETE", "interfaces/m", None)], []),
            ("attaching", {}, [], []),
            ("attaching", {"disks": [disk], "networks": ["lan"]}, [], ["disk data", "interface m on lan"]),
            ("attaching", {"cdroms": []}, [], ["the new content of its CD-ROM drives"]),
        ]
        for pending, wanted, requests, lacking in cases:
            flags = {"attaching": False, "detaching": False, pending: True}
            devices = {"disks": [disk | flags], "interfaces": [{"mac": "m", "network": "lan"} | flags]}
            vm = {"id": 1, "name": "db", "cdroms": [], "changing_cdroms": True, **devices}
            module = Mock(params=options | wanted)
            for step in changes.plan(module, vm, changes.view_of(module, vm))[0]:
                step("revision")

            expected = [(method, f"/v1/vms/id:1/{path}", body) for method, path, body in requests]
            self.assertEqual([call.args for call in module.change.call_args_list], expected)
            self.assertEqual(changes.unfinished(module.params, vm), lacking)

    def test_a_vm_that_is_still_being_created_is_not_present(self):
        vm = import_module(f"{PLUGINS}.modules.vm")
        module = Mock(params={"name": "db", "state": "present"}, check_mode=False)
        module.read.return_value = {"id": 1, "state": "creating"}
        self.assertRaisesRegex(vm.Failure, "still being created", vm.work, module)

    def test_a_second_start_within_one_second_is_noticed(self):
        power = import_module(f"{PLUGINS}.module_utils.power")
        restarted = {"name": "web", "state": "running", "started_ms": 1000, "generation": 2}
        run = Mock(poll=Mock(return_value=restarted))
        self.assertEqual(power.wait_until_running(run, restarted, 1), restarted)
        self.assertRaisesRegex(power.Failure, "has not started", power.wait_until_running, run, restarted, 2)

    def test_the_inventory_lacks_the_copy_of_a_rehearsal(self):
        vms = import_module(f"{PLUGINS}.inventory.vms")
        api = Mock()
        api.list.return_value = [{"id": 1, "name": "no-rehearsal-7"}, {"id": 2, "name": "web-rehearsal-8", "temporary": True}]

        plugin = vms.InventoryModule()
        stubs = {"_read_config_data": Mock(), "get_option": lambda _name: [], "names_of_other_sources": set, "add": Mock()}
        with patch.multiple(plugin, **stubs), patch.multiple(vms, Client=Mock(return_value=api), read_token=Mock()):
            plugin.parse(Mock(hosts={}, groups={}), Mock(), "holdfast.yml")
        stubs["add"].assert_called_once_with(api.list.return_value[0])

    def test_a_guest_can_report_only_an_address(self):
        address_of = import_module(f"{PLUGINS}.inventory.vms").address_of
        cases = [
            ("lan", "192.0.2.1/24", [], "192.0.2.1"),
            ("lan", "192.0.2.1/24", ["192.0.2.9", "192.0.2.1"], "192.0.2.1"),
            ("lan", "192.0.2.1/24", ["192.0.2.9"], "192.0.2.9"),
            ("lan", None, ["-oProxyCommand=x", "fe80::1", "127.0.0.1", "fd00::1%{{ 1 }}", "fd00::2"], "fd00::2"),
            ("user", None, ["10.0.2.15"], None),
        ]
        for network, static, reported, expected in cases:
            interface = {"network": network, "static_address": static, "addresses": reported}
            self.assertEqual(address_of({"interfaces": [interface]}), expected)
