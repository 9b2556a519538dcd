"""A tree's first merge with the cluster's, and its rejoin after a long absence."""
