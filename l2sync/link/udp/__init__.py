"""The link over one UDP socket, by multicast or by unicast (decision 146)."""
