"""Directories that a peer opens or closes: what has to precede that, and what is confined (decision 135)."""
