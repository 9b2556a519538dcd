"""Carries the messages of the quorum over HTTP, between this host's agent and members at URLs."""
