"""The HTTP protocol of clusterconsensus, a Go consensus library (docs/compat/clusterconsensus.md).

It has two uses. `transport` and `routes` connect an l2sync quorum to members at URLs: gates, witnesses and
clusterconsensus processes. `mixed_group` and the ``group_*`` modules make this host a member of an existing
clusterconsensus group.
"""
