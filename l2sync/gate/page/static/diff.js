// The differences between two versions of a file.

import { h } from "./dom.js";
import { placeholder } from "./parts.js";
import { state } from "./state.js";
import { count } from "./words.js";

const LINE_CLASSES = { "+": "added", "-": "deleted", "@": "hunk", "\\": "hunk" };
const MAX_LINE = 2000;

/** `reply`: that of a diff operation. `sides`: the names of both versions. `rest`: how to see what is left out. */
export function diffPart(reply, sides, rest = null) {
  const diff = reply?.status === 403 ? { content: "role", attributes: [], lines: [] } : reply;
  return h("div", { class: "diff" }, placeholder(diff, "Comparing") ?? differences(diff, sides, rest));
}

function differences({ attributes, content, lines, omitted }, [current, other], rest) {
  const partial = omitted > 0 || lines.some((text) => text.length > MAX_LINE) || ["private", "large", "role"].includes(content);
  return [
    h("p", { class: "legend" }, h("span", { class: "deleted" }, `− ${current}`), " ", h("span", { class: "added" }, `+ ${other}`)),
    attributes.map((change) => h("p", {}, `${change.name}: `, h("bdi", { class: "deleted" }, change.current), " → ", h("bdi", { class: "added" }, change.copy))),
    lines.length > 0 && h("div", { class: "lines", role: "group", "aria-label": "Differences", tabindex: 0 }, lines.map(line)),
    !lines.length && !attributes.some(({ name }) => name === "target") && h("p", {}, note(content)),
    omitted > 0 && h("p", {}, `and ${count(omitted, "more line")}`),
    partial && rest,
  ];
}

function note(content) {
  const notes = {
    same: "The content is the same.",
    binary: "The content differs, and is not text.",
    private: `The content is not shown, because not every user of ${state.status.node.name} may read it.`,
    large: "The content is not shown, because a version is larger than 1 MiB.",
    role: "The content is not shown, because that needs the role admin.",
  };
  return notes[content] ?? "The text is the same.";
}

function line(text) {
  const shown = text.length > MAX_LINE ? `${text.slice(0, MAX_LINE)}…` : text;
  return h("div", { class: LINE_CLASSES[text[0]] }, shown.replaceAll("\t", "⇥   "));
}
