// The differences between a file and one of its conflict copies.

import { load } from "./actions.js";
import { command, quotePlace } from "./commands.js";
import { h } from "./dom.js";
import { placeholder } from "./parts.js";
import { state, update } from "./state.js";
import { count } from "./words.js";

const LINE_CLASSES = { "+": "added", "-": "deleted", "@": "hunk", "\\": "hunk" };
const MAX_LINE = 2000;
const NOTES = {
  same: "The content is the same.",
  binary: "The content differs, and is not text.",
  private: "The content is not shown, because not every user of this host may read it.",
  large: "The content is not shown, because a version is larger than 1 MiB.",
  role: "Only the role admin sees the content of files.",
};

export function isCompared(copy) {
  return state.compared?.tree === copy.tree && state.compared.path_base64 === copy.path_base64;
}

export function toggleDiff(copy) {
  update({ compared: isCompared(copy) ? null : copy, diff: null });
  loadDiff();
}

export function loadDiff() {
  if (!state.compared) return;
  const { tree, path_base64 } = state.compared;
  load("diff", `/conflicts/diff?${new URLSearchParams({ tree, path_base64 })}`);
}

export function diffPart(copy, reply) {
  const diff = reply?.status === 403 ? { content: "role", attributes: [], lines: [] } : reply;
  return h("div", { class: "diff" }, placeholder(diff, "Comparing") ?? differences(copy, diff));
}

function differences(copy, { attributes, content, lines, omitted }) {
  const partial = omitted > 0 || lines.some((one) => one.length > MAX_LINE) || ["private", "large", "role"].includes(content);
  const current = copy.stands ? `current version, of ${copy.stands.author}` : "no current version";
  return [
    h("p", { class: "legend" }, h("span", { class: "deleted" }, `− ${current}`), " ", h("span", { class: "added" }, `+ copy of ${copy.author || "an unknown host"}`)),
    attributes.map((one) => h("p", {}, `${one.name}: `, h("bdi", { class: "deleted" }, one.current), " → ", h("bdi", { class: "added" }, one.copy))),
    lines.length > 0 && h("div", { class: "lines", role: "group", "aria-label": "Differences", tabindex: 0 }, lines.map(line)),
    !lines.length && !attributes.some((one) => one.name === "target") && h("p", {}, NOTES[content] ?? "The text is the same."),
    omitted > 0 && h("p", {}, `and ${count(omitted, "more line")}`),
    partial && [h("p", { class: "dim" }, `To see all of it, run as root on ${state.status.node.name}:`), command(`l2sync conflicts --diff ${quotePlace(copy.tree, copy.of_base64 || copy.path_base64)}`)],
  ];
}

function line(text) {
  const shown = text.length > MAX_LINE ? `${text.slice(0, MAX_LINE)}…` : text;
  return h("div", { class: LINE_CLASSES[text[0]] }, shown.replaceAll("\t", "⇥   "));
}
