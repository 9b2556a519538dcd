"""Turns a log event into a line for people: first a sentence, then the other fields."""

from __future__ import annotations

import re
import string
from collections.abc import Mapping

_SAYINGS = {
    "started": "node {node} has started on {interface}",
    "stopping": "stopping ({signal})",
    "joined": "this node is a member of the cluster",
    "refused": "the cluster refuses this node: {reason}",
    "peer_online": "{peer} is online",
    "peer_offline": "{peer} is offline: {reason}",
    "peer_failed": "{peer} cannot update {path}: {reason}",
    "peer_misbehaves": "{peer} violates the protocol: {reason}",
    "entries_failed": "{tree}: {path} cannot be updated: {reason}",
    "tree_held": "{tree} is held: {reason}",
    "tree_released": "{tree} is no longer held: {reason}",
    "tree_paused": "{tree} is paused: {reason}",
    "tree_resumed": "{tree} is no longer paused",
    "peer_excluded": "{tree}: {reason}",
    "peer_resumed": "{tree} is synced with {peer} again",
    "tree_warning": "{tree}: {reason}",
    "deletion_waits": "{tree}: a mass deletion waits in case the files come back: {reason}",
    "brake_opened": "{tree}: {by} allows mass deletions for {seconds} s",
    "decided": "{tree}: {by} {action}",
    "set_aside": "{tree}: files were moved out of the tree, to {place}",
    "not_restored": "{tree}: {path} cannot be restored: {reason}",
    "restored_narrowed": "{tree}: {path} is restored, but {reason}",
    "not_set_aside": "{tree}: {path} cannot be moved to .l2sync/aside: {reason}",
    "waiting_at_start": "{reason}",
    "no_udp_peer": "no member is found over UDP: {reason}",
    "waiting_for_link": "waiting for the interface: {reason}",
    "not_reloaded": "the configuration could not be reloaded: {fault}",
    "restart_needed": "{reason}",
    "reloaded": "the configuration has been reloaded",
    "cluster_warning": "{reason}",
    "ban": "{reason}",
    "quorum_master": "{master} is the master of the quorum",
    "quorum_no_master": "the quorum has no master: {reason}",
    "quorum_recovered": "this node has recovered the quorum, and is its only member",
    "quorum_state_saved": "the former state of the quorum is saved in {path}, for l2sync quorum restore",
    "quorum_rejoined": "this node is a member of the quorum again",
    "quorum_log_lost": "this node has lost its log of the quorum, and doesn't vote: {reason}; {remedy}",
    "quorum_log_not_written": "the quorum's log cannot be written, and this node doesn't vote; "
    "next try in {again_s} s: {reason}",
    "quorum_log_written_again": "the quorum's log can be written again, and this node votes",
    "bridge_not_possible": "this segment can't be joined to others; next try in {again_s} s: {reason}",
    "bridge_failed": "an error ends the exchange of frames with the gate for {again_s} s: {reason}",
    "witness_started": "the witness of {cluster} listens at {at}",
    "witness_does_not_vote": "the witness does not vote: {reason}",
    "witness_votes_again": "the witness votes again",
    "member_not_banned": "{node} is a member of the quorum, so the setting {setting} has no effect yet",
    "keys_changed": "the cluster keys are now {keys}, by the quorum's settings; the first one encrypts",
    "keys_not_changed": "the key change in the quorum's settings has to wait: {reason}",
    "common_rate": "the quorum's setting {setting} is {rate} now",
    "quorum_not_sent": "a message of the quorum to {peer} ({kind}) cannot be sent, and others may fail too: {reason}",
    "gate_started": "the gate listens at {urls}",
    "no_broker": "the gate runs without its message broker: {reason}; {remedy}",
    "gate_without_agent": "the gate cannot reach the agent; next try in {again_s} s: {reason}",
    "gate_with_agent": "the gate reaches the agent again",
    "token_unsafe": "{reason}; {remedy}",
    "local_user_unknown": "{reason}; {remedy}",
    "workload_started": "the workload {workload} has started here",
    "workload_failed": "an error in the gate ends the workload {workload}: {reason}",
    "workload_ended": "the workload {workload} has ended: {how}",
    "workload_killed": "the workload {workload} was killed: {reason}",
    "workload_unhealthy": "the workload {workload} is restarted: {reason}",
    "workload_not_locked": "the workload {workload} can't be locked: {reason}",
    "workload_lock_lost": "the workload {workload} is ended here, because its lock is lost",
    "workload_not_flushed": "the last changes of the workload {workload} may not be on all hosts yet: {reason}",
    "orphaned_vm_destroyed": "the VM {domain} ran without a lock, and was powered off",
    "libvirt_unavailable": "waiting for libvirt to confirm that no VM runs without a lock: {reason}",
    "hooks_started": "{count} hooks wait for events",
    "setting_ambiguous": "{reason}",
    "hook_doubtful": "{reason}",
    "no_hooks": "{file} has no [[hook]], so there is nothing to do",
    "hook_run": "the hook {hook} has run",
    "hook_failed": "the hook {hook} has failed; next try in {again_s} s: {reason}",
    "hook_error": "an error in l2sync stopped the hook {hook} for a minute: {reason}",
    "hook_not_noted": "the hook {hook} has run, but may run again after a restart: {reason}",
    "hook_without_agent": "the hook {hook} gets no events: {reason}",
    "gate_request": "{caller}: {method} {path}: status {status}",
    "token_refused": "a wrong token of {sender} is refused",
    "tokens_unreadable": "no token of {file} is valid: {reason}",
    "group_failed": "this host rejoins the group {group} after an error: {reason}",
    "group_master": "the master of the group {group} is {master}",
    "group_no_master": "the group {group} has no master",
    "overlay_failed": "an error has ended the links to other segments; next try in {again_s} s: {reason}",
    "segment_has_bridge": "{host} is the bridge of {segment}",
    "segment_without_bridge": "{segment} has no bridge",
    "wide_link_made": "there is a link to {host}, the bridge of {segment}",
    "wide_link_lost": "the link to {host}, the bridge of {segment}, has ended",
    "segments_problem": "a problem with the segments: {reason}",
    "segments_problem_over": "the problem with the segments is over",
    "overlay_not_listening": "the gate does not listen for other hosts: {reason}",
    "host_request_failed": "an error in a request of {host} ({kind}): {reason}",
    "answer_not_sent": "an answer could not be sent to {host}: {reason}",
    "message_failed": "an error in a message to {url}: {reason}",
    "foreign_nodes_gone": "{count} nodes of another system have gone",
    "foreign_request_failed": "an error in the gate stopped a request of {client}: {reason}",
    "overlord_failed": "an error has ended the service for another system; next try in {again_s} s: {reason}",
    "coordinator_idle": "{reason}; {remedy}",
    "node_without_zookeeper": "a node at {client} has got its role, but {reason}",
    "no_foreign": "the gate runs, but does not serve {whom} of another system: {reason}; {remedy}",
    "not_accepted": "the gate accepts no new clients for a moment: {reason}",
    "stream_failed": "an error in the gate ended a stream of events: {reason}",
    "request_failed": "an error in the gate stopped a request for {path}: {reason}",
    "request_refused": "a request of {sender} is refused: {reason}",
    "quorum_error": "an error in the quorum, which the sync does not depend on: {reason}",
    "quorum_failed": "an error stopped this node's member of the quorum; next try in {again_s} s: {reason}",
    "node_departed": "{node} is no longer expected, as ordered on {by}",
    "tree_joined": "{tree}: has joined the cluster",
    "join_given_up": "{tree}: no longer waits for the cluster, as approved",
    "files_restricted": "{tree}: {count} entries, such as {path}, were restricted: another host gave their directory "
    "wider permissions before it knew of them; to share them, run chmod",
    "found_obsolete": "{tree}: {count} entries here were deleted or replaced in the cluster; they go to .l2sync/aside",
    "probation": "{tree}: {reason}; comparing the tree with the other hosts",
    "probation_over": "{tree}: the comparison with the other hosts has ended: {reason}",
    "twin": "{tree}: {peer} has the same identity as this host: {reason}",
    "copies_cleared": "{tree}: removed {count} conflict copies that are no longer needed",
    "absence_passed_over": "{tree}: {count} files disappeared while the tree was unusable; they are fetched again",
    "local_undone": "{tree}: undid {count} local changes",
    "index_rolled_back": "{tree}: the index is older than expected: {reason}",
    "index_damaged": "{tree}: the index was damaged, and is replaced: {reason}",
    "state_unreadable": "{file} cannot be read, so {consequence}: {reason}",
    "index_not_closed": "an index could not be closed: {reason}",
    "index_not_writable": "{tree}: the index cannot be written: {reason}",
    "tree_left_alone": "{tree} is not synced: {reason}; {remedy}",
    "tree_failed": "{tree} is paused for {again_s} s after an error in the agent: {reason}",
    "tree_taken_up": "{tree} is synced again",
    "watching": "{tree}: changes are reported by {by}",
    "watching_failed": "{tree}: an error ended the watch for changes; next try in {again_s} s",
    "watch_limit": "{tree}: {reason}",
    "watch_overflow": "{tree}: {reason}; {remedy}",
    "not_watched": "{tree}: changes cannot be watched: {reason}; {remedy}",
    "mounted_file": "{tree}: {reason}",
    "no_leases": "{tree}: {reason}; {remedy}",
    "small_receive_buffer": "{reason}; {remedy}",
    "no_fanotify": "fanotify cannot be used: {reason}; {remedy}",
    "private_directory_restored": "{tree}: {reason}",
    "attributes_carried": "{tree}: {namespaces} attributes are not set on this host: {reason}",
    "unlocked_unseen": "{tree}: the last changes under a lock could not be scanned: {reason}",
    "events_not_written": "events wait, because they cannot be written: {reason}",
    "feed_waits": "events wait for the queue {queue}: {reason}",
    "events_damaged": "the journal of events was damaged, and is replaced; the old one is {kept}: {reason}",
    "events_of_tree_wait": "{tree}: its events wait: {reason}",
    "status_not_told": "after an error in the agent, it reports no events except for changed files",
    "changes_not_noted": "{count} changes are missing in l2sync log: {reason}",
    "way_changed": "frames to all nodes now travel by {now}, not by {before}: {reason}",
    "frame_size_changed": "frames have up to {now} bytes now, not {before}: {reason}",
    "mtu_changed": "the interface's MTU is {now} now, not {before}",
    "hearing_changed": "{reason}",
    "another_version": "the host at {address} uses protocol version {version}, this one uses {ours}; {remedy}",
    "segment_not_named": "the host at {address} forwards frames from other segments; {remedy}",
    "interface_fails": "{interface} does not work: {reason}",
    "interface_works": "{interface} works again",
    "interface_fault_over": "{interface} no longer seems to lose the frames that it sends",
    "link_down": "the interface is down: {reason}",
    "link_up": "the interface is up again",
    "filter_not_set": "the kernel's filter for frames could not be set: {reason}",
    "frame_too_long": "a frame was too long for the interface: {reason}",
    "frame_not_understood": "an error in the agent stopped the handling of a frame",
    "result_not_taken": "an error in the agent stopped the handling of a result",
    "not_described": "an error in the agent stopped the report to systemd",
    "control_request_failed": "an error in the agent stopped a user's request",
    "session_outworn": "the agent needs a new session: {reason}",
    "beginning_anew": "the agent begins a new session: {reason}",
    "joining_again": "the agent tries to join again: {reason}",
    "agent_failed": "an error ended the agent",
    "session_failed": "an error ended the session; the next one begins in {again_s} s: {reason}",
    "session_taken_again": "{reason}: {remedy}",
    "unlisted_transition": "please report this error in l2sync: {of}: {before} is followed by {after}",
}
"""The sentence of each event. A test checks that every event has one, and the fields that it needs."""
_ALWAYS = ("tree", "reason")


def fields_of(event: str) -> set[str] | None:
    """The names of the fields in an event's sentence; None if the event has no sentence."""
    if (saying := _SAYINGS.get(event)) is None:
        return None
    return {name for _, name, _, _ in string.Formatter().parse(saying) if name}


def sentence(event: str, fields: Mapping[str, object]) -> str:
    """Format an event, without time and level. ``fields`` that the sentence doesn't use follow as `name=value`."""
    saying, used = _SAYINGS.get(event, ""), fields_of(event)
    if used is None or not used <= fields.keys():
        about = "{tree}: " if "tree" in fields else ""
        saying = f"{about}{event.replace('_', ' ')}" + (": {reason}" if "reason" in fields else "")
        used = {name for name in _ALWAYS if name in fields}
    words = saying.format_map({name: fields[name] for name in used})
    if (more := fields.get("more")) is not None:
        words += f" (and {more} more)"
    rest = [f"{name}={_value(value)}" for name, value in fields.items() if name not in used and name != "more"]
    return "  ".join([words, " ".join([*rest, f"event={event}"])])


def _value(value: object) -> str:
    text = str(value)
    if text and " " not in text and '"' not in text:
        return text
    # Escaped quotes can't end the value and forge a field, and a doubled backslash can't cancel that escape.
    return '"' + re.sub(r'(\\*)("|$)', lambda match: match[1] * 2 + (match[2] and '\\"'), text) + '"'
