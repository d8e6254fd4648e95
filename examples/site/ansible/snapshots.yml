# Takes a snapshot of each VM that has the tag `app`. The inventory finds them.
- name: Prepare an update
  hosts: tag_app
  gather_facts: false
  tasks:
    - name: Take a snapshot
      holdfast.cluster.vm_snapshot:
        vm: "{{ inventory_hostname }}"
        name: before-update
      delegate_to: localhost
