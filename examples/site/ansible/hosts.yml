# Turns the fresh Debian hosts of the group `holdfast` into a cluster. Unlike the other examples, it needs real hosts.
- name: Set up the cluster
  hosts: holdfast
  become: true
  gather_facts: false
  roles:
    - holdfast.cluster.setup
