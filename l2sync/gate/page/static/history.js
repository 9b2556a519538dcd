// The deployments, newest first. Each leads to the preview of a restore.

import { load } from "./actions.js";
import { treeFilter } from "./changes.js";
import { h } from "./dom.js";
import { field, part, placeholder, treeField } from "./parts.js";
import { restoreAddress } from "./restore.js";
import { mayOperate, state } from "./state.js";
import { count, dateTime, exactMoment } from "./words.js";

const PAGE = 50;
const MAX_DEPLOYMENTS = 1000;
const MAX_PATHS = 3;
const KINDS = ["changed", "added", "deleted", "moved"];

let limit = PAGE;

export function loadHistory() {
  return load("deployments", `/deployments?${new URLSearchParams({ tree: state.changesIn, limit })}`);
}

export function historyView({ status, deployments }) {
  return [part("deployments", "History", treeFilter(), placeholder(deployments) ?? list(deployments)), mayOperate() && status.trees.length > 0 && anyTime(status)];
}

function list(deployments) {
  if (!deployments.length) return h("p", { class: "none" }, "Nothing has changed yet.");
  const rows = deployments.map((one, at) => row(one, deployments.find((other, later) => later > at && other.tree === one.tree)));
  const more = deployments.length >= limit && limit < MAX_DEPLOYMENTS && h("li", { key: " more" }, h("button", { act: showOlder, class: "quiet" }, "Show older ones"));
  return h("ul", { class: "rows deployments" }, rows.reverse(), more);
}

function showOlder() {
  limit += PAGE;
  loadHistory();
}

/** `next`: the following deployment in the same tree, if there is one. */
function row(one, next) {
  const at = one.first_ms / 1000;
  const paths = one.paths.slice(0, MAX_PATHS);
  const rest = Object.values(one.counts).reduce((sum, number) => sum + number, 0) - paths.length;
  const link = (text, href) => h("a", { class: "button", href, "aria-label": `${text}: ${one.author} at ${dateTime(at)}` }, text);
  return h(
    "li",
    { key: `${one.tree} ${one.author} ${one.first_ms}` },
    h(
      "div",
      { class: "summary" },
      h("p", { class: "facts" }, h("time", { title: dateTime(at) }, exactMoment(at)), h("strong", {}, one.author), h("code", {}, `${one.tree}:`, h("bdi", {}, one.directory || "/"))),
      h("p", { class: "facts" }, KINDS.map((kind) => one.counts[kind] > 0 && h("span", { class: `kind ${kind}` }, count(one.counts[kind], kind, kind), " "))),
      h("p", { class: "facts" }, paths.map((path) => h("bdi", {}, path || "/", " ")), rest > 0 && `and ${count(rest, "more", "more")}`),
    ),
    mayOperate() &&
      h(
        "div",
        { class: "buttons" },
        next ? link("Restore to here", restoreAddress(one.tree, "", Math.max(next.first_ms, one.last_ms + 1) / 1000)) : h("span", { class: "dim" }, "current"),
        link("Undo", restoreAddress(one.tree, one.directory_base64, at)),
      ),
  );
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
  return part("any-time", "Restore to any time", null, form);
}
