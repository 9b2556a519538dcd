"""Fault injection into the reading of files by scans."""

from l2sync.store.scan import small_file_reader


def patch_reader(monkeypatch, owner, name, replacement):
    """Replace a step of reading a single file. The loop over small files hands them all back, as it does at a fault."""
    monkeypatch.setattr(small_file_reader, "scan_files", lambda _, names, *__: [None] * len(names))
    monkeypatch.setattr(owner, name, replacement)
