# The role's own values, which follow from its variables and from the results of its tasks.

# `init` and `join` write this file last, so it marks a member of a cluster.
holdfast_configuration: /var/lib/holdfast/holdfast.toml
holdfast_is_new: "{{ not holdfast_own_configuration.stat.exists }}"
holdfast_all_are_members: >-
  {{ ansible_play_batch | map('extract', hostvars, ['holdfast_own_configuration', 'stat', 'exists']) is all }}
holdfast_is_installed: "{{ holdfast_package_state.stdout is search('(?m)^Status: .* ok installed$') }}"

holdfast_reached: "{{ holdfast_survey.results | selectattr('stat', 'defined') }}"
holdfast_members: "{{ holdfast_reached | selectattr('stat.exists') | map(attribute='item') }}"
holdfast_unreached: "{{ holdfast_hosts | difference(holdfast_reached | map(attribute='item')) }}"

holdfast_answered: "{{ holdfast_answers.results | selectattr('rc', 'defined') | selectattr('rc', 'eq', 0) }}"
holdfast_states: "{{ holdfast_answered | map(attribute='stdout') | map('from_json') }}"

# The options that `init` and `join` share.
holdfast_options: >-
  {{ ['--addr', holdfast_address]
     + ['--disk'] | product(holdfast_disks) | flatten
     + (['--management-addr', holdfast_management_address] if holdfast_management_address else [])
     + (['--host-name', holdfast_host_name] if holdfast_host_name else [])
     + (['--wipe-disk', '--yes'] if holdfast_wipe_disks | bool else [])
     + (['--tie-breaker'] if holdfast_tie_breaker | bool else []) }}
