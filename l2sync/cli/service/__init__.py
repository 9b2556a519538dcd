"""`l2sync service`: the systemd units of this host."""
