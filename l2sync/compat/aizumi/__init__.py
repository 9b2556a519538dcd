"""The HTTP protocol of aizumi, a message broker, on top of l2sync's queues (docs/compat/aizumi.md)."""
