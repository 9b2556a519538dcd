"""Protection from a host with outdated or duplicated state: rollbacks, clones, and forgotten tombstones."""
