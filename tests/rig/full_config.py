"""A valid configuration that sets the keys of all tables."""

FULL_CONFIG = """\
[cluster]
name = "web"
key_file = "/k"
interface = "eth0"
ethertype = 0x88B5
destination = "broadcast"
max_rate = ""
expect = ["web1", "web2"]
min_nodes = 0
segment = ""
remote_wait_s = 1
transport = ["ethernet", "udp"]
peers = ["10.0.1.5"]
port = 5560

[node]
name = "web1"
state_dir = "/var/lib/l2sync"
control_socket = "/run/l2sync/control.sock"
control_group = "l2sync"

[log]
level = "info"
format = "auto"

[gate]
listen = ["127.0.0.1:10000"]
certificate = "/c"
key = "/k"
ca = ""
certificates = { alice = "read" }
token_file = ""
tokens = "/etc/l2sync/tokens"
others = "none"
names = ["web1.example"]
origins = ["https://admin.example"]
foreign = ["http://10.0.0.8:9000"]
members = { web1 = "http://10.0.0.1:10000" }
groups = ["cluster1"]
workloads = ["process"]
workload_users = ["www-data"]
allow_commands = ["/usr/local/bin/backup now"]
broker = ["127.0.0.1:8080"]
compat_clients = { "10.0.0.7" = "operate" }

[overlay]
listen = ["0.0.0.0:5557"]
overlords = ["10.0.1.5:5557", "10.0.2.5:5557"]
max_rate = "50Mbit"
session_s = 10
coordinator = "quorum"
zookeeper = ["10.0.1.9:2181"]
zookeeper_root = "/dimint"
zookeeper_user = "l2sync"
zookeeper_password_file = "/etc/l2sync/zookeeper"
zookeeper_sasl = true
clients = ["127.0.0.1:5556"]
foreign_nodes = ["10.0.1.5:5559"]
foreign_clients = ["10.0.1.5:5560"]

[[tree]]
name = "t"
path = "/srv/t"
ignore = ["*.swp", "cache/"]
ignore_file = "root"
exclude = []
devices = false
direction = "both"
owners = "number"
privileged = false
allow_identity = false
conflicts = "aside"
cross_mounts = false
max_delete_percent = 50
brake_grace_s = 60
brake_ignore = []
tombstone_days = 90
settle_ms = 50
close_wait_s = 30
max_conflicts = 10
keep_versions_days = 0
keep_versions_size = "1G"
watch = "auto"
rescan_s = 3600

[[hook]]
tree = "t"
paths = ["*.conf"]
run = ["systemctl", "reload", "nginx"]
on = ["batch"]
user = "root"
timeout = 60
delay = 0
name = "nginx"

[[queue.feed]]
queue = "events"
on = ["in_sync"]
tree = "t"
"""
