// What somebody should know or decide, as a list of items. Each has a severity, a subject, a text, paths and buttons.

import { approve, ban, forget, rescan, restoreTree, resume } from "./actions.js";
import { isLongAway, Severity, severityOf } from "./severity.js";
import { aloneSeverity, differsText, isAlone, isDiffering, isPausedByUser, isUsable, reasonsOf, unsharedText } from "./situation.js";
import { mayOperate } from "./state.js";
import { amount, count, moment, names, since, span } from "./words.js";

const { WARNING, ADVICE, NOTE } = Severity;
const DOING = { apply: "cannot be updated", read: "cannot be read" };
const HOW = { changed: "differs from", unknown: "may differ from" };
const MOST_FAILING = 10;
const LITTLE = 20; // less than 1/20 of a disk free
/** Problems that pass by themselves, or whose items are made from other parts of the status. All others are listed. */
const UNLISTED = new Set("alone away behind scanning joining unshared paused maintenance options waiting held unreadable failing local".split(" "));
const SUBJECTS = {
  majority: "quorum",
  quorum: "quorum",
  redundancy: "quorum",
  segments: "segments",
  interface: "interfaces",
  reload: "configuration",
  restart: "configuration",
  hook: "hooks",
  hooks: "hooks",
  restore: "history",
};
const REMEDIES = { majority: ["Bring the missing members back online. Workloads then start automatically."] };

/** The worst first. */
export function attention(status) {
  const items = [...ofProblems(status), ...ofWork(status), ...status.trees.flatMap((tree) => ofTree(status, tree)), ...ofHosts(status)];
  return items.sort((one, other) => one.severity - other.severity);
}

function ofProblems(status) {
  const listed = status.problems.filter(({ code }) => !UNLISTED.has(code));
  listed.sort((one, other) => (other.code === "majority") - (one.code === "majority"));
  const items = listed.map(({ code, text }) => ({ severity: severityOf(code), subject: SUBJECTS[code] ?? status.node.name, text, more: REMEDIES[code] }));
  if (isAlone(status)) items.push({ severity: aloneSeverity(status), subject: status.node.name, text: "is alone, so its changes reach no other host", more: ["Check that the other hosts are up, and that the network reaches them."] });
  return items;
}

function ofWork({ workloads = [], queues = [] }) {
  const waiting = workloads.filter((one) => one.state === "waiting");
  const failed = queues.filter((one) => one.dead);
  return [
    ...waiting.map((one) => ({ severity: ADVICE, subject: one.name, text: "should run, but no host runs it", more: ["For the reason, run l2sync workload list."] })),
    ...failed.map((one) => ({ severity: WARNING, subject: one.name || `queue ${one.number}`, text: `has ${count(one.dead, "dead letter")}`, more: ["To retry them, run l2sync queue redrive."] })),
  ];
}

function ofTree(status, tree) {
  const items = tree.held.length ? [held(tree)] : [];
  const add = (severity, text, rest) => items.push({ severity, subject: tree.name, text, ...rest });
  for (const one of tree.excluded ?? []) add(severityOf(one.paused ? "maintenance" : "options"), one.text);
  if (isPausedByUser(tree)) {
    const text = `is paused on ${status.node.name} until ${tree.paused_until ? moment(tree.paused_until) : "it is resumed"}`;
    add(severityOf("maintenance"), text, { buttons: mayOperate() ? [["Resume", () => resume(tree.name)]] : [] });
  } else if (!tree.held.length && !isUsable(tree)) add(severityOf(tree.state), tree.paused_reason ?? reasonsOf(status, tree)[0] ?? tree.state);
  if (tree.unshared) add(severityOf("unshared"), unsharedText(status, tree), { more: ["A tree is synced only with hosts that have a tree of the same name."] });
  items.push(...failures(tree, status.node.name));
  for (const { node, path, reason, count: all } of tree.refused) {
    const more = all > 1 ? ` and at least ${count(all - 1, "other path")}` : ""; // a host reports only some of them
    add(severityOf("behind"), `${node} cannot apply ${path || "the root"}${more}: ${reason}`);
  }
  if (tree.differences?.length) {
    const causes = tree.differences.flatMap((one) => one.causes).map(({ node, text }) => (node ? `${node}: ${text}` : text));
    const more = [...new Set(causes), ...(tree.more_differences ? [`To list all paths: l2sync diff ${tree.name}`] : [])];
    add(isDiffering(tree) ? severityOf("behind") : NOTE, differsText(tree), { paths: tree.differences.map(difference), more });
  }
  if (tree.disk_free * LITTLE < tree.disk_size) add(ADVICE, `only ${amount(tree.disk_free)} of ${amount(tree.disk_size)} are free on its disk`, { more: [`Free some space in ${tree.path} on ${status.node.name}.`] });
  if (tree.conflicts) {
    const text = `${count(tree.conflicts, "conflict copy", "conflict copies")}: hosts changed the same file at the same time`;
    add(NOTE, text, { link: ["#conflicts", "Choose versions"] });
  }
  if (tree.local_changes) {
    const text = `${count(tree.local_changes, "change")} made on ${status.node.name} ${tree.local_changes === 1 ? "is" : "are"} not sent, because the tree is receive-only there`;
    add(severityOf("local"), text, { more: [`To undo local changes: l2sync restore ${tree.name}`] });
  }
  for (const text of tree.warnings) add(NOTE, text);
  if (tree.open_s) add(NOTE, `mass deletions are allowed for another ${span(tree.open_s)}`);
  return items;
}

/** A path with how it differs, in the words of `l2sync diff`. */
function difference({ tree, path, path_base64: exact, hosts, how, missing_on: missing }) {
  const way = missing.length ? (hosts.includes(missing[0]) ? "missing on" : "missing here, exists on") : (HOW[how[0]] ?? `other ${names(how)} on`);
  return { tree, path, exact, text: `${way} ${names(hosts)}` };
}

function held(tree) {
  const whole = tree.held.filter((one) => one.whole);
  const lines = tree.held.map(heldText);
  const severity = severityOf(tree.held.every((one) => one.waiting) ? "waiting" : "held");
  const holders = names([...new Set(whole.map((one) => one.by))]);
  const buttons = whole.length
    ? [
        ["Use the other hosts' files", () => restoreTree(tree, holders)],
        [`Make all hosts match ${holders}`, () => approve(tree, holders, lines)],
      ]
    : [
        ["Restore the files", () => restoreTree(tree, "")],
        ["Delete them on all hosts", () => approve(tree, "", lines)],
      ];
  return { severity, subject: tree.name, text: lines[0], more: lines.slice(1), buttons };
}

function heldText(one) {
  if (one.whole) return `the whole tree is held by ${one.by}: ${one.text}`;
  const at = one.since ? ` since ${moment(one.since)}` : "";
  const state = one.waiting ? `waiting${at} in case the files come back` : `held${at}`;
  return `mass deletion on ${one.by}, ${state}: ${one.text}`;
}

/** One item for each reason, since one reason often has a thousand paths. The status names the first hundred. */
function failures(tree, host) {
  const alike = Map.groupBy(tree.failing, (one) => `${one.doing} ${one.reason}`);
  const shown = [...alike.values()].slice(0, MOST_FAILING);
  const rest = tree.failing_count - shown.flat().length;
  const items = shown.map((some) => {
    const [first] = some;
    const waits = some.map((one) => one.retry_s).filter((one) => one !== null);
    const again = waits.length ? [`Next retry ${Math.min(...waits) ? `in ${span(Math.min(...waits))}` : "now"}.`] : [];
    const path = (first.path || ".") + (some.length > 1 ? ` and ${tree.failing_count > tree.failing.length ? "at least " : ""}${count(some.length - 1, "other path")}` : "");
    const text = `${path} ${DOING[first.doing] ?? first.doing} on ${host}: ${first.reason}`;
    return { severity: severityOf("failing"), subject: tree.name, text, more: again, buttons: [["Retry now", () => rescan(tree.name)]] };
  });
  if (rest > 0) items.push({ severity: severityOf("failing"), subject: tree.name, text: `${count(rest, "more path")} cannot be updated or read on ${host}`, more: [`To list them: l2sync why ${tree.name}:`] });
  return items;
}

function ofHosts(status) {
  const items = [];
  for (const peer of status.peers) {
    if (!Object.keys(peer.misbehaving).length) continue;
    const what = Object.entries(peer.misbehaving).map(([reason, times]) => `${reason} (${times})`);
    const buttons = [[`Ban ${peer.name}`, () => ban(peer.name)]];
    items.push({ severity: ADVICE, subject: peer.name, text: `violates the protocol: ${names(what)}`, buttons });
  }
  for (const one of status.attendance.away) {
    const long = isLongAway(one.since);
    const text = one.since ? `away for ${since(one.since)}, last seen at ${moment(one.since)}` : "expected, but never seen";
    const buttons = long && one.since ? [["Forget this host", () => forget(one.name)]] : [];
    items.push({ severity: long ? WARNING : severityOf("away"), subject: one.name, text, buttons });
  }
  for (const text of status.segment.suspects) items.push({ severity: ADVICE, subject: "segment", text });
  return items;
}
