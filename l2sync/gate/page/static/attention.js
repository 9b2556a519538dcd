// What somebody should know or decide, as a list of items. Each has a tone, a subject, a text and buttons.

import { approve, ban, forget, rescan, restoreTree, resume } from "./actions.js";
import { isPausedByUser, problemText, reasonsOf, TONES, unsharedText } from "./situation.js";
import { amount, count, moment, names, since, span } from "./words.js";

const DOING = { apply: "cannot be updated", read: "cannot be read" };
const MOST_FAILING = 10;
const LITTLE = 20; // less than 1/20 of a disk free
const LONG_AWAY_S = 3600;

/** The worst first. */
export function attention(status) {
  const items = [...ofOutage(status), ...status.trees.flatMap((tree) => ofTree(status, tree)), ...ofHosts(status)];
  return items.sort((one, other) => TONES.indexOf(other.tone) - TONES.indexOf(one.tone));
}

function ofOutage(status) {
  const text = problemText(status, "majority");
  const more = ["Bring back the members that are away. Workloads then start by themselves."];
  return text ? [{ tone: "bad", subject: "quorum", text, more }] : [];
}

function ofTree(status, tree) {
  const items = tree.held.length ? [held(tree)] : [];
  for (const one of tree.excluded ?? []) items.push({ tone: one.paused ? "warn" : "bad", subject: tree.name, text: one.text });
  if (isPausedByUser(tree)) {
    items.push({ tone: "warn", subject: tree.name, text: tree.paused_reason, buttons: [["Resume", () => resume(tree.name)]] });
  } else if (!tree.held.length && !["in sync", "partial", "syncing", "scanning", "waiting"].includes(tree.state)) {
    items.push({ tone: "bad", subject: tree.name, text: tree.paused_reason ?? reasonsOf(status, tree)[0] ?? tree.state });
  }
  if (tree.unshared) {
    const more = ["A tree is synced only with hosts that have a tree of the same name."];
    items.push({ tone: "warn", subject: tree.name, text: unsharedText(status, tree), more });
  }
  items.push(...failures(tree));
  for (const { node, path, reason, count: all } of tree.refused) {
    const more = all > 1 ? ` and ${count(all - 1, "other")}` : "";
    items.push({ tone: "bad", subject: tree.name, text: `${node} does not take ${path || "the root"}${more}: ${reason}` });
  }
  if (tree.conflicts) {
    const text = `${count(tree.conflicts, "conflict copy", "conflict copies")}: hosts changed the same file at the same time`;
    items.push({ tone: "warn", subject: tree.name, text, link: ["#conflicts", "Choose versions"] });
  }
  if (tree.local_changes) {
    const text = `${count(tree.local_changes, "change")} made here ${tree.local_changes === 1 ? "is" : "are"} not sent, because this tree only receives`;
    items.push({ tone: "warn", subject: tree.name, text });
  }
  for (const text of tree.warnings) items.push({ tone: "warn", subject: tree.name, text });
  if (tree.disk_free * LITTLE < tree.disk_size) {
    const text = `only ${amount(tree.disk_free)} of ${amount(tree.disk_size)} are free on its disk`;
    items.push({ tone: "warn", subject: tree.name, text });
  }
  if (tree.open_s) {
    items.push({ tone: "warn", subject: tree.name, text: `mass deletions are allowed for another ${span(tree.open_s)}` });
  }
  return items;
}

function held(tree) {
  const whole = tree.held.filter((one) => one.whole);
  const lines = tree.held.map(heldText);
  const tone = tree.held.every((one) => one.waiting) ? "warn" : "bad";
  const holders = names([...new Set(whole.map((one) => one.by))]);
  const buttons = whole.length
    ? [
        ["Take the other hosts' files", () => restoreTree(tree, holders)],
        [`Make all hosts like ${holders}`, () => approve(tree, holders, lines)],
      ]
    : [
        ["Restore the files", () => restoreTree(tree, "")],
        ["Delete them on all hosts", () => approve(tree, "", lines)],
      ];
  return { tone, subject: tree.name, text: lines[0], more: lines.slice(1), buttons };
}

function heldText(one) {
  if (one.whole) return `the whole tree is held by ${one.by}: ${one.text}`;
  const at = one.since ? ` since ${moment(one.since)}` : "";
  const state = one.waiting ? `waiting${at} in case the files come back` : `held${at}`;
  return `mass deletion on ${one.by}, ${state}: ${one.text}`;
}

/** One item for each reason, since one reason often has a thousand paths. The status names the first hundred. */
function failures(tree) {
  const alike = Map.groupBy(tree.failing, (one) => `${one.doing} ${one.reason}`);
  const shown = [...alike.values()].slice(0, MOST_FAILING);
  const rest = tree.failing_count - shown.flat().length;
  const items = shown.map((some) => {
    const [first] = some;
    const waits = some.map((one) => one.retry_s).filter((one) => one !== null);
    const again = waits.length ? [`Next try ${Math.min(...waits) ? `in ${span(Math.min(...waits))}` : "now"}.`] : [];
    const path = (first.path || ".") + (some.length > 1 ? ` and ${count(some.length - 1, "other")}` : "");
    const text = `${path} ${DOING[first.doing] ?? first.doing} here: ${first.reason}`;
    return { tone: "bad", subject: tree.name, text, more: again, buttons: [["Try now", () => rescan(tree.name)]] };
  });
  if (rest > 0) items.push({ tone: "bad", subject: tree.name, text: `${count(rest, "more path")} cannot be updated or read here` });
  return items;
}

function ofHosts(status) {
  const items = [];
  for (const peer of status.peers) {
    if (!Object.keys(peer.misbehaving).length) continue;
    const what = Object.entries(peer.misbehaving).map(([reason, times]) => `${reason} (${times})`);
    const buttons = [[`Ban ${peer.name}`, () => ban(peer.name)]];
    items.push({ tone: "bad", subject: peer.name, text: `violates the protocol: ${names(what)}`, buttons });
  }
  for (const one of status.attendance.away) {
    const long = one.since && Date.now() / 1000 - one.since > LONG_AWAY_S;
    const text = one.since ? `away for ${since(one.since)}, last heard at ${moment(one.since)}` : "expected, but never seen";
    items.push({ tone: "warn", subject: one.name, text, buttons: long ? [["Forget this host", () => forget(one.name)]] : [] });
  }
  for (const problem of status.problems) {
    if (["few", "link", "index", "refused"].includes(problem.code)) {
      items.push({ tone: "bad", subject: status.node.name, text: problem.text });
    } else if (problem.code === "segments") items.push({ tone: "warn", subject: "segments", text: problem.text });
    else if (problem.code === "interface") items.push({ tone: "warn", subject: "interfaces", text: problem.text });
    else if (["quorum", "redundancy"].includes(problem.code)) items.push({ tone: "warn", subject: "quorum", text: problem.text });
    else if (["reload", "restart"].includes(problem.code)) items.push({ tone: "warn", subject: "configuration", text: problem.text });
    else if (["hook", "hooks"].includes(problem.code)) items.push({ tone: "warn", subject: "hooks", text: problem.text });
  }
  for (const text of status.segment.suspects) items.push({ tone: "warn", subject: "segment", text });
  return items;
}
