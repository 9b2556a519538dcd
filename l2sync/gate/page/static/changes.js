// Who changed what, and when: newest first, and live.

import { get } from "./api.js";
import { h } from "./dom.js";
import { placeOf } from "./find.js";
import { part } from "./parts.js";
import { state, update } from "./state.js";
import { dateTime, exactMoment } from "./words.js";

const MOST = 500;
const DAY_S = 86_400;

export function changesView({ status, changes, changesIn }) {
  const shown = changes.filter((one) => !changesIn || one.tree === changesIn).slice(-MOST);
  const choice = h(
    "select",
    { id: "tree", "aria-label": "Tree" },
    h("option", { value: "" }, "All trees"),
    status.trees.map((tree) => h("option", { value: tree.name, selected: tree.name === changesIn }, tree.name)),
  );
  const none = h("p", { class: "none" }, "Nothing has changed yet.");
  const list = h("ul", { class: "changes" }, shown.reverse().map(changeRow));
  return part("log", "Changes", choice, shown.length ? list : none);
}

export function changeRow(one) {
  const from = one.source === undefined ? null : [h("bdi", {}, one.source), " → "];
  return h(
    "li",
    {},
    h("time", { title: dateTime(one.at_ms / 1000) }, exactMoment(one.at_ms / 1000)),
    h("span", { class: `kind ${one.what}` }, one.what),
    h("span", { class: "author" }, one.author),
    h("a", { class: "path", href: placeOf(one.tree, one.path_base64) }, `${one.tree}:`, from, h("bdi", {}, one.path)),
  );
}

/** The change event of the choice above. */
export function chooseTree(event) {
  if (event.target.id === "tree") update({ changesIn: event.target.value });
}

/** Add a change, unless `loadChanges` has brought it already. */
export function addChange(change) {
  const text = JSON.stringify(change);
  if (state.changes.some((one) => one.at_ms === change.at_ms && one.path === change.path && JSON.stringify(one) === text)) return;
  state.changes.push(change);
  if (state.changes.length > 2 * MOST) state.changes.splice(0, MOST);
  update();
}

/** Ask for the changes of the last day. Some of them may have been heard already. */
export async function loadChanges() {
  try {
    const { changes } = await get(`/log?since=${Math.floor(Date.now() / 1000) - DAY_S}`);
    const told = new Set(changes.map((one) => JSON.stringify(one)));
    const newer = state.changes.filter((one) => !told.has(JSON.stringify(one)));
    update({ changes: [...changes, ...newer].sort((one, other) => one.at_ms - other.at_ms).slice(-MOST) });
  } catch {
    // Then the list begins with what happens from now on.
  }
}
