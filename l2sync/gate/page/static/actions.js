// What buttons do: ask if it can't be taken back, have the agent do it, and say what came of it.

import { get, post } from "./api.js";
import { state, update } from "./state.js";
import { confirmed, notice } from "./ui.js";
import { count, dateTime } from "./words.js";

const REMOVED = "The other versions are removed on all hosts. If keep_versions_days is set, you can restore them under Find.";
const MOST_TOLD = 3;
const PAUSES_S = { "For 15 minutes": 900, "For 1 hour": 3600, "For 4 hours": 14_400, "For 1 day": 86_400, "For 1 week": 604_800, "Until it is resumed": 0 };

/** Have something done; returns the answer, or undefined after a fault, which the user is told. */
export async function act(path, body) {
  try {
    return (await post(path, body)) ?? {};
  } catch (fault) {
    notice(fault.message, true);
    return undefined;
  }
}

export async function approve(tree, holders, lines) {
  const title = holders ? `Make ${tree.name} on all hosts match ${holders}, including deletions?` : `Delete these files of ${tree.name} on all hosts?`;
  const yes = holders ? "Make them match" : "Delete them";
  if (!(await confirmed({ title, text: lines, yes, danger: true }))) return;
  const now = state.status.trees.find((one) => one.name === tree.name);
  if (JSON.stringify(now?.held) !== JSON.stringify(tree.held)) {
    notice(`${tree.name}: the held deletions have changed meanwhile, so nothing was approved. Check them again.`, true);
    return;
  }
  const done = await act("/approve", { path: tree.name });
  if (done) notice(done.text || `${tree.name}: approved`);
}

export async function restoreTree(tree, holders) {
  const title = `Replace the files of ${tree.name} on ${holders} with those of the other hosts?`;
  if (holders && !(await confirmed({ title, yes: "Replace them", danger: true }))) return;
  const done = await act("/restore", { path: tree.name });
  if (done) notice(done.text || `${tree.name}: restored`);
}

export async function pause(tree) {
  const text = [`${state.status.node.name} stops sending and receiving changes of ${tree}. The other hosts keep syncing, and all changes are merged when you resume.`];
  const title = `Pause ${tree} on ${state.status.node.name}?`;
  const chosen = await confirmed({ title, text, yes: "Pause", options: Object.keys(PAUSES_S), label: "Duration" });
  const done = chosen && (await act("/pause", { tree, for_s: PAUSES_S[chosen] }));
  if (done) notice(done.text || `${tree}: paused`);
}

export async function resume(tree) {
  const done = await act("/resume", { tree });
  if (done) notice(done.text || `${tree}: resumed`);
}

export async function rescan(tree) {
  notice(`Scanning ${tree ?? "all trees"}`);
  const done = await act("/rescan", tree ? { tree } : {});
  if (!done) return;
  const found = Object.values(done.changes ?? {}).reduce((sum, one) => sum + one, 0);
  notice(`Scanned ${tree ?? "all trees"}: ${count(found, "change")} found`);
}

export async function ban(name) {
  const text = [`All hosts will ignore ${name}. To lift the ban, run l2sync unban.`];
  if (!(await confirmed({ title: `Ban ${name} from the cluster?`, text, yes: "Ban it", danger: true }))) return;
  if (await act("/ban", { node: name })) notice(`${name} is banned`);
}

export async function forget(name) {
  const text = [`${name} will no longer be reported as away. It can still rejoin the cluster.`];
  if (!(await confirmed({ title: `Forget ${name}?`, text, yes: "Forget it" }))) return;
  const done = await act("/forget", { node: name });
  if (done) notice([`${name} is forgotten`, done.text].filter(Boolean).join("; "));
}

/** Settle the conflict of one file. `version`: the one to keep; null: both. */
export async function resolve(conflict, version) {
  if (version) {
    const text = [
      `${version.author || "An unknown host"} wrote it at ${dateTime(version.mtime_ns / 1e9)}.`,
      REMOVED,
    ];
    const title = `Keep this version of ${conflict.of || conflict.path}?`;
    if (!(await confirmed({ title, text, yes: "Keep it", danger: true }))) return;
  }
  const at = version ? version.at : conflict.of_base64;
  const done = await act("/conflicts/resolve", { tree: conflict.tree, path_base64: at, keep: version ? "this" : "both" });
  if (done) tellResolved(done);
  await loadConflicts();
}

/** Settle all conflicts in all trees: the newest version of each file stays. */
export async function resolveAll(files) {
  const title = `Keep the newest version of ${count(files, "file")}?`;
  const text = [REMOVED];
  if (!(await confirmed({ title, text, yes: "Keep the newest", danger: true }))) return;
  const done = await act("/conflicts/resolve", { all: true, keep: "newest" });
  if (done) {
    const failed = done.filter((one) => one.failed);
    tellResolved(failed.slice(0, MOST_TOLD));
    if (failed.length > MOST_TOLD) notice(`${count(failed.length - MOST_TOLD, "more conflict")} could not be resolved`, true);
    notice(`${count(done.length - failed.length, "conflict")} resolved`);
  }
  await loadConflicts();
}

function tellResolved(results) {
  for (const one of results) {
    if (one.failed) notice(`${one.path}: ${one.failed}`, true);
    else if (one.renamed?.length) notice(`${one.path}: all versions are kept. The conflict copy is now ${one.renamed.join(", ")}`);
    else notice(`${one.path}: the version from ${one.author} is kept`);
  }
}

export async function restoreVersion(version) {
  const done = await act("/restore", { tree: version.tree, path_base64: version.path_base64, version: version.id });
  if (!done) return;
  const [fault] = done.failed ?? [];
  const narrowed = done.paths?.find((one) => one.narrowed)?.narrowed;
  const restored = `${version.path} is restored on all hosts${narrowed ? `, but ${narrowed}` : ""}`;
  notice(fault ? `${fault.path} could not be restored: ${fault.failed}` : restored, Boolean(fault || narrowed));
  await find(state.path);
}

export async function startWorkload(name) {
  if (await act(workload(name, "start"))) notice(`${name} will start`);
  await loadWorkloads();
}

export async function stopWorkload(name) {
  const text = [`No host will run ${name} until you start it again.`];
  if (!(await confirmed({ title: `Stop ${name}?`, text, yes: "Stop it", danger: true }))) return;
  if (await act(workload(name, "stop"))) notice(`${name} will stop`);
  await loadWorkloads();
}

export async function moveWorkload(name, hosts) {
  const text = [`${name} stops on its current host, then starts on the one you choose.`];
  const host = await confirmed({ title: `Move ${name} to which host?`, text, yes: "Move it", options: hosts });
  if (host && (await act(workload(name, "move"), { host }))) notice(`${name} is moving to ${host}`);
  await loadWorkloads();
}

function workload(name, verb) {
  return `/workloads/${encodeURIComponent(name)}/${verb}`;
}

export async function loadConflicts() {
  await load("conflicts", "/conflicts");
}

/**
 * Ask what each host has at a path, and which versions of it are kept; without a path, which versions are kept at all.
 * `path`: its bytes, percent-encoded. They need not be UTF-8.
 */
export async function find(path) {
  update({ path, why: null, versions: null });
  const given = path ? `?path=${path.replace(/[#&+]/g, encodeURIComponent)}` : "";
  await Promise.all([path && load("why", `/why${given}`), load("versions", `/versions/cluster${given}`)]);
}

export async function loadCaller() {
  // A failed request says nothing of the role, so the buttons stay.
  update({ caller: await get("/caller").catch(() => state.caller) });
}

export async function loadQuorum() {
  await load("quorum", "/quorum");
}

export async function loadSegments() {
  await load("segments", "/segments");
}

export async function loadWorkloads() {
  await load("workloads", "/workloads");
}

const questions = new Map(); // the latest one for each part of the state, until it is answered

/**
 * Fetch a part of the state. A fault takes its place, so that the page can say it there. If the same is asked again
 * meanwhile, it is fetched once more. The answer to an earlier question doesn't count.
 */
export async function load(name, path) {
  const before = questions.get(name);
  if (before?.path === path) {
    before.again = true;
    return;
  }
  const question = { path, again: true };
  questions.set(name, question);
  while (question.again) {
    question.again = false;
    const answer = await get(path).catch((fault) => fault);
    if (questions.get(name) !== question) return;
    update({ [name]: answer });
  }
  questions.delete(name);
}
