// Who changed what, and when: newest first, and live. Each path has one row, for its latest change.

import { get } from "./api.js";
import { h } from "./dom.js";
import { placeOf } from "./find.js";
import { part } from "./parts.js";
import { state, update } from "./state.js";
import { count, dateTime, exactMoment } from "./words.js";

const MAX_SHOWN = 500;
const MAX_KEPT = 10_000;
const DAY_S = 86_400;

let loadedUntil = 0; // the number of the last change that the loaded log includes
let arrivals = null; // while the log is loaded: the changes that the stream has brought meanwhile
let loadAgain = false;

export function changesView({ changes, changesIn }) {
  const shown = [...changes.values()].filter((one) => !changesIn || one.tree === changesIn).slice(-MAX_SHOWN);
  const none = h("p", { class: "none" }, `No file in ${changesIn || "any tree"} has changed in the last 24 hours.`);
  const list = h("ul", { class: "changes" }, shown.reverse().map(changeRow));
  return part("log", "Changes", treeFilter(), shown.length ? list : none);
}

export function changeRow(one) {
  const from = one.source === undefined ? null : [h("bdi", {}, one.source), " → "];
  return h(
    "li",
    { key: keyOf(one.tree, one.path_base64) },
    h("time", { title: dateTime(one.at_ms / 1000) }, exactMoment(one.at_ms / 1000)),
    h("span", { class: `kind ${one.what}` }, one.what),
    h("span", { class: "author" }, one.author),
    h(
      "span",
      { class: "file" },
      h("a", { class: "path", href: placeOf(one.tree, one.path_base64) }, `${one.tree}:`, from, h("bdi", {}, one.path)),
      one.count > 1 && [" ", h("span", { class: "times" }, count(one.count, "change"))],
    ),
  );
}

/** The choice of `state.changesIn`. */
export function treeFilter() {
  return h(
    "select",
    { id: "tree", "aria-label": "Tree" },
    h("option", { value: "" }, "All trees"),
    state.status.trees.map((tree) => h("option", { value: tree.name, selected: tree.name === state.changesIn }, tree.name)),
  );
}

function keyOf(tree, base64) {
  return `${tree}:${base64}`;
}

/** Make a change the newest row. As in the agent's folded log, it takes over the rows of its path and its source. */
function fold(rows, change) {
  let total = change.count ?? 1;
  for (const path of [change.path_base64, change.source_base64]) {
    if (path === undefined) continue;
    total += rows.get(keyOf(change.tree, path))?.count ?? 0;
    rows.delete(keyOf(change.tree, path));
  }
  rows.set(keyOf(change.tree, change.path_base64), { ...change, count: total });
  if (rows.size > MAX_KEPT) rows.delete(rows.keys().next().value);
}

/** Add a change from the event stream, unless `loadChanges` has counted it. `id`: begins with the change's number. */
export function addChange(change, id) {
  const number = Number.parseInt(id, 10);
  arrivals?.push({ change, number });
  if (number <= loadedUntil) return;
  fold(state.changes, change);
  update();
}

/** Replace the rows by the changes of the last day. If that is under way already, it is done once more afterwards. */
export async function loadChanges() {
  loadAgain = true;
  if (arrivals) return;
  while (loadAgain) {
    loadAgain = false;
    arrivals = [];
    try {
      const { changes, last } = await get(`/log?fold=true&since=${Math.floor(Date.now() / 1000) - DAY_S}`);
      const rows = new Map();
      for (const change of changes) fold(rows, change);
      for (const { change, number } of arrivals) if (number > last) fold(rows, change);
      loadedUntil = last;
      update({ changes: rows });
    } catch {
      loadedUntil = 0; // the list goes on with what happens from now on
    }
  }
  arrivals = null;
}
