"""Operating system helpers that several services share: text files, listening sockets, this host's address."""
