"""Leader election for the segments' bridges, and the list of hosts. Backed by the quorum or by ZooKeeper.

`registration` is the algorithm. It runs on a `registry`, which `quorum` and `zookeeper` implement.
"""
