"""The past of trees: deployments, the versions of the whole cluster, and point-in-time restores."""
