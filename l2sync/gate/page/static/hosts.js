// The hosts: each with its state, its version of l2sync, and the state of each tree on it.

import { h } from "./dom.js";
import { mark, part, showMore } from "./parts.js";
import { differingHosts, exclusionOf, isPausedByUser, lackOf, localTone, stateOf, TONES } from "./situation.js";
import { update } from "./state.js";
import { amount, count, moment } from "./words.js";

const MAX_HOSTS = 12;
const MAX_NAMED_TREES = 4;

/** This host first, then the others from the worst down. Among equals, the unusual ones come first. */
export function hostsPart({ status, allHosts }) {
  const { node, peers, attendance, segment } = status;
  const known = new Set(peers.map((peer) => peer.name));
  const absent = attendance.away.filter((one) => !known.has(one.name)).map((one) => ({ name: one.name, state: "away", since: one.since }));
  const order = (one, other) =>
    TONES.indexOf(other.tone) - TONES.indexOf(one.tone) || isUnusual(other) - isUnusual(one) || one.name.localeCompare(other.name, "en", { numeric: true });
  const others = [...peers, ...absent].map((peer) => peerSummary(status, peer)).sort(order);
  const shown = allHosts ? others : others.slice(0, MAX_HOSTS);
  const trees = status.trees.map((tree) => treeSummary(tree, node.name, treeHere(status, tree)));
  const self = { name: node.name, tone: worstTone(trees), text: "this host", since: node.since, version: node.version, trees };
  const rows = [self, ...shown].map((host) => row(host, status.trees.length));
  const more = showMore(others.length - shown.length, "host", () => update({ allHosts: true }));
  const frames = segment.frame ? `${segment.way}, frames up to ${segment.frame} bytes` : "";
  return part("hosts", "Hosts", frames, h("ul", { class: "rows" }, rows, more));
}

function isUnusual(host) {
  return host.differs || host.trees.some((tree) => tree.tone !== "good");
}

function peerSummary(status, peer) {
  const { name, version, segment } = peer;
  const common = { name, version, segment, differs: Boolean(version) && version !== status.node.version };
  if (peer.state !== "online") {
    const had = status.attendance.away.find((one) => one.name === name)?.trees ?? [];
    const trees = had.map((tree) => ({ name: tree, tone: "wait", text: "unreachable" }));
    return { ...common, tone: "warn", text: peer.state, since: peer.since, trees };
  }
  const trees = status.trees.map((tree) => treeSummary(tree, name, treeOnPeer(tree, peer)));
  const state = peer.owed_bytes && !status.trees.some((tree) => lackOf(tree, name)) ? { text: `lacks ${amount(peer.owed_bytes)}` } : { text: "online", since: peer.since };
  return { ...common, ...state, tone: worstTone(trees), trees, rtt: peer.rtt_ms };
}

function treeSummary(tree, host, { tone, text }) {
  return { name: tree.name, tone, text: [text, exclusionOf(tree, host)].filter(Boolean).join(", ") };
}

function treeHere(status, tree) {
  const lack = tree.state === "syncing" && !tree.failing_count && lackOf(tree, status.node.name);
  return { tone: localTone(status, tree), text: lack ? `lacks ${lack}` : stateOf(tree) };
}

/** The state of one of this host's trees on an online peer. */
function treeOnPeer(tree, peer) {
  const excluded = tree.excluded?.find((one) => one.node === peer.name);
  if (excluded?.paused) return { tone: "warn", text: excluded.until ? `paused until ${moment(excluded.until)}` : "paused" };
  if (excluded) return { tone: "bad", text: "different options" };
  if (tree.missing_on?.includes(peer.name)) return { tone: "wait", text: "not configured" };
  const held = tree.held.find((one) => one.by === peer.name);
  if (held) return held.waiting ? { tone: "warn", text: "deletions delayed" } : { tone: "bad", text: "held" };
  const refusal = tree.refused.find((one) => one.node === peer.name);
  if (refusal) return { tone: "warn", text: `at least ${count(refusal.count, "file")} failing` };
  const lack = lackOf(tree, peer.name);
  if (lack) return { tone: "busy", text: `lacks ${lack}` };
  // To equal this host's copy is not enough: both may lack the changes of a third. An older agent knows no more.
  const equal = peer.in_sync || peer.trees_in_sync?.includes(tree.name);
  if (tree.up_to_date?.includes(peer.name) ?? equal) return { tone: "good", text: equal ? "in sync" : "has all changes" };
  // While the tree stands still here, nothing tells whether the peer's copy is well.
  if (isPausedByUser(tree) || ["paused", "held"].includes(tree.state)) return { tone: "wait", text: "not compared" };
  if (differingHosts(tree).includes(peer.name)) return { tone: "warn", text: "differs" };
  return { tone: "busy", text: equal ? "may lack changes" : "differs" };
}

function worstTone(trees) {
  return TONES[Math.max(0, ...trees.map((tree) => TONES.indexOf(tree.tone)))];
}

function row(host, total) {
  const facts = [host.since ? `${host.text} since ${moment(host.since)}` : host.text, host.segment && `on ${host.segment}`, typeof host.rtt === "number" && `${host.rtt.toFixed(2)} ms`];
  const version = host.version && h("span", { class: host.differs ? "version other" : "version" }, host.differs && "other version: ", host.version);
  return h(
    "li",
    { key: host.name },
    h("div", { class: "who" }, mark(host.tone), h("strong", {}, host.name)),
    version,
    h("p", { class: "facts" }, facts.filter(Boolean).join(", ")),
    host.trees.length > 0 && h("p", { class: "facts copies" }, treeGroups(host.trees, total)),
  );
}

/** The trees grouped by state, the worst first: a host takes a line or two, however many trees there are. */
function treeGroups(trees, total) {
  const groups = [...Map.groupBy(trees, (tree) => tree.text).values()];
  groups.sort(([one], [other]) => TONES.indexOf(other.tone) - TONES.indexOf(one.tone));
  return groups.map((group) => {
    const [{ tone, text }] = group;
    const all = group.length === total && total > MAX_NAMED_TREES;
    return h("span", { class: tone }, h("b", {}, all ? `all ${total} trees` : group.map((tree) => tree.name).join(", ")), ` ${text} `);
  });
}
