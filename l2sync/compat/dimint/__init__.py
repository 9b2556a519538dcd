"""Speaks the protocol of an existing key-value store: its nodes get a role, and its clients settings of the quorum."""
