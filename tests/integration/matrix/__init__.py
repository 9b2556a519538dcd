"""The administrator's matrix: each job, on each kind of site, with each mishap, between three real agents."""
