"""The order of pointers across hosts: what a sender queues, and how a receiver catches up (decision 121)."""
