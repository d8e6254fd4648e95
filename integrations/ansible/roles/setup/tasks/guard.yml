# The guard takes its first look after the installation, and before the daemon can turn a finding into an alarm.
# The role's later changes are no findings, so it needs no approval.
- name: Start the guard
  ansible.builtin.systemd:
    name: holdfast-guard.service
    state: started

- name: List the guard's findings
  ansible.builtin.command: holdfast guard check --json
  register: holdfast_check
  changed_when: false
  failed_when: holdfast_check.rc not in [0, 1]

- name: Judge the findings
  vars:
    holdfast_findings: "{{ (holdfast_check.stdout | from_json).findings }}"
    holdfast_critical: "{{ holdfast_findings | selectattr('level', 'eq', 'critical') }}"
    holdfast_warnings: "{{ holdfast_findings | selectattr('level', 'eq', 'warning') }}"
    holdfast_own: "{{ holdfast_warnings | selectattr('path', 'in', holdfast_guard_accept) | map(attribute='id') }}"
    holdfast_open: "{{ holdfast_warnings | rejectattr('id', 'in', holdfast_own) }}"
  block:
    - name: Keep the cluster's secrets from a host with critical findings
      ansible.builtin.assert:
        that:
          - holdfast_critical | length == 0
        fail_msg: >-
          The guard has critical findings in {{ holdfast_critical | map(attribute='path') | join(', ') }}.
          Run `holdfast guard check` on this host, and remove or accept them.
        quiet: true

    - name: Accept the findings in your own files
      ansible.builtin.command:
        argv: "{{ ['holdfast', 'guard', 'accept', '--reason', 'listed in holdfast_guard_accept'] + holdfast_own }}"
      changed_when: true
      when: holdfast_own | length > 0

    - name: Show the findings that will raise alarms
      ansible.builtin.debug:
        msg: "{{ item.path }}: {{ item.text }}. If that is intended, run `holdfast guard accept {{ item.id }}` on this host."
      loop: "{{ holdfast_open }}"
      loop_control:
        label: "{{ item.id }}"
