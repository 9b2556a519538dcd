"""Clients of the control socket, blocking and for trio, with lease renewal and retry."""
