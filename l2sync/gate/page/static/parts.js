// Pieces that all views are made of.

import { h } from "./dom.js";
import { state, update } from "./state.js";
import { count } from "./words.js";

const PAGE_SIZE = 50;

/** A part of the page, with its heading. */
export function part(id, title, aside, ...content) {
  const heading = h("header", {}, h("h2", { id: `${id}-title` }, title), aside && h("p", {}, aside));
  return h("section", { key: id, id, "aria-labelledby": `${id}-title` }, heading, ...content);
}

/** The icon of a tone. `alt`: its meaning, if no text beside it says that. */
export function mark(tone, alt = "") {
  return h("img", { src: `page/${tone}.svg`, alt, class: "mark", width: 16, height: 16 });
}

export function warning(text) {
  return h("p", { class: "who" }, mark("warn", "Warning"), text);
}

/** The last row of a shortened list, with a button for the `hidden` rest; nothing if there is no rest. */
export function showMore(hidden, noun, act) {
  return hidden > 0 && h("li", { key: " more" }, h("button", { act, class: "quiet" }, `Show ${count(hidden, `more ${noun}`)}`));
}

/** What stands for a part of the state that is still loading, or has failed to; null if it is there. */
export function placeholder(value, waiting = "Loading") {
  if (value === null) return h("p", { class: "none" }, waiting);
  return value instanceof Error ? h("p", { class: "none" }, value.message) : null;
}

/** A long list, a page at a time. `items`: the first ones of `total`. */
export function pagedList(name, items, total, row) {
  const start = state.pages[name] ?? 0;
  const end = Math.min(start + PAGE_SIZE, items.length);
  const turn = (text, to) => h("button", { act: () => update({ pages: { ...state.pages, [name]: to } }), disabled: to < 0 || to >= items.length }, text);
  const range = `${start + 1} to ${end} of ${count(total, "path")}${total > items.length ? `; the first ${items.length} are listed` : ""}`;
  return [
    total > PAGE_SIZE && h("div", { class: "buttons pager" }, turn("Previous", start - PAGE_SIZE), turn("Next", end), h("span", { class: "dim" }, range)),
    h("ul", { class: "paths" }, items.slice(start, end).map(row)),
  ];
}

/** A labelled input. What is typed is in `state.fields`. */
export function field(name, label, attributes) {
  return h("label", {}, label, h("input", { name, value: state.fields[name], autocomplete: "off", autocapitalize: "off", spellcheck: "false", ...attributes }));
}

/** A labelled choice of one tree. */
export function treeField(name, label) {
  return h("label", {}, label, h("select", { name }, state.status.trees.map((tree) => h("option", { value: tree.name, selected: tree === chosenTree(name) }, tree.name))));
}

export function chosenTree(name) {
  const trees = state.status?.trees ?? [];
  return trees.find((tree) => tree.name === state.fields[name]) ?? trees[0];
}
