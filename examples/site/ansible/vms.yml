# Runs two VMs of the demo's image. A second run changes nothing.
- name: Run the application's VMs
  hosts: localhost
  gather_facts: false
  tasks:
    - name: Create and start each VM
      holdfast.cluster.vm:
        name: "{{ item }}"
        state: running
        image: tiny
        memory: 128M
        tags: [app]
        disks:
          - volume: "{{ item }}-data"
            size: 64M
        cloud_init:
          user: admin
          ssh_keys: [ssh-ed25519 AAAAC3NzaC1lZDI1NTE5AAAAIAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAA example]
      loop: [app-1, app-2]
