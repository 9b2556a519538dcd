# Alert rules for Prometheus. docs/monitoring/README.md says how to use them.
groups:
  - name: l2sync
    rules:
      - alert: L2syncNoGate
        expr: up{job="l2sync"} == 0
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }}: the gate doesn't answer, so nothing is known of this host"
          remedy: "systemctl status l2sync-gate"
      - alert: L2syncNoAgent
        expr: l2sync_agent_up == 0
        for: 5m
        labels: {severity: critical}
        annotations:
          summary: "{{ $labels.instance }}: the agent doesn't answer, so nothing is synced"
          remedy: "systemctl status l2sync"
      - alert: L2syncAlone
        expr: l2sync_nodes_online == 0 and l2sync_nodes_expected > 0
        for: 10m
        labels: {severity: critical}
        annotations:
          summary: "{{ $labels.instance }} sees no other node"
          remedy: "l2sync status"
      - alert: L2syncNodeAway
        expr: l2sync_nodes_expected - l2sync_nodes_online > 0 and l2sync_nodes_online > 0
        for: 1h
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} misses {{ $value }} of its nodes"
          remedy: "l2sync status; l2sync forget NODE, if it will not return"
      - alert: L2syncNotInSync
        expr: l2sync_in_sync == 0
        for: 30m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} is not in sync for half an hour"
          remedy: "l2sync status"
      - alert: L2syncTreeUnshared
        expr: l2sync_tree_unshared == 1
        for: 30m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.tree }} on {{ $labels.instance }}: no other host has this tree"
          remedy: "l2sync status"
      - alert: L2syncHeld
        expr: l2sync_tree_held > 0
        for: 5m
        labels: {severity: critical}
        annotations:
          summary: "{{ $labels.tree }} on {{ $labels.instance }}: a mass deletion waits for a decision"
          remedy: "l2sync restore {{ $labels.tree }}, or l2sync approve {{ $labels.tree }}"
      - alert: L2syncPaused
        expr: l2sync_tree_paused == 1
        for: 5m
        labels: {severity: critical}
        annotations:
          summary: "{{ $labels.tree }} on {{ $labels.instance }} is paused"
          remedy: "l2sync status says why"
      - alert: L2syncFailingPaths
        expr: l2sync_tree_failing_paths > 0
        for: 30m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.tree }} on {{ $labels.instance }}: {{ $value }} paths can't be read or updated"
          remedy: "l2sync why PATH"
      - alert: L2syncConflicts
        expr: l2sync_tree_conflicts > 0
        for: 1h
        labels: {severity: info}
        annotations:
          summary: "{{ $labels.tree }} on {{ $labels.instance }} has {{ $value }} conflict copies"
          remedy: "l2sync conflicts -l"
      - alert: L2syncDiskFull
        expr: l2sync_tree_disk_free_bytes < 0.05 * l2sync_tree_disk_size_bytes
        for: 15m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.tree }} on {{ $labels.instance }}: less than 5 % of the disk is free"
          remedy: "free some space, or other nodes' changes can't be put in place"
      - alert: L2syncForgedFrames
        expr: rate(l2sync_events_total{event="bad_forged"}[10m]) > 0.1
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} gets frames that no key of its cluster has sealed"
          remedy: "a node with another key, or somebody attacks: l2sync status --verbose"
      - alert: L2syncLossySegment
        expr: rate(l2sync_retransmissions_total[10m]) > 5
        for: 30m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} has to repeat {{ $value | humanize }} messages a second"
          remedy: "look for a faulty cable, port or switch"
      - alert: L2syncNoMajority
        expr: l2sync_quorum_majority == 0
        for: 2m
        labels: {severity: critical}
        annotations:
          summary: "{{ $labels.instance }} reaches no majority of the quorum: no locks, no changed settings"
          remedy: "l2sync quorum status"
      - alert: L2syncSegmentApart
        expr: l2sync_wide_joined == 0
        for: 5m
        labels: {severity: critical}
        annotations:
          summary: "{{ $labels.instance }} is not joined to the segment {{ $labels.segment }}"
          remedy: "l2sync segments"
      - alert: L2syncDeadLetters
        expr: max by (queue) (l2sync_queue_dead) > 0
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "{{ $value }} messages of the queue {{ $labels.queue }} have failed too often"
          remedy: "l2sync queue redrive {{ $labels.queue }}"
      - alert: L2syncMessagesWait
        expr: time() - max by (queue) (l2sync_queue_oldest_time_seconds) > 3600
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "nobody has received the first message of the queue {{ $labels.queue }} for an hour"
          remedy: "l2sync queue stat {{ $labels.queue }}, and look at the hosts that should receive"
