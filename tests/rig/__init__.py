"""Helpers for tests, tools and the demonstration: a simulated segment, and virtual hosts on this machine."""
