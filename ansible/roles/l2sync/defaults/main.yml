# meta/argument_specs.yml describes them.
l2sync_hosts: "{{ groups['l2sync'] | default([]) }}"
l2sync_package: ""
l2sync_node: ""
l2sync_interfaces: []
l2sync_udp: false
l2sync_peers: []
l2sync_harden: false
l2sync_init_options: []
l2sync_timeout: 2m
l2sync_settings: {}
l2sync_gate: false
l2sync_engines: []
l2sync_quorum: []
