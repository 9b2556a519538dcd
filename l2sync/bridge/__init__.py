"""The gate's part of a cluster with several segments: wide links, their bridges, and who is which."""
