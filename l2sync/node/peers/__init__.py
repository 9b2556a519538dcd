"""What nodes announce to each other, and the peers that can't sync: by options, keys or protocol version."""
