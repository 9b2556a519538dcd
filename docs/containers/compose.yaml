# One agent for each host. See ../containers.md.
name: l2sync
services:
  l2sync:
    image: localhost/l2sync:latest
    restart: unless-stopped
    # The node has the host's name and addresses, and listens on its UDP port 5560.
    network_mode: host
    uts: host
    # The agent has to see which files other containers have mounted, or their writes to replaced ones are lost.
    pid: host
    read_only: true
    cap_drop: [ALL]
    cap_add: [CHOWN, DAC_OVERRIDE, FOWNER, FSETID, SETFCAP, LEASE, NET_ADMIN]
    security_opt: ["no-new-privileges:true"]
    stop_grace_period: 30s
    tmpfs: [/run, /tmp]
    volumes:
      - /etc/l2sync:/etc/l2sync
      - /var/lib/l2sync:/var/lib/l2sync
      - /srv/www:/srv/www
