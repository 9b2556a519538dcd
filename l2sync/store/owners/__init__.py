"""Owners by name: translates between the ids of this host and the names in entries."""
