"""The commands that change the configuration of a host that is set up: `l2sync tree` and `l2sync config`."""
