// The first view: what needs somebody, the trees, the hosts and their links.

import { attention } from "./attention.js";
import { changeRow } from "./changes.js";
import { h } from "./dom.js";
import { mark, part } from "./parts.js";
import { queuesPart } from "./queues.js";
import { quorumPart } from "./quorum.js";
import { segmentsPart } from "./segments.js";
import { isStuck, missingText, ofAll, pausedOn, reasonsOf, stateOf } from "./situation.js";
import { update } from "./state.js";
import { amount, count, moment, span } from "./words.js";
import { workloadsPart } from "./workloads.js";

const LATEST = 8;
const MOST_HOSTS = 12;

export function overview(state) {
  const { status } = state;
  return [
    needs(status),
    h(
      "div",
      { class: "columns" },
      h("div", {}, trees(status), workloadsPart(state), queuesPart(state), latest(state)),
      h("div", {}, hosts(state), segmentsPart(state), quorumPart(state)),
    ),
  ];
}

function needs(status) {
  const items = attention(status);
  if (!items.length) return null;
  const rows = items.map((item, place) =>
    h(
      "li",
      { key: `${item.subject} ${item.buttons ? item.buttons[0]?.[0] : ""} ${place}` },
      mark(item.tone),
      h("div", { class: "told" }, h("p", {}, h("strong", {}, item.subject), " ", item.text), (item.more ?? []).map((line) => h("p", {}, line))),
      h(
        "div",
        { class: "buttons" },
        (item.buttons ?? []).map(([text, act]) => h("button", { act }, text)),
        item.link && h("a", { href: item.link[0] }, item.link[1]),
      ),
    ),
  );
  return part("needs", "Needs you", null, h("ul", { class: "needs" }, rows));
}

function trees(status) {
  const rows = status.trees.map((tree) => treeRow(status, tree));
  const none = h("p", { class: "none" }, "No tree is configured on this host.");
  return part("trees", "Trees", null, rows.length ? h("ul", { class: "rows" }, rows) : none);
}

function treeRow(status, tree) {
  const stuck = isStuck(tree);
  const calm = status.attendance.here ? "good" : "wait"; // alone, a tree is in sync with nothing
  const paused = pausedOn(status, tree).length > 0;
  const tone = stuck ? "bad" : paused || tree.unshared ? "warn" : tree.state === "in sync" ? calm : "busy";
  const sentences = stuck || paused || tree.held.length ? [] : reasonsOf(status, tree);
  const size = `${count(tree.entries, "entry", "entries")}, ${amount(tree.bytes)}`;
  const free = tree.disk_size ? `${amount(tree.disk_free)} free` : "";
  const way = { receive: "only receives changes", send: "only sends changes" }[tree.direction];
  return h(
    "li",
    { key: tree.name, class: "tree" },
    h("div", { class: "who" }, mark(tone), h("strong", {}, tree.name), h("span", { class: "state" }, stateOf(tree))),
    h("span", { class: "end" }, size),
    h("p", { class: "facts" }, h("code", {}, tree.path), way && h("span", {}, way), free && h("span", { class: "end" }, free)),
    tree.missing_on?.length ? h("p", { class: "facts" }, `On ${ofAll(status, tree.hosts)}: ${missingText(tree, "it")}`) : null,
    tree.progress && progress(tree),
    sentences.map((line) => h("p", { class: "facts" }, line)),
  );
}

function progress(tree) {
  const { done, total, rate, left_s: left } = tree.progress;
  const speed = rate ? `, ${(rate / 1e6).toFixed(rate < 1e7 ? 1 : 0)} MB/s` : "";
  const rest = left === null ? "" : `, ${span(left)} left`;
  return h(
    "div",
    { class: "progress" },
    h("progress", { value: done, max: Math.max(total, 1), "aria-label": `Progress of ${tree.name}` }),
    h("span", {}, `${amount(done)} of ${amount(total)}${speed}${rest}`),
  );
}

/** This host first, then those with which something is wrong. */
function hosts({ status, allHosts }) {
  const { node, peers, attendance, segment } = status;
  const known = new Set(peers.map((peer) => peer.name));
  const absent = attendance.away.filter((one) => !known.has(one.name)).map((one) => ({ name: one.name, state: "away", since: one.since }));
  const calm = (peer) => peer.state === "online" && peer.in_sync !== false;
  const order = (one, other) => calm(one) - calm(other) || one.name.localeCompare(other.name, "en", { numeric: true });
  const others = [...peers, ...absent].sort(order);
  const shown = allHosts ? others : others.slice(0, MOST_HOSTS);
  const frames = segment.frame ? `${segment.way}, frames up to ${segment.frame} bytes` : "";
  const rows = [hostRow(node.name, "good", "this host", node.since, ""), ...shown.map((peer) => peerRow(peer, node))];
  if (shown.length < others.length) {
    const act = () => update({ allHosts: true });
    rows.push(h("li", { key: " more" }, h("button", { act, class: "quiet" }, `Show ${count(others.length - shown.length, "more host")}`)));
  }
  return part("hosts", "Hosts", frames, h("ul", { class: "rows" }, rows));
}

function peerRow(peer, node) {
  const online = peer.state === "online";
  const behind = online && peer.in_sync === false;
  const lacks = peer.owed_bytes ? `lacks ${amount(peer.owed_bytes)}` : behind ? "differs" : "";
  const link = online && typeof peer.rtt_ms === "number" ? `${peer.rtt_ms.toFixed(2)} ms` : "";
  const place = peer.segment && `on ${peer.segment}`;
  const version = peer.version && peer.version !== node.version ? `version ${peer.version}` : "";
  return hostRow(peer.name, online ? (behind ? "busy" : "good") : "warn", lacks || peer.state, lacks ? 0 : peer.since, link, [place, version].filter(Boolean).join(", "));
}

function hostRow(name, tone, text, at, link, version) {
  const when = at ? `${text} since ${moment(at)}` : text;
  return h(
    "li",
    { key: name },
    h("div", { class: "who" }, mark(tone), h("strong", {}, name), h("span", { class: "state" }, when)),
    link && h("span", { class: "dim", title: "round trip" }, link),
    version && h("p", { class: "facts" }, version),
  );
}

function latest(state) {
  const some = state.changes.slice(-LATEST).reverse();
  if (!some.length) return null;
  const more = h("a", { href: "#changes" }, "All changes");
  return part("latest", "Latest changes", more, h("ul", { class: "changes" }, some.map(changeRow)));
}
