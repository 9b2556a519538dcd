"""The WAN bridge: joins this host's Ethernet segment to the other segments of its cluster. Runs in the gate.

`service` starts one `session`, which wires the parts: `links` (encrypted ZeroMQ connections between gates),
`coordinator` (elects one bridge for each segment), `bridge` (routes frames between the agent and the links) and
`tunnel` (carries the quorum's messages).
"""
