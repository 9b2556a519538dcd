// What is under way in a tree: its progress, who lacks what, and the pending files.

import { h } from "./dom.js";
import { showMore } from "./parts.js";
import { lackSentences } from "./situation.js";
import { state, update } from "./state.js";
import { amount, timeLeft } from "./words.js";

const MAX_FILES = 5;
const MAX_SENTENCES = 5;

export function transfers(tree) {
  return [
    tree.progress && progress(tree),
    lackSentences(tree).slice(0, MAX_SENTENCES).map((line) => h("p", { class: "facts" }, line)),
    tree.pending_files?.length > 0 && pendingFiles(tree),
  ];
}

function progress(tree) {
  const { done, total, rate, left_s: left, lower_bound: atLeast } = tree.progress;
  const speed = rate ? `, ${(rate / 1e6).toFixed(rate < 1e7 ? 1 : 0)} MB/s` : "";
  const rest = left === null ? "" : `, ${timeLeft(left)}`;
  return h(
    "div",
    { class: "progress" },
    !atLeast && h("progress", { value: done, max: Math.max(total, 1), "aria-label": `Progress of ${tree.name}` }),
    h("span", {}, `${amount(done)} of ${atLeast ? "at least " : ""}${amount(total)}${speed}${rest}`),
  );
}

function pendingFiles({ name, pending_files: files }) {
  const shown = state.allPending ? files : files.slice(0, MAX_FILES);
  const rows = shown.map((one) =>
    h(
      "li",
      { key: `${one.source} ${one.path}` },
      h("span", { class: "dim" }, one.state),
      h("bdi", {}, one.path),
      h("span", { class: "dim" }, `${amount(one.size)} from ${one.source}`),
    ),
  );
  const more = showMore(files.length - shown.length, "file", () => update({ allPending: true }));
  return h("ul", { key: "pending", class: "paths pending", "aria-label": `Pending files of ${name}` }, rows, more);
}
