- name: Ask the hosts for their cluster # noqa: run-once[task]
  ansible.builtin.command: holdfast status --json
  delegate_to: "{{ item }}"
  loop: "{{ holdfast_hosts }}"
  run_once: true
  register: holdfast_answers
  changed_when: false
  failed_when: false
  ignore_errors: true
  ignore_unreachable: true

- name: Refuse members of different clusters
  ansible.builtin.assert:
    that:
      - holdfast_clusters | unique | length <= 1
    fail_msg: >-
      The hosts in holdfast_hosts are members of different clusters:
      {{ holdfast_answered | map(attribute='item') | zip(holdfast_clusters) | map('join', ' is in ') | join(', ') }}.
      Give each cluster a group of its own, and name that in holdfast_hosts.
    quiet: true
  vars:
    holdfast_clusters: "{{ holdfast_states | map(attribute='cluster') }}"
