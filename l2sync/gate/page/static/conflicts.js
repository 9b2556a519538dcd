// Files that hosts changed at the same time: their versions, side by side, to choose from.

import { load, resolve, resolveAll } from "./actions.js";
import { command, quotePlace } from "./commands.js";
import { diffPart } from "./diff.js";
import { h } from "./dom.js";
import { part, placeholder } from "./parts.js";
import { state, update } from "./state.js";
import { amount, count, dateTime, exactMoment } from "./words.js";

const MOST = 100;

export function conflictsView({ conflicts, diff }) {
  if (!Array.isArray(conflicts)) return part("conflicts", "Conflicts", null, placeholder(conflicts));
  const files = [...Map.groupBy(conflicts, (copy) => `${copy.tree}:${copy.of_base64 || copy.path_base64}`)];
  const aside = files.length ? `${count(files.length, "file")} that hosts changed at the same time` : null;
  const none = h("p", { class: "none" }, "No conflicts. When two hosts change a file at the same time, both versions appear here.");
  return part(
    "conflicts",
    "Conflicts",
    aside,
    files.length > 1 && h("button", { act: () => resolveAll(files.length) }, "Keep the newest version of each"),
    files.length ? files.slice(0, MOST).map(([key, copies]) => file(key, copies, diff)) : none,
    files.length > MOST && h("p", { class: "none" }, `and ${count(files.length - MOST, "more file")}`),
  );
}

function file(key, copies, diff) {
  const [first] = copies;
  const stands = first.stands && { ...first.stands, at: first.of_base64, now: true };
  const versions = [...(stands ? [stands] : []), ...copies.map((copy) => ({ ...copy, at: copy.path_base64 }))];
  const newest = Math.max(...versions.map((one) => one.mtime_ns));
  return h(
    "article",
    { key, class: "conflict" },
    h("h3", { class: "path" }, `${first.tree}:`, h("bdi", {}, first.of || first.path)),
    h("ul", { class: "versions" }, versions.map((one) => version(first, one, one.mtime_ns === newest))),
    h(
      "div",
      { class: "buttons" },
      copies.map((copy) => diffButton(copy, copies.length > 1)),
      h("button", { act: () => resolve(first, null) }, versions.length > 2 ? "Keep all as files" : "Keep both as files"),
    ),
    copies.filter(isCompared).map((copy) => copyDiff(copy, diff)),
  );
}

function isCompared(copy) {
  return state.compared?.tree === copy.tree && state.compared.path_base64 === copy.path_base64;
}

function toggleDiff(copy) {
  update({ compared: isCompared(copy) ? null : copy, diff: null });
  loadDiff();
}

export function loadDiff() {
  if (!state.compared) return;
  const { tree, path_base64 } = state.compared;
  load("diff", `/conflicts/diff?${new URLSearchParams({ tree, path_base64 })}`);
}

function copyDiff(copy, diff) {
  const sides = [copy.stands ? `current version, from ${copy.stands.author}` : "no current version", `conflict copy, from ${copy.author || "an unknown host"}`];
  const line = `l2sync conflicts --diff ${quotePlace(copy.tree, copy.of_base64 || copy.path_base64)}`;
  return diffPart(diff, sides, [h("p", { class: "dim" }, `To see the whole diff, run as root on ${state.status.node.name}:`), command(line)]);
}

function diffButton(copy, several) {
  const text = several ? `Diff: ${copy.author}, ${exactMoment(copy.mtime_ns / 1e9)}` : `${isCompared(copy) ? "Hide" : "Show"} the diff`;
  return h("button", { act: () => toggleDiff(copy), "aria-expanded": String(isCompared(copy)) }, text);
}

function version(conflict, one, newest) {
  const notes = [one.now ? "current version" : "conflict copy", ...(newest ? ["newest"] : [])];
  const name = `Keep this version, by ${one.author || "an unknown host"},`;
  return h(
    "li",
    { key: one.at },
    h("strong", {}, one.author || "an unknown host"),
    h("span", {}, `${dateTime(one.mtime_ns / 1e9)}, ${amount(one.size)}`),
    h("span", { class: "dim" }, notes.join(", ")),
    h("button", { act: () => resolve(conflict, one), "aria-label": `${name} of ${conflict.of || conflict.path}` }, "Keep this"),
  );
}
