"""A quorum of real agents under faults, and the check that its history is linearizable."""
