"""The HTTP API of an existing server that manages VMs: the group of hosts, and workloads as its VMs."""
