"""The batches of other nodes, from their first frame to their commit, and the entries that have to wait."""
