"""Workloads: commands, systemd units and VMs that are declared once for the cluster and run on one host at a time.

There is no central scheduler. Each host's `supervisor` polls a `snapshot` of the cluster and has one `controller`
per workload. `placement` chooses the host, `instance` is the state machine on that host, `lease` holds the lock that
excludes all others, and an `engine` runs the workload. `store` changes declarations, and `view` reports their
status.
"""
