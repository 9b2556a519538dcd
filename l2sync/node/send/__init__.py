"""The batches that this node sends: their composition, locks, pacing and release."""
