"""Compatibility with DiMint, a key-value store on ZeroMQ: the gate acts as one of its overlords (coordinators).

DiMint nodes get a role (`roles`, `foreign_nodes`), and DiMint clients get and set settings of the quorum (`values`).
`overlord` maps the commands to their handlers. "Foreign" means a DiMint program without a key of the cluster.
"""
