"""What several services need of the operating system: text files, listening sockets, this host's address."""
