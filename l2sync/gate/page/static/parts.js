// Pieces that all views are made of.

import { h } from "./dom.js";
import { count } from "./words.js";

/** A part of the page, with its heading. */
export function part(id, title, aside, ...content) {
  const heading = h("header", {}, h("h2", { id: `${id}-title` }, title), aside && h("p", {}, aside));
  return h("section", { key: id, id, "aria-labelledby": `${id}-title` }, heading, ...content);
}

/** The icon of a tone. `alt`: its meaning, if no text beside it says that. */
export function mark(tone, alt = "") {
  return h("img", { src: `page/${tone}.svg`, alt, class: "mark", width: 16, height: 16 });
}

/** The last row of a shortened list, with a button for the `hidden` rest; nothing if there is no rest. */
export function showMore(hidden, noun, act) {
  return hidden > 0 && h("li", { key: " more" }, h("button", { act, class: "quiet" }, `Show ${count(hidden, `more ${noun}`)}`));
}
