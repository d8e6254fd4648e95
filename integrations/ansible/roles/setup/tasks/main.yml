- name: Check the variables
  ansible.builtin.assert:
    that:
      - inventory_hostname in holdfast_hosts
    fail_msg: Put all hosts of the cluster into the group holdfast, or list them in holdfast_hosts.
    quiet: true

- name: Find out whether this host is new
  ansible.builtin.stat:
    path: "{{ holdfast_configuration }}"
    get_checksum: false
  register: holdfast_own_configuration

# The survey includes the hosts outside the play. With --limit, a new host would otherwise create a second cluster.
- name: Find the members of the cluster # noqa: run-once[task]
  ansible.builtin.stat:
    path: "{{ holdfast_configuration }}"
    get_checksum: false
  delegate_to: "{{ item }}"
  loop: "{{ holdfast_hosts }}"
  run_once: true
  # Without `ignore_errors`, a host that does not answer silently ends the play of a task with `run_once`.
  ignore_errors: true
  ignore_unreachable: true
  register: holdfast_survey
  when: not holdfast_all_are_members | bool

- name: Refuse to create a cluster beside one that may exist
  ansible.builtin.assert:
    that:
      - holdfast_members | length > 0 or holdfast_unreached | length == 0
    fail_msg: >-
      No cluster is created while these hosts do not answer, because they may have one: {{ holdfast_unreached | join(', ') }}.
      Bring them back, or take them out of the inventory.
    quiet: true
  when: holdfast_is_new | bool

- name: Install the package
  ansible.builtin.import_tasks: install.yml

- name: Report that this host would be set up
  ansible.builtin.debug:
    msg: This host would become a member of the cluster, with the options {{ holdfast_options | join(' ') }}.
  changed_when: true
  when: ansible_check_mode and holdfast_is_new | bool

- name: Start a member
  ansible.builtin.include_tasks: start.yml
  when: not holdfast_is_new | bool

# Only a daemon tells its cluster. The question may start it through its socket, which check mode must not do.
- name: Compare the members' clusters
  ansible.builtin.import_tasks: ask.yml
  when: not ansible_check_mode

- name: Set up a new host
  when: not ansible_check_mode and holdfast_is_new | bool
  block:
    - name: Review the host with the guard
      ansible.builtin.import_tasks: guard.yml

    - name: Note which hosts can create a cluster
      ansible.builtin.set_fact:
        holdfast_can_create: "{{ not holdfast_tie_breaker | bool }}"

    - name: Choose the host that creates the cluster
      ansible.builtin.set_fact:
        holdfast_creates: "{{ holdfast_members | length == 0 and holdfast_candidates[:1] == [inventory_hostname] }}"
      vars:
        holdfast_candidates: >-
          {{ ansible_play_batch | map('extract', hostvars) | selectattr('holdfast_can_create', 'defined')
             | selectattr('holdfast_can_create') | map(attribute='inventory_hostname') }}

    - name: Create the cluster
      ansible.builtin.include_tasks: create.yml
      when: holdfast_creates | bool

    - name: Join the cluster
      ansible.builtin.include_tasks: join.yml
      when: not holdfast_creates | bool
