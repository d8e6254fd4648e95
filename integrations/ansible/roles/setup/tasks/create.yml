# The output has a join token. `no_log` hides errors too, so the next task shows them.
- name: Run holdfast init
  ansible.builtin.command:
    argv: "{{ ['holdfast', 'init', '--name', holdfast_cluster_name] + holdfast_options }}"
  register: holdfast_init
  changed_when: holdfast_init.rc == 0
  failed_when: false
  no_log: true

- name: Show why the cluster was not created
  ansible.builtin.fail:
    msg: "holdfast init failed: {{ holdfast_init.stderr }}"
  when: holdfast_init.rc != 0

- name: Start the first host
  ansible.builtin.import_tasks: start.yml

- name: Find the join token that init has printed
  ansible.builtin.command: holdfast join-token ls --json
  register: holdfast_first_tokens
  changed_when: false

- name: Revoke that token
  ansible.builtin.command:
    argv: [holdfast, join-token, rm, "{{ (holdfast_first_tokens.stdout | from_json)[0].id }}"]
  changed_when: true
