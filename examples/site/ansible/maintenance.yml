# Empties the host on which app-1 runs, and then brings its VMs back.
- name: Maintain a host
  hosts: localhost
  gather_facts: false
  vars:
    host: "{{ hostvars['app-1'].holdfast_vm.host_name }}"
  tasks:
    - name: Wait until the host can be stopped
      holdfast.cluster.host_maintenance:
        host: "{{ host }}"
        enabled: true

    # The work on a real host, such as a reboot, belongs here.

    - name: Let the host run its VMs again
      holdfast.cluster.host_maintenance:
        host: "{{ host }}"
        enabled: false
        return_vms: true
