// The first view: what needs somebody, the trees, the hosts and their links.

import { pause, resume } from "./actions.js";
import { attention } from "./attention.js";
import { changeRow } from "./changes.js";
import { command, commandLine } from "./commands.js";
import { h } from "./dom.js";
import { placeOf } from "./find.js";
import { hostsPart } from "./hosts.js";
import { mark, part, showMore } from "./parts.js";
import { queuesPart } from "./queues.js";
import { quorumPart } from "./quorum.js";
import { segmentsPart } from "./segments.js";
import { lookOf } from "./severity.js";
import { exclusionOf, isDiffering, isPausedByUser, isStuck, localTone, missingText, ofAll, pausedOn, reasonsOf, stateOf } from "./situation.js";
import { mayOperate, update } from "./state.js";
import { transfers } from "./transfers.js";
import { amount, count, names } from "./words.js";
import { workloadsPart } from "./workloads.js";

const LATEST = 8;
const MAX_PROBLEMS = 8;

export function overview(state) {
  const { status } = state;
  return [
    needs(state),
    h(
      "div",
      { class: "columns" },
      h("div", {}, trees(status), workloadsPart(state), queuesPart(state), latest(state)),
      h("div", {}, hostsPart(state), segmentsPart(state), quorumPart(state)),
    ),
  ];
}

function needs({ status, allProblems }) {
  const items = attention(status);
  if (!items.length) return null;
  const shown = allProblems ? items : items.slice(0, MAX_PROBLEMS);
  const rows = shown.map((item, place) => {
    const { tone, label } = lookOf(item.severity);
    return h(
      "li",
      { key: `${item.subject} ${item.buttons ? item.buttons[0]?.[0] : ""} ${place}`, class: tone },
      mark(tone, label),
      h("div", { class: "told" }, h("p", {}, h("strong", {}, item.subject), " ", item.text), (item.paths ?? []).map(pathLine), (item.more ?? []).map((line) => h("p", {}, line))),
      h(
        "div",
        { class: "buttons" },
        (item.buttons ?? []).map(([text, act]) => h("button", { act }, text)),
        item.link && h("a", { href: item.link[0] }, item.link[1]),
      ),
    );
  });
  const more = showMore(items.length - shown.length, "problem", () => update({ allProblems: true }));
  return part("needs", "Needs you", null, h("ul", { class: "needs" }, rows, more));
}

function pathLine({ tree, path, exact, text }) {
  return h("p", {}, h("a", { class: "path", href: placeOf(tree, exact) }, h("bdi", {}, path || "/")), " ", text);
}

function trees(status) {
  const rows = [...status.trees.map((tree) => treeRow(status, tree)), ...(status.other_trees ?? []).map(otherTreeRow)];
  const none = h("p", { class: "none" }, `No tree is configured on ${status.node.name}. To add one, see Setup.`);
  return part("trees", "Trees", null, rows.length ? h("ul", { class: "rows" }, rows) : none);
}

function treeRow(status, tree) {
  const stuck = isStuck(tree) || isDiffering(tree);
  const paused = pausedOn(status, tree).length > 0;
  const sentences = stuck || paused || tree.held.length || tree.lacks?.length ? [] : reasonsOf(status, tree);
  const size = `${count(tree.entries, "entry", "entries")}, ${amount(tree.bytes)}`;
  const free = tree.disk_size ? `${amount(tree.disk_free)} free` : "";
  const exclusion = exclusionOf(tree, status.node.name);
  const way = { receive: "only receives changes", send: "only sends changes" }[tree.direction];
  return h(
    "li",
    { key: tree.name, class: "tree" },
    h("div", { class: "who" }, mark(localTone(status, tree)), h("strong", {}, tree.name), h("span", { class: "state" }, stateOf(tree))),
    mayOperate() && pauseButton(tree),
    h("p", { class: "facts" }, h("code", {}, tree.path), way && h("span", {}, way), h("span", { class: "end" }, [size, free].filter(Boolean).join(", "))),
    tree.missing_on?.length ? h("p", { class: "facts" }, `On ${ofAll(status, tree.hosts)}: ${missingText(tree, "it")}`) : null,
    exclusion && h("p", { class: "facts" }, `${status.node.name} has a partial copy, ${exclusion}`),
    transfers(tree),
    sentences.map((line) => h("p", { class: "facts" }, line)),
  );
}

/** A tree that only other hosts have. */
function otherTreeRow({ name, path, nodes }) {
  return h(
    "li",
    { key: name, class: "tree" },
    h("div", { class: "who" }, mark("wait"), h("strong", {}, name), h("span", { class: "state" }, "not on this host")),
    h("p", { class: "facts" }, `It is on ${names(nodes)}. To sync it here, run as root:`),
    h("div", { class: "facts" }, command(commandLine("tree add", name, path || `/srv/${name}`))),
  );
}

function pauseButton(tree) {
  const [text, act] = isPausedByUser(tree) ? ["Resume", resume] : ["Pause", pause];
  return h("div", { class: "buttons" }, h("button", { act: () => act(tree.name), "aria-label": `${text} ${tree.name}` }, text));
}

function latest(state) {
  const some = [...state.changes.values()].slice(-LATEST).reverse();
  if (!some.length) return null;
  const more = h("a", { href: "#changes" }, "All changes");
  return part("latest", "Latest changes", more, h("ul", { class: "changes" }, some.map(changeRow)));
}
