# Moves the VMs with the tag `app` to the recycle bin.
- name: Remove the application's VMs
  hosts: tag_app
  gather_facts: false
  tasks:
    - name: Shut the guest down
      holdfast.cluster.vm_power:
        name: "{{ inventory_hostname }}"
        state: stopped
        force_after: 60
      delegate_to: localhost

    - name: Delete the VM
      holdfast.cluster.vm:
        name: "{{ inventory_hostname }}"
        state: absent
      delegate_to: localhost
