"""Lists the virtual machines of a cluster as Ansible's hosts."""

DOCUMENTATION = r"""
name: vms
short_description: The virtual machines of a Holdfast cluster
description:
  - Reads a YAML file whose name ends with C(holdfast.yml) or C(holdfast.yaml).
  - Each VM is in the groups C(holdfast_vms), C(tag_TAG) for each tag, C(host_HOST) while it runs, and C(state_STATE).
    Hyphens in these names become underscores.
  - The variable C(holdfast_vm) has the VM as the API returns it. C(ansible_host) is its first address outside the network C(user).
    That is its static address from cloud-init, or else one that its guest agent reports.
  - A VM is left out with a warning if C(localhost), a group, or a host of another source has its name.
    To find those names, the plugin reads the other sources once more. The copies that rehearsals boot are left out too.
  - The plugin fails if the cluster has no majority. It needs a token with the role C(viewer).
author: The Holdfast authors
extends_documentation_fragment: [ansible.builtin.constructed]
options:
  plugin:
    description: The name of this plugin.
    required: true
    choices: [holdfast.cluster.vms]
  api_addresses:
    description: Addresses of hosts of the cluster, as C(HOST) or C(HOST:PORT). If one does not answer, the next is asked.
    type: list
    elements: str
    required: true
    env: [{name: HOLDFAST_ADDRESSES}]
  api_token:
    description: An API token. It names the cluster's certificate authority, against which each host is verified.
    type: str
    env: [{name: HOLDFAST_TOKEN}]
  api_token_file:
    description: A file with the token, which is read if there is no I(api_token).
    type: path
    env: [{name: HOLDFAST_TOKEN_FILE}]
  api_timeout:
    description: Seconds for which a request is retried while no host answers, or the cluster has no majority.
    type: int
    default: 60
  tags:
    description: List only the VMs that have at least one of these tags.
    type: list
    elements: str
    default: []
"""

EXAMPLES = r"""
# prod.holdfast.yml
plugin: holdfast.cluster.vms
api_addresses: [192.0.2.1, 192.0.2.2, 192.0.2.3]
api_token_file: ~/.holdfast-token
tags: [prod]
groups:
  windows: holdfast_vm.windows
"""

import ipaddress

from ansible import constants, context
from ansible.errors import AnsibleParserError
from ansible.inventory.manager import InventoryManager
from ansible.plugins.inventory import BaseInventoryPlugin, Constructable
from ansible.utils.unsafe_proxy import wrap_var

from ..module_utils.api import Client, Failure, read_token

ALL_VMS = "holdfast_vms"
NAT_NETWORK = "user"


def usable(texts):
    """Yields the addresses that another computer can reach. A guest chooses these texts, so they may be anything."""
    for text in texts:
        try:
            address = ipaddress.ip_interface(text).ip
        except ValueError:
            continue
        is_local = address.is_loopback or address.is_link_local or address.is_unspecified
        # The scope of an IPv6 address is free text.
        if not is_local and "%" not in text:
            yield str(address)


def address_of(vm):
    interfaces = [interface for interface in vm["interfaces"] if interface["network"] != NAT_NETWORK]
    for interface in interfaces:
        reported = list(usable(interface["addresses"]))
        static = list(usable([interface.get("static_address") or ""]))
        # A guest may have given up the address that it got at its first boot.
        candidates = [address for address in static if address in reported or not reported] + reported
        if candidates:
            return candidates[0]
    return None


def groups_of(vm):
    groups = [ALL_VMS, f"state_{vm['state']}", *(f"tag_{tag}" for tag in vm.get("tags", []))]
    if vm.get("host_name"):
        groups.append(f"host_{vm['host_name']}")
    return [group.replace("-", "_").replace(".", "_") for group in groups]


class InventoryModule(BaseInventoryPlugin, Constructable):
    NAME = "holdfast.cluster.vms"
    # True while `names_of_other_sources` reads all sources. Those of this plugin then stay empty.
    is_surveying = False

    def verify_file(self, path):
        return super().verify_file(path) and path.endswith(("holdfast.yml", "holdfast.yaml"))

    def parse(self, inventory, loader, path, cache=True):
        super().parse(inventory, loader, path, cache)
        if InventoryModule.is_surveying:
            return

        self._read_config_data(path)
        try:
            token = read_token(self.get_option("api_token"), self.get_option("api_token_file"))
            api = Client(self.get_option("api_addresses"), token, self.get_option("api_timeout"))
            api.require_majority()
            vms = api.list("/v1/vms")
        except Failure as failure:
            raise AnsibleParserError(str(failure)) from None

        inventory.add_group(ALL_VMS)
        tags = set(self.get_option("tags"))
        chosen = [vm for vm in vms if not vm.get("temporary") and (not tags or tags.intersection(vm.get("tags", [])))]

        # Ansible merges hosts of one name, and prefers a host to a group. A guest would get the plays and secrets of its namesake.
        taken = {*constants.LOCALHOST, *inventory.groups, *self.get_option("groups"), *self.names_of_other_sources()}
        for vm in chosen:
            if vm["name"] in taken or self.has_other_host(vm):
                self.display.warning(f"The VM {vm['name']} is left out, because another host or a group has its name. Rename one of them.")
            else:
                self.add(vm)

    def names_of_other_sources(self):
        """Returns the names of their hosts and groups. Ansible shows a plugin only the sources that come before it."""
        InventoryModule.is_surveying = True
        try:
            others = InventoryManager(self.loader, list(context.CLIARGS.get("inventory") or constants.DEFAULT_HOST_LIST))
        finally:
            InventoryModule.is_surveying = False
        return {*others.hosts, *others.groups}

    def has_other_host(self, vm):
        """Returns true if the VM's name is in use. Another source of this plugin may have added this very VM, or one of another cluster."""
        host = self.inventory.hosts.get(vm["name"])
        return host is not None and host.vars.get("holdfast_vm", {}).get("uuid") != vm["uuid"]

    def add(self, vm):
        name = self.inventory.add_host(vm["name"])
        for group in groups_of(vm):
            self.inventory.add_child(self.inventory.add_group(group), name)

        # Other people write a VM's note, so Ansible must never evaluate it as a template.
        variables = {"holdfast_vm": wrap_var(vm)}
        address = address_of(vm)
        if address:
            variables["ansible_host"] = address
        for variable, value in variables.items():
            self.inventory.set_variable(name, variable, value)

        strict = self.get_option("strict")
        self._set_composite_vars(self.get_option("compose"), variables, name, strict)
        self._add_host_to_composed_groups(self.get_option("groups"), variables, name, strict)
        self._add_host_to_keyed_groups(self.get_option("keyed_groups"), variables, name, strict)
