// The deployments, newest first. Each leads to the preview of its undo, and of a restore to its time.

import { load } from "./actions.js";
import { treeFilter } from "./changes.js";
import { h } from "./dom.js";
import { field, part, placeholder, treeField } from "./parts.js";
import { restoreAddress, undoAddress } from "./restore.js";
import { mayOperate, state, update } from "./state.js";
import { count, dateTime, exactMoment, writerOf } from "./words.js";

const PAGE = 50;
const MAX_DEPLOYMENTS = 1000;
const MAX_OF_WRITER = 300; // so that one user's uploads can't fill the reply
const MAX_OF_SERIES = 3;
const MAX_PATHS = 3;
const KINDS = ["changed", "added", "deleted", "moved"];
const IDLE_FACTOR = 5;

let restUntil = 0;
let followTimer = null;

export async function loadHistory() {
  const start = performance.now();
  await load("deployments", `/deployments?${new URLSearchParams({ tree: state.changesIn, limit: MAX_DEPLOYMENTS, each: MAX_OF_WRITER })}`);
  restUntil = performance.now() + IDLE_FACTOR * (performance.now() - start);
}

/** Reload after a change. Every host reads its undo log for that, so a busy tree must not keep them at it. */
export function followHistory() {
  followTimer ??= setTimeout(async () => {
    if (state.view === "history") await loadHistory();
    followTimer = null;
  }, restUntil - performance.now());
}

export function historyView({ status, deployments }) {
  return [part("deployments", "History", treeFilter(), placeholder(deployments) ?? list(deployments.toReversed())), mayOperate() && status.trees.length > 0 && anyTime(status)];
}

/** `deployments`: newest first. */
function list(deployments) {
  if (!deployments.length) return h("p", { class: "none" }, `No change of ${state.changesIn || "any tree"} is recorded yet.`);
  const undone = undoneBy(deployments);
  const series = Map.groupBy(deployments, seriesOf);
  const rows = [];
  for (const deployment of deployments) {
    if (rows.length > PAGE * state.historyPages) break;
    const key = seriesOf(deployment);
    const alike = series.get(key);
    const place = alike.indexOf(deployment);
    if (place < MAX_OF_SERIES || alike.length === MAX_OF_SERIES + 1 || state.openSeries.includes(key)) rows.push(row(deployment, undone.get(keyOf(deployment))));
    else if (place === MAX_OF_SERIES) rows.push(seriesRow(key, alike));
  }
  const hasMore = rows.length > PAGE * state.historyPages;
  const more = h("li", { key: " more" }, h("button", { act: () => update({ historyPages: state.historyPages + 1 }), class: "quiet" }, "Show older deployments"));
  const writers = Map.groupBy(deployments, ({ tree, author, user }) => JSON.stringify([tree, author, user]));
  const isCut = deployments.length >= MAX_DEPLOYMENTS || writers.values().some((some) => some.length >= MAX_OF_WRITER);
  return [
    h("ul", { class: "rows deployments" }, hasMore ? [rows.slice(0, -1), more] : rows),
    isCut && !hasMore && h("p", { class: "none" }, "Some older deployments are left out. To list all, run ", h("code", {}, "l2sync log --deployments --since 7d")),
  ];
}

function keyOf({ tree, id }) {
  return `${tree} ${id}`;
}

/** What one user keeps changing in one place, such as uploads or a log, is a series. A named deployment is in none. */
function seriesOf(deployment) {
  const { tree, author, user, kind, label, directory, first_ms: first } = deployment;
  return JSON.stringify(["changes", "logs"].includes(kind) ? [tree, author, user, kind, directory.split("/")[0]] : [keyOf(deployment), author, first]);
}

function seriesRow(key, alike) {
  const [first] = alike;
  const text = `Show ${count(alike.length - MAX_OF_SERIES, "earlier deployment")} by ${writerOf(first)} in ${first.tree}:${first.directory.split("/")[0] || "/"}`;
  return h("li", { key }, h("button", { act: () => update({ openSeries: [...state.openSeries, key] }), class: "quiet" }, text));
}

/** The undo that has reverted each deployment, unless that undo was undone in turn. */
function undoneBy(deployments) {
  const undone = new Map();
  for (const deployment of deployments) {
    const reverted = keyOf({ tree: deployment.tree, id: deployment.undoes });
    if (deployment.undoes && !undone.has(keyOf(deployment)) && !undone.has(reverted)) undone.set(reverted, deployment);
  }
  return undone;
}

function row(deployment, undo) {
  const { id, tree, counts } = deployment;
  const at = deployment.first_ms / 1000;
  const paths = deployment.paths.slice(0, MAX_PATHS);
  const rest = Object.values(counts).reduce((sum, number) => sum + number, 0) - paths.length;
  const restoreText = "Restore tree to before this";
  return h(
    "li",
    { key: `${keyOf(deployment)} ${deployment.author} ${deployment.first_ms}` },
    h(
      "div",
      { class: "summary" },
      h("p", { class: "facts" }, h("code", {}, id), " ", h("time", { title: dateTime(at) }, exactMoment(at)), " ", h("strong", {}, writerOf(deployment)), tags(deployment, undo)),
      h("p", { class: "facts" }, h("code", {}, `${tree}:`, h("bdi", {}, deployment.directory || "/")), " ", KINDS.map((what) => counts[what] > 0 && h("span", { class: `kind ${what}` }, count(counts[what], what, what), " "))),
      h("p", { class: "facts" }, paths.map((path) => h("bdi", {}, path || "/", " ")), rest > 0 && `and ${count(rest, "more", "more")}`),
    ),
    mayOperate() &&
      h(
        "div",
        { class: "buttons" },
        h("a", { class: "dim", href: restoreAddress(tree, "", at), "aria-label": `${restoreText}: ${tree}, ${dateTime(at)}` }, restoreText),
        id && h("a", { class: "button", href: undoAddress(tree, id), "aria-label": `Undo ${id}` }, "Undo"),
      ),
  );
}

function tags({ kind, label, undoes, unfinished }, undo) {
  const tag = (tone, text) => [" ", h("span", { class: `tag ${tone}` }, text)];
  return [
    kind === "undo" && tag("busy", `undo of ${undoes}`),
    kind === "restore" && tag("busy", `restore ${label}`.trim()),
    label && kind !== "restore" && [" ", h("q", {}, h("bdi", {}, label))],
    undo && tag("wait", `${undo.partial || undo.unfinished ? "partly " : ""}undone by ${undo.id}`),
    unfinished && tag("warn", kind === "lock" ? "lock still held" : "interrupted, or still running"),
  ];
}

function anyTime(status) {
  const act = ({ elements: { restoreTree, restorePath, restoreTime } }) => {
    const root = `${status.trees.find((tree) => tree.name === restoreTree.value).path}/`;
    const typed = restorePath.value.trim();
    const path = `${typed}/`.startsWith(root) ? typed.slice(root.length) : typed;
    location.hash = restoreAddress(restoreTree.value, btoa(String.fromCharCode(...new TextEncoder().encode(path))), new Date(restoreTime.value) / 1000);
  };
  const form = h(
    "form",
    { class: "fields", act },
    treeField("restoreTree", "In tree"),
    field("restorePath", "Directory or file", { placeholder: "the whole tree" }),
    field("restoreTime", "As it was before", { type: "datetime-local", step: 1, required: true }),
    h("button", { type: "submit" }, "Preview"),
  );
  return part("any-time", "Restore to a time", "Unlike Undo, this also removes all later changes", form);
}
