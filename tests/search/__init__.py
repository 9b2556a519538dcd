"""The fault search: real agents on tmpfs, in simulated time (decision 138)."""
