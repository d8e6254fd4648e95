requires_ansible: ">=2.14.0"
action_groups:
  api: [host_maintenance, vm, vm_power, vm_snapshot]
