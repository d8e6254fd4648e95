"""Checks the collection and its examples without a cluster."""

import json
import shutil
import sys
import unittest
from importlib import import_module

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
