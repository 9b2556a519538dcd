// What the status comes to: one sentence that tells whether all is in sync, one that tells why not, and a tone.

import { isLongAway, lookOf, Severity, severityOf } from "./severity.js";
import { amount, count, moment, names, since, timeLeft } from "./words.js";

/** Tones, from calm to alarming. Each has an image, which is also the icon of the browser's tab. */
export const TONES = ["good", "busy", "warn", "bad"];
export const NO_MAJORITY = "stopped: no majority";
const PASSING = new Set(["in sync", "partial", "syncing", "scanning", "waiting", "joining"]);
const MAX_NAMED_TREES = 3;

/** The tone, the headline and the sentence below it. `lost`: why nothing new is heard; null: all is well. */
export function situation(status, lost) {
  if (lost) return silence(status, lost);
  if (!status) return { tone: "wait", headline: "Connecting to the agent", lead: "" };
  const outage = problemText(status, "majority");
  if (outage) return { tone: "bad", headline: outageHeadline(status), lead: problemText(status, "quorum") ?? outage };
  const { attendance } = status;
  const halt = status.problems.find((one) => severityOf(one.code) === Severity.OUTAGE);
  const critical = status.trees.find(isCritical);
  const joining = status.trees.find((tree) => tree.state === "joining");
  if (joining && !halt && !critical) return notJoined(status, joining);
  if (isAlone(status) && (halt || !critical || isLongAway(attendance.alone_since))) return alone(status);
  if (halt) return { tone: "bad", headline: `Not in sync: ${status.node.name} cannot sync`, lead: halt.text };
  const stuck = critical ?? status.trees.find(isStuck);
  if (stuck) return { tone: critical ? "bad" : "warn", headline: `Not in sync: ${stuckText(stuck)}`, lead: `${causes(stuck)} ${awayText(status)}`.trim() };
  const paused = status.trees.find((tree) => pausedOn(status, tree).length);
  if (paused) return { tone: "warn", headline: `${paused.name} is paused on ${names(pausedOn(status, paused))}`, lead: awayText(status) };
  const differing = status.trees.find(isDiffering);
  if (differing) return { tone: "warn", headline: `Not in sync: ${differing.name} ${differsText(differing)}`, lead: awayText(status) };
  if (!status.in_sync || status.trees.some((tree) => tree.lacks?.length)) return busy(status);
  if (!attendance.others) return { tone: "warn", headline: "No other host is known", lead: setUpText(status) };
  const unshared = status.trees.find((tree) => tree.unshared);
  if (unshared) return { tone: "warn", headline: `Not shared: ${unsharedText(status, unshared)}`, lead: awayText(status) };
  const hosts = attendance.here + 1 - Math.max(0, ...status.trees.map((tree) => tree.missing_on?.length ?? 0));
  const missing = status.trees.filter((tree) => tree.missing_on?.length).slice(0, MAX_NAMED_TREES);
  const absent = [awayText(status), ...missing.map((tree) => `${missingText(tree, tree.name)}.`)].join(" ").trim();
  return { tone: attendance.away.length ? "warn" : "good", headline: `In sync on ${ofAll(status, hosts)}`, lead: absent || wholeText(status) };
}

/** Whether other hosts are expected or heard, and none is online. */
export function isAlone({ attendance }) {
  return !attendance.here && Boolean(attendance.others || attendance.alone_cause);
}

export function aloneSeverity({ attendance }) {
  return isLongAway(attendance.alone_since) ? Severity.OUTAGE : Severity.WARNING;
}

/** The sentence of the first problem with this code, if there is one. */
export function problemText(status, code) {
  return status.problems.find((one) => one.code === code)?.text;
}

function outageHeadline(status) {
  const stopped = status.workloads.filter((one) => one.state === NO_MAJORITY).map((one) => one.name);
  return stopped.length ? `${names(stopped)} ${NO_MAJORITY}` : "The quorum has no majority";
}

/** A number of hosts, out of all that are expected. Both numbers include this host, as in `l2sync status`. */
export function ofAll({ attendance }, hosts) {
  return `${hosts} of ${count(attendance.others + 1, "host")}`;
}

/** Which online hosts don't have a tree. `what`: the word for it. */
export function missingText(tree, what) {
  return `${names(tree.missing_on)} ${tree.missing_on.length === 1 ? "does" : "do"} not have ${what}`;
}

/** The agent's sentence on a tree that no other host has. */
export function unsharedText(status, tree) {
  return status.problems.find((one) => one.code === "unshared" && one.tree === tree.name)?.text ?? `no other host has ${tree.name}`;
}

/** Whether a tree needs somebody before it can be in sync. */
export function isStuck(tree) {
  return isCritical(tree) || (!isPausedByUser(tree) && (tree.failing_count > 0 || tree.refused.length > 0));
}

/** Whether a difference has lasted that no held deletion explains. */
export function isDiffering(tree) {
  return tree.differences?.length > 0 && !tree.held.length;
}

export function differingHosts(tree) {
  return [...new Set(tree.differences?.flatMap((one) => one.hosts))].sort();
}

export function differsText(tree) {
  return `differs from ${names(differingHosts(tree))}`;
}

function isCritical(tree) {
  return mismatched(tree).length > 0 || !isUsable(tree) || tree.held.some((one) => !one.waiting);
}

/** Whether a tree works on this host, or would without a user's pause. */
export function isUsable(tree) {
  return PASSING.has(tree.state) || isPausedByUser(tree);
}

/** The tone of a tree's state on this host. */
export function localTone(status, tree) {
  if (isCritical(tree)) return "bad";
  if (isStuck(tree) || isDiffering(tree) || pausedOn(status, tree).length || tree.unshared || tree.state === "joining") return "warn";
  if (tree.state !== "in sync" || lackOf(tree, status.node.name)) return "busy";
  return status.attendance.here ? "good" : "wait"; // alone, a tree is in sync with nothing
}

/** Whether a user has paused a tree on this host. */
export function isPausedByUser(tree) {
  return typeof tree.paused_until === "number";
}

/** The hosts on which a user has paused a tree. */
export function pausedOn(status, tree) {
  const others = (tree.excluded ?? []).filter((one) => one.paused).map((one) => one.node);
  return isPausedByUser(tree) ? [status.node.name, ...others] : others;
}

function mismatched(tree) {
  return (tree.excluded ?? []).filter((one) => !one.paused).map((one) => one.node);
}

/** The state of a tree in a word or two. */
export function stateOf(tree) {
  if (PASSING.has(tree.state) && tree.failing_count) return `${count(tree.failing_count, "file")} failing`;
  if (PASSING.has(tree.state) && tree.refused.length) return `waits for ${names(tree.refused.map((one) => one.node))}`;
  if (tree.state === "partial") return `not synced with ${names(tree.excluded.map((one) => one.node))}`;
  if (PASSING.has(tree.state) && isDiffering(tree)) return differsText(tree);
  if (tree.state === "in sync" && tree.hosts === 1 && tree.missing_on.length) return "only here";
  return tree.state;
}

/** The sentences that say why a tree is not in sync, without its name. */
export function reasonsOf(status, tree) {
  const start = `${tree.name}: `;
  return status.reasons.filter((one) => one.startsWith(start)).map((one) => one.slice(start.length));
}

/** What a host lacks of a tree, such as "20 changes (750.0 MiB) from web1"; empty if nothing is known. */
export function lackOf(tree, host, withSize = true) {
  const lacks = (tree.lacks ?? []).filter((one) => one.node === host);
  if (!lacks.length) return "";
  const [entries, bytes] = ["entries", "bytes"].map((key) => lacks.reduce((sum, one) => sum + one[key], 0));
  const changes = entries ? `${lacks.some((one) => one.lower_bound) ? "at least " : ""}${count(entries, "change")}` : "changes";
  return `${changes}${withSize && bytes ? ` (${amount(bytes)})` : ""} from ${names(lacks.map((one) => one.source))}`;
}

/** What a partial host leaves out of a tree, such as "without media/"; empty if it has all. */
export function exclusionOf(tree, host) {
  if (!Object.hasOwn(tree.partial_hosts ?? {}, host)) return "";
  return `without ${names(tree.partial_hosts[host]) || "some paths"}`;
}

/** Who lacks what: one sentence for all hosts that lack the same changes. */
export function lackSentences(tree) {
  const groups = Map.groupBy(new Set(tree.lacks?.map((one) => one.node)), (host) => lackOf(tree, host, false));
  return [...groups].map(([what, hosts]) => `${names(hosts)} ${hosts.length === 1 ? "lacks" : "lack"} ${what}`);
}

function silence(status, lost) {
  if (lost.code === "no_gate") {
    return { tone: "bad", headline: "The gate doesn't answer", lead: "This page keeps retrying. If that fails, check l2sync gate on its host." };
  }
  if (lost.status === 401) return { tone: "wait", headline: "This gate asks for a token", lead: "" };
  if (lost.status === 403) return { tone: "wait", headline: "Access denied", lead: lost.message };
  if (lost.status === 429) return { tone: "wait", headline: "Too many wrong tokens", lead: lost.message };
  const where = status ? ` on ${status.node.name}` : "";
  return { tone: "bad", headline: `The agent${where} doesn't answer`, lead: `The gate reports: ${lost.message}` };
}

function alone(status) {
  const at = status.attendance.alone_since;
  const lead = at ? `Another host was last seen at ${moment(at)}, ${since(at)} ago.` : "No other host is online.";
  return { tone: lookOf(aloneSeverity(status)).tone, headline: `Alone: ${status.attendance.alone_cause || "no other host is online"}`, lead };
}

function notJoined(status, tree) {
  const lead = [status.attendance.alone_cause, problemText(status, "joining")].filter(Boolean).join(". ");
  return { tone: "warn", headline: `${tree.name} has not joined the cluster yet`, lead };
}

function busy(status) {
  const moving = status.trees.filter((tree) => tree.progress);
  const done = moving.reduce((sum, tree) => sum + tree.progress.done, 0);
  const total = moving.reduce((sum, tree) => sum + tree.progress.total, 0);
  const known = !moving.some((tree) => tree.progress.lower_bound);
  const left = known ? Math.max(...moving.map((tree) => tree.progress.left_s ?? -1), -1) : -1;
  const share = known && total ? `: ${Math.floor((100 * done) / total)} %` : "";
  const headline = `Syncing${share}${left >= 0 ? `, ${timeLeft(left)}` : ""}`;
  const lacks = status.trees.flatMap((tree) => lackSentences(tree).map((line) => `${tree.name}: ${line}`));
  const why = (lacks.length ? lacks : status.reasons).slice(0, 2).join("; ");
  return { tone: "busy", headline, lead: [why, awayText(status)].filter(Boolean).join(". ") };
}

function stuckText(tree) {
  const held = tree.held.find((one) => !one.waiting);
  if (held?.whole) return `${tree.name} is held by ${held.by}`;
  if (held) return `${tree.name} waits for your decision on a mass deletion`;
  if (mismatched(tree).length) return `${tree.name} has different options on ${names(mismatched(tree))}`;
  if (!isUsable(tree)) return `${tree.name} is ${tree.state}${tree.paused_reason ? `, because ${tree.paused_reason}` : ""}`;
  if (tree.failing_count) {
    const doing = tree.failing.every((one) => one.doing === "read") ? "read" : "update";
    return `${tree.name} cannot ${doing} ${count(tree.failing_count, "file")}`;
  }
  return `${tree.name} waits for ${names(tree.refused.map((one) => one.node))}`;
}

/** Why paths fail, if that can be said in a word or two; or that nothing is lost yet. */
function causes(tree) {
  if (tree.held.length) return tree.held.some((one) => one.whole || one.told) ? "" : "The other hosts still have the files.";
  const [refusal] = tree.refused;
  if (refusal && !tree.failing_count) return `${refusal.path || "The root"}: ${refusal.reason}.`;
  const reasons = new Set(tree.failing.map((one) => one.reason));
  return reasons.size === 1 ? `${[...reasons][0]}.` : "";
}

function awayText({ attendance }) {
  const away = attendance.away.map((one) => (one.since ? `${one.name} for ${since(one.since)}` : `${one.name}, never seen`));
  return away.length ? `Away: ${names(away)}.` : "";
}

function wholeText({ trees }) {
  const entries = trees.reduce((sum, tree) => sum + tree.entries, 0);
  const bytes = trees.reduce((sum, tree) => sum + tree.bytes, 0);
  return `${count(trees.length, "tree")} with ${count(entries, "entry", "entries")}, ${amount(bytes)}.`;
}

function setUpText({ node }) {
  return `${node.name} is waiting for hosts with the same cluster name and key. To add one, see Setup.`;
}
