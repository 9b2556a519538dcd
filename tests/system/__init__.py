"""Tests of single parts that need the real system: mounts, FUSE, strace, namespaces, systemd, servers."""
