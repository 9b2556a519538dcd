"""Workloads: declared once for the whole cluster, and run on one host at a time."""
