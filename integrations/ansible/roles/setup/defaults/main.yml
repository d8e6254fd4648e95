# meta/argument_specs.yml describes these variables.
holdfast_hosts: "{{ groups['holdfast'] | default([]) }}"
holdfast_package: ""
holdfast_cluster_name: holdfast
holdfast_host_name: ""
holdfast_management_address: ""
holdfast_disks: []
holdfast_wipe_disks: false
holdfast_tie_breaker: false
holdfast_guard_accept: []
holdfast_wait_seconds: 300
