// Search by name, and one path: what each host has there, and the versions that can be brought back.

import { find, load, restoreVersion } from "./actions.js";
import { h } from "./dom.js";
import { mark, part, placeholder, warning } from "./parts.js";
import { state, update } from "./state.js";
import { amount, count, dateTime, moment, names, span } from "./words.js";

const MOST = 300;
const TONES = { same: "good", older: "busy", concurrent: "busy" };
const REMARKS = {
  pending: "it is",
  receiving: "it is being received",
  failing: "the newest version cannot be applied:",
  unreadable: "it cannot be read:",
  ignored: "it is ignored by",
  excluded: "it is excluded by",
  paused: "the tree is paused:",
  scanning: "the tree is being scanned",
  changed: "it has changed on disk since the last scan",
  unsupported: "it is",
};

/** Look up what is typed: a whole path, or part of a name. `path`: its bytes, percent-encoded. */
export function loadFind(path) {
  update({ path, matches: null });
  if (!path || isWholePath(path)) find(path);
  if (isSearch(path)) load("matches", `/search?${new URLSearchParams({ text: readable(path) })}`);
}

/** A tree's name, such as conf, is a whole path, and may also be part of other names. */
function isSearch(path) {
  return Boolean(path) && !(isWholePath(path) && /[/:]/.test(readable(path)));
}

function isWholePath(path) {
  const text = readable(path);
  return text.startsWith("/") || state.status.trees.some(({ name }) => text === name || text.startsWith(`${name}:`));
}

export function findView({ path, why, versions, matches }) {
  const search = h(
    "form",
    { class: "search", role: "search", act: (form) => look(form.elements.path.value.trim()) },
    h("label", { for: "path" }, "Name or path"),
    h("input", { id: "path", name: "path", value: readable(path), autocomplete: "off", spellcheck: "false", placeholder: "index, or /srv/www/index.html" }),
    h("button", { type: "submit" }, "Find"),
  );
  const results = [isSearch(path) && found(matches, path), (!path || isWholePath(path)) && [path && account(why), kept(versions, path)]];
  return [part("find", "Find a file", "Each host's version, and the earlier versions that can be restored", search), results];
}

function found(result, path) {
  const waiting = placeholder(result, "Searching");
  if (waiting) return waiting;
  const { matches, complete } = result;
  if (!matches.length) return h("p", { class: "none" }, complete ? `No name contains ${readable(path)}.` : "The search timed out without a match. Enter the full path.");
  const number = count(matches.length, "path");
  return part("matches", "Matches", complete ? number : `The first ${number}: type more of the name`, h("ul", { class: "paths" }, matches.map(matchRow)));
}

function matchRow(one) {
  const deleted = one.kind === "tombstone";
  const facts = [one.kind === "file" && amount(one.size), !deleted && moment(one.mtime_ns / 1e9), one.author];
  return h(
    "li",
    { key: `${one.tree} ${one.path_base64}` },
    h("span", { class: deleted ? "kind deleted" : "kind" }, deleted ? "deleted" : one.kind),
    h("a", { class: "path", href: placeOf(one.tree, one.path_base64) }, `${one.tree}:`, h("bdi", {}, one.path)),
    h("span", { class: "dim" }, facts.filter(Boolean).join(", ")),
  );
}

/** The address of this view with a path, which keeps all bytes of it. */
export function placeOf(tree, base64) {
  const bytes = [...atob(base64)].map((byte) => `%${byte.charCodeAt(0).toString(16).padStart(2, "0")}`);
  return `#find/${encodeURIComponent(tree)}:${bytes.join("")}`;
}

/** Show a path in the field, also after somebody has typed something else there. */
export function showPath(path) {
  const field = document.getElementById("path");
  if (field) field.value = readable(path);
}

function readable(path) {
  try {
    return decodeURIComponent(path);
  } catch {
    return path; // it isn't UTF-8
  }
}

/** The path is part of the address, so that the browser's buttons lead back to the last one. */
function look(text) {
  const place = `#find/${encodeURIComponent(text)}`;
  if (location.hash === place) loadFind(encodeURIComponent(text));
  else location.hash = place;
}

/** What each host has at the path. */
function account(why) {
  if (!why?.nodes) return placeholder(why, "Asking all hosts");
  const rows = why.nodes.map((node) =>
    h(
      "li",
      { key: node.name },
      h("div", { class: "who" }, mark(TONES[node.state] ?? "wait"), h("strong", {}, node.name), h("span", { class: "state" }, stateText(node, why.newest))),
      node.remarks.map((remark) => h("p", { class: "why" }, remarkText(remark))),
      node.below.map((one) => h("p", { class: "why" }, `${one.path}: ${one.text}`)),
    ),
  );
  return part("hosts-have", `${why.tree}:${why.path || "/"}`, newestText(why.newest), h("ul", { class: "rows" }, rows));
}

function newestText(newest) {
  if (!newest) return "No host that answered has a record of this path";
  const who = newest.author || "an unknown host";
  if (newest.kind === "tombstone") return `Deleted on ${who}`;
  const size = newest.kind === "file" ? `, ${amount(newest.size)}` : "";
  return `Written on ${who}, modified ${dateTime(newest.mtime_ns / 1e9)}${size}`;
}

function stateText(node, newest) {
  const version = node.version && newestText(node.version).replace(/^./, (letter) => letter.toLowerCase());
  const texts = {
    same: newest?.kind === "tombstone" ? "has deleted it" : "has the newest version",
    older: `has an older version: ${version}`,
    concurrent: `has a conflicting version: ${version}`,
    none: "has no record of this path",
    "no tree": "does not have this tree",
    excluded: "excludes this path",
    silent: "did not answer in time",
    unreachable: `cannot be reached${node.last_seen_s === null ? "" : `, last seen ${span(node.last_seen_s)} ago`}`,
  };
  return texts[node.state] ?? node.state;
}

function remarkText({ about, text, again_s: again }) {
  const next = again === null ? "" : ` (next retry in ${span(again)})`;
  const lead = about === "paused" && text?.startsWith("paused ") ? "the tree is" : REMARKS[about];
  return `${[lead, text].filter(Boolean).join(" ")}${next}`;
}

/** The versions that any host keeps of what was replaced or deleted. */
function kept(reply, path) {
  if (!reply?.versions) return path && !state.why?.nodes ? null : placeholder(reply);
  const { versions } = reply;
  const warnings = reply.warnings.map(warning);
  const title = path ? "Earlier versions" : "Latest versions that were replaced or deleted";
  if (!versions.length) return part("kept", title, null, warnings, h("p", { class: "none" }, "No host keeps an earlier version. The setting keep_versions_days says how long versions are kept."));
  const aside = versions.length > MOST && `the newest ${MOST} of ${count(versions.length, "version")}`;
  return part("kept", title, aside, warnings, h("ul", { class: "kept" }, versions.slice(-MOST).reverse().map(row)));
}

function row(one) {
  const size = one.kind === "file" ? amount(one.size) : one.kind;
  return h(
    "li",
    { key: `${one.tree} ${one.path_base64} ${one.id}` },
    h("code", {}, `${one.tree}:`, h("bdi", {}, one.path)),
    h("span", {}, `modified ${dateTime(one.mtime_ns / 1e9)}`),
    h("span", { class: "dim" }, `replaced ${moment(one.kept_ns / 1e9)}`, one.hosts?.length > 0 && `, kept on ${names(one.hosts)}`),
    h("span", { class: "dim" }, size),
    h("button", { act: () => restoreVersion(one), "aria-label": `Restore ${one.path} as of ${dateTime(one.mtime_ns / 1e9)}` }, "Restore"),
  );
}
