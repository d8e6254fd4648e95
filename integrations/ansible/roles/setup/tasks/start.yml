- name: Enable and start the units
  ansible.builtin.systemd:
    name: "{{ item }}"
    enabled: true
    state: started
  loop: [holdfast.socket, holdfast.service]
  # In check mode, a missing package has not been installed.
  when: holdfast_is_installed | bool or not ansible_check_mode

- name: Wait until the daemon answers, and its cluster has a majority
  ansible.builtin.command: holdfast status --json
  register: holdfast_status
  until: holdfast_status.rc == 0 and (holdfast_status.stdout | from_json).control_quorum
  retries: "{{ holdfast_wait_seconds | int // 2 }}"
  delay: 2
  changed_when: false
  when: not ansible_check_mode

- name: Wait until the disks of a new host are in use
  ansible.builtin.command: holdfast disk ls --json
  register: holdfast_disk_list
  until: >-
    holdfast_disk_list.rc == 0 and holdfast_disks | length <= holdfast_disk_list.stdout | from_json
    | selectattr('host', 'eq', (holdfast_status.stdout | from_json).answered_by) | selectattr('state', 'eq', 'ok') | list | length
  retries: "{{ holdfast_wait_seconds | int // 2 }}"
  delay: 2
  changed_when: false
  when: holdfast_is_new | bool
