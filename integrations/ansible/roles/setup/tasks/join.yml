- name: Find the cluster
  ansible.builtin.import_tasks: ask.yml

- name: Join through a member
  vars:
    holdfast_sponsors: "{{ holdfast_answered | zip(holdfast_states) | selectattr('1.control_quorum') | map(attribute='0.item') }}"
  block:
    - name: Require a cluster with a majority
      ansible.builtin.assert:
        that:
          - holdfast_sponsors | length > 0
        fail_msg: >-
          The hosts in holdfast_hosts have no cluster with a majority.
          Run `holdfast status` on {{ (holdfast_members or holdfast_hosts) | join(', ') }}.
        quiet: true

    - name: Create a join token
      ansible.builtin.command: holdfast join-token create --json
      delegate_to: "{{ holdfast_sponsors[0] }}"
      register: holdfast_token
      changed_when: holdfast_token.rc == 0
      failed_when: false
      no_log: true

    - name: Show why there is no token
      ansible.builtin.fail:
        msg: "holdfast join-token create failed on {{ holdfast_sponsors[0] }}: {{ holdfast_token.stderr }}"
      when: holdfast_token.rc != 0

    # Standard input keeps the token out of the process list. Only the same token can complete an interrupted join.
    - name: Run holdfast join
      ansible.builtin.command:
        argv: "{{ ['holdfast', 'join', '-'] + holdfast_options }}"
        stdin: "{{ (holdfast_token.stdout | from_json).token }}"
      register: holdfast_join
      until: holdfast_join.rc != 1
      retries: 2
      delay: 2
      changed_when: holdfast_join.rc == 0
      ignore_errors: true
      no_log: true

    - name: Revoke the token of a failed join
      ansible.builtin.command:
        argv: [holdfast, join-token, rm, "{{ (holdfast_token.stdout | from_json).id }}"]
      delegate_to: "{{ holdfast_sponsors[0] }}"
      changed_when: true
      failed_when: false
      when: holdfast_join.rc != 0

    - name: Show why the host has not joined
      ansible.builtin.fail:
        msg: >-
          holdfast join failed: {{ holdfast_join.stderr }}
          If `holdfast host ls` lists this host, remove it with `holdfast host rm` before the next run.
      when: holdfast_join.rc != 0

- name: Start the new host
  ansible.builtin.import_tasks: start.yml
