"""Decides which change of a tree is scanned and reported when. It does no I/O; times are monotonic, in ns."""
