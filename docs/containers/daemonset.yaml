# One agent for each node. See ../containers.md.
apiVersion: v1
kind: ConfigMap
metadata:
  name: l2sync
data:
  l2sync.toml: |
    [cluster]
    name = "web"
    key_file = "/etc/l2sync/cluster.key"
    transport = "udp"
    peers = ["l2sync-peers"]

    [[tree]]
    name = "www"
    path = "/srv/www"
    conflicts = "aside"
    max_conflicts = 10
    keep_versions_days = 7
---
# A headless service: its name resolves to the addresses of all agents.
apiVersion: v1
kind: Service
metadata:
  name: l2sync-peers
spec:
  clusterIP: None
  publishNotReadyAddresses: true
  selector: {app: l2sync}
  ports:
    - {name: l2sync, port: 5560, protocol: UDP}
---
apiVersion: apps/v1
kind: DaemonSet
metadata:
  name: l2sync
spec:
  # An upgrade goes on to the next node when this one's agent has answered for a minute.
  minReadySeconds: 60
  selector:
    matchLabels: {app: l2sync}
  template:
    metadata:
      labels: {app: l2sync}
    spec:
      # The agent has the node's host name, which outlasts the pod.
      hostNetwork: true
      # It has to see which files other pods have mounted, or their writes to replaced ones are lost.
      hostPID: true
      dnsPolicy: ClusterFirstWithHostNet
      automountServiceAccountToken: false
      enableServiceLinks: false
      containers:
        - name: l2sync
          image: localhost/l2sync:latest  # replace it with the name in your registry
          imagePullPolicy: IfNotPresent
          ports:
            - {containerPort: 5560, protocol: UDP}
          readinessProbe:
            exec: {command: [l2sync, status]}
            periodSeconds: 20
            timeoutSeconds: 10
            failureThreshold: 2
          securityContext:
            readOnlyRootFilesystem: true
            allowPrivilegeEscalation: false
            capabilities:
              drop: [ALL]
              add: [CHOWN, DAC_OVERRIDE, FOWNER, FSETID, SETFCAP, LEASE, NET_ADMIN]
          volumeMounts:
            - {name: config, mountPath: /etc/l2sync, readOnly: true}
            - {name: state, mountPath: /var/lib/l2sync}
            - {name: www, mountPath: /srv/www}
            - {name: run, mountPath: /run}
            - {name: tmp, mountPath: /tmp}
      volumes:
        - name: config
          projected:
            defaultMode: 256  # 0400: the agent refuses a key that others can read
            sources:
              - configMap: {name: l2sync}
              - secret: {name: l2sync}
        - name: state
          hostPath: {path: /var/lib/l2sync, type: DirectoryOrCreate}
        - name: www
          hostPath: {path: /srv/www, type: DirectoryOrCreate}
        - {name: run, emptyDir: {}}
        - {name: tmp, emptyDir: {}}
