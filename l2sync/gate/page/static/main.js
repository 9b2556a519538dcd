// Starts the page: hears the agent's status, and draws what the state says.

import { loadCaller, loadConflicts, loadQuorum, loadSegments, loadWorkloads } from "./actions.js";
import { hasToken, listen as hear, Refused, setToken } from "./api.js";
import { attention } from "./attention.js";
import { addChange, changesView, loadChanges } from "./changes.js";
import { conflictsView, loadDiff } from "./conflicts.js";
import { h, listen, patch } from "./dom.js";
import { addEvent, eventsView, loadEvents } from "./events.js";
import { findView, loadFind, showPath } from "./find.js";
import { followHistory, historyView, loadHistory } from "./history.js";
import { overview } from "./overview.js";
import { mark } from "./parts.js";
import { loadRestore, loadUndo, restoreView } from "./restore.js";
import { loadIgnoreFile, loadSetup, setupView } from "./setup.js";
import { lookOf } from "./severity.js";
import { situation, TONES } from "./situation.js";
import { drawWith, state, update } from "./state.js";
import { showInTab } from "./ui.js";
import { since } from "./words.js";

/** `load` runs when a view is entered, `follow` after files have changed. Those with a `title` have a tab. */
const VIEWS = {
  overview: { title: "Overview", draw: overview },
  conflicts: { title: "Conflicts", draw: conflictsView, load: loadConflictsAndDiff, follow: () => state.compared && loadConflictsAndDiff() },
  find: { title: "Find", suffix: " a file", draw: findView, load: loadFind },
  history: { title: "History", draw: historyView, load: loadHistory, follow: followHistory },
  restore: { under: "history", draw: restoreView, load: loadRestore },
  undo: { under: "history", draw: restoreView, load: loadUndo },
  changes: { title: "Changes", draw: changesView },
  events: { title: "Events", draw: eventsView },
  setup: { draw: setupView, load: loadSetup },
};
const AGAIN_MS = 10_000;
const MAX_BADGE = 99;
const STALE_MS = 3000;
const FOLLOW_MS = 2000;

let followTimer = null;

function loadConflictsAndDiff() {
  loadConflicts();
  loadDiff();
}

function followChanges() {
  followTimer ??= setTimeout(() => {
    followTimer = null;
    VIEWS[state.view].follow?.();
  }, FOLLOW_MS);
}

function handleInput({ target }) {
  if (target.closest(".fields")) update({ fields: { ...state.fields, [target.name]: target.value } });
  if (target.name === "ignoreTree") loadIgnoreFile();
  if (target.id === "tree") {
    update({ changesIn: target.value });
    VIEWS[state.view].load?.();
  }
}

function draw() {
  const { status, lost } = state;
  const { tone: own, headline, lead } = situation(status, lost);
  const tone = status && !lost ? withWorstProblem(own, status) : own;
  showInTab(tone, [headline, status?.cluster, status?.node.name, "l2sync"].filter(Boolean).join(" – "));
  const verdict = h(
    "div",
    { class: `verdict ${tone}` },
    mark(tone),
    h("div", { role: "status" }, h("h1", {}, headline), lead && h("p", {}, lead)),
  );
  const wanted = h(
    "div",
    { id: "page" },
    header(state),
    verdict,
    lost?.status === 401 ? askToken() : status && [menu(), content(Boolean(lost))],
  );
  patch(document.getElementById("page"), wanted);
}

/** The tone of the headline, or that of the worst problem: no green icon stands above a warning. */
function withWorstProblem(tone, status) {
  const [worst] = attention(status);
  const other = worst && lookOf(worst.severity).tone;
  return TONES.indexOf(other) > TONES.indexOf(tone) ? other : tone;
}

function header({ status, lost, heardAt, caller }) {
  const silent = lost && status && Date.now() - heardAt > STALE_MS;
  return h(
    "header",
    { class: "top" },
    h("span", { class: "brand" }, "l2sync"),
    status?.cluster && h("span", {}, "cluster ", h("strong", {}, status.cluster)),
    status && h("span", {}, `${status.node.version} on ${status.node.name}`),
    caller?.role === "read" && h("span", {}, "read-only"),
    silent && h("span", { class: "stale" }, `as of ${since(heardAt / 1000)} ago`),
    status && h("a", { href: "#setup", "aria-current": state.view === "setup" && "page" }, "Setup"),
  );
}

function menu() {
  const conflicts = state.status.trees.reduce((sum, tree) => sum + tree.conflicts, 0);
  const current = VIEWS[state.view].under ?? state.view;
  const tabs = Object.entries(VIEWS).filter(([, view]) => view.title);
  const links = tabs.map(([name, { title, suffix }]) =>
    h("a", { href: `#${name}`, "aria-current": name === current && "page", "aria-label": suffix && title + suffix }, title, suffix && h("span", { class: "suffix" }, suffix), name === "conflicts" && conflicts > 0 && h("span", { class: "count" }, conflicts > MAX_BADGE ? `${MAX_BADGE}+` : conflicts)),
  );
  return h("nav", { "aria-label": "Views" }, links);
}

function content(old) {
  return h("main", { id: "content", tabindex: -1, class: old && "old" }, VIEWS[state.view].draw(state));
}

function askToken() {
  const act = (form) => {
    setToken(form.elements.token.value.trim());
    location.reload();
  };
  return h(
    "main",
    { id: "content", tabindex: -1 },
    h(
      "form",
      { class: "search", act },
      h("label", { for: "token" }, "Token"),
      h("input", { id: "token", name: "token", type: "password", autocomplete: "off", required: true }),
      h("button", { type: "submit" }, "Continue"),
    ),
    hasToken() && h("p", { class: "why" }, "The gate doesn't know this token. Check it, or ask for a new one."),
    h("p", { class: "none" }, "To create a token, run l2sync token add as root on the gate's host. The browser keeps it until you close this tab."),
  );
}

/** Move a token from an address such as #token=l2sync_... to the tab's storage; returns whether there was one. */
function storeTokenOfAddress() {
  const [, token] = location.hash.match(/^#token=([\w-]+)$/) ?? [];
  if (!token) return false;
  setToken(token);
  history.replaceState(null, "", location.pathname + location.search);
  return true;
}

/** Show the view that the address names, such as #conflicts or #find/www:index.html. */
function turn() {
  const [name, ...rest] = location.hash.slice(1).split("/");
  if (name === "content") return;
  update({ view: Object.hasOwn(VIEWS, name) ? name : "overview" });
  if (!state.status) return; // views need the trees' names, so the first status calls this again
  VIEWS[state.view].load?.(rest.join("/"));
  showPath(rest.join("/"));
}

function heard(kind, data, id) {
  if (kind === "change" || kind === "missed") followChanges();
  if (kind === "change") addChange(data, id);
  else if (kind === "missed") loadChanges();
  else if (kind === "event") addEvent(data);
  else if (kind === "missed_events") loadEvents();
  else if (kind === "unreachable") update({ lost: new Refused(503, data.code, data.text) });
  else if (kind === "status") {
    for (const tree of data.trees) tree.refused ??= []; // an older agent doesn't tell
    const before = state.status?.trees.map((tree) => tree.conflicts).join();
    update({ status: data, lost: null, heardAt: Date.now() });
    if (before === undefined) turn();
    else if (state.view === "conflicts" && before !== data.trees.map((tree) => tree.conflicts).join()) loadConflicts();
  }
}

async function refresh() {
  if (state.lost || document.hidden) return;
  await Promise.all([loadCaller(), loadQuorum(), loadSegments(), loadWorkloads()]);
}

function start() {
  drawWith(draw);
  listen(document.getElementById("page"));
  document.addEventListener("input", handleInput);
  window.addEventListener("hashchange", () => (storeTokenOfAddress() ? location.reload() : turn()));
  storeTokenOfAddress();
  turn();
  hear(heard, (lost) => update({ lost }));
  refresh();
  setInterval(refresh, AGAIN_MS);
  document.addEventListener("visibilitychange", refresh);
  setInterval(() => update(), 1000);
}

start();
