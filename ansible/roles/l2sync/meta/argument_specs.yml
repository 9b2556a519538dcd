argument_specs:
  main:
    short_description: Set up an l2sync cluster
    options:
      l2sync_cluster:
        description: The cluster's name.
        type: str
        required: true
      l2sync_trees:
        description: Each tree's path on this host, by its name. A new host must list all trees of the inviting host.
        type: dict
        required: true
      l2sync_hosts:
        description: All hosts of the cluster, also those that this run leaves out. By default, the group l2sync.
        type: list
        elements: str
      l2sync_package:
        description: The Debian package on the controller. Empty if l2sync is installed in another way.
        type: str
      l2sync_node:
        description: The node's name. By default, its host name.
        type: str
      l2sync_interfaces:
        description: The interfaces to the other hosts. Only a first host with several needs it.
        type: list
        elements: str
      l2sync_udp:
        description: Use UDP instead of raw Ethernet, as in a cloud.
        type: bool
      l2sync_peers:
        description: Further addresses to call over UDP, as for hosts behind NAT.
        type: list
        elements: str
      l2sync_harden:
        description: Let the agent write only to its trees.
        type: bool
      l2sync_init_options:
        description: Further words for l2sync init, such as --allow-identity or --port=7000.
        type: list
        elements: str
      l2sync_timeout:
        description: How long a host waits for the others.
        type: str
      l2sync_settings:
        description: Values for l2sync config set, by key. A new host or tree has them before it first syncs.
        type: dict
      l2sync_gate:
        description: Enable the gate, for the web UI, the HTTP API and metrics.
        type: bool
      l2sync_engines:
        description: The engines by which this host runs workloads.
        type: list
        elements: str
      l2sync_quorum:
        description: The hosts that are members of the quorum, by their names in the inventory.
        type: list
        elements: str
