galaxy_info:
  author: The l2sync authors
  description: Sets up a cluster that keeps directory trees identical.
  license: Apache-2.0
  min_ansible_version: "2.14"
dependencies: []
