"""Keeps directory trees identical on all hosts of a cluster."""

__version__ = "0.4.0"
