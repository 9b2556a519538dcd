"""Fail-over of workloads that keep writing, on real agents."""
