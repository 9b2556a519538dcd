"""The gate: HTTP for an agent that can't open IP sockets. It has neither the cluster's key nor a tree.

`auth` decides who may call, and `consensus_routes` what a caller may say.
"""
