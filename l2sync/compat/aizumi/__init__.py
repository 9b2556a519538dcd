"""Message queues over HTTP: the operations of our API, and the protocol of an existing message broker."""
