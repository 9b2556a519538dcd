"""The HTTP API of batu, a VM management server (docs/compat/batu.md).

batu's group is the cluster, its master is the quorum's master, and its VMs are workloads.
"""
