"""Who is the bridge of each segment: decided by the quorum, or by the ZooKeeper of a site."""
