// The current configuration, as far as the status tells it: trees, hosts, and settings that differ between hosts.

import { command } from "./commands.js";
import { h } from "./dom.js";
import { part, warning } from "./parts.js";
import { names } from "./words.js";

const MAX_HOSTS = 12;
const DIRECTIONS = { both: "sends and receives changes", receive: "only receives changes", send: "only sends changes" };

export function configurationPart(status) {
  const { node, cluster, peers, attendance, segment, trees } = status;
  const hosts = [...new Set([node, ...peers, ...attendance.away].map(({ name }) => name))].sort((name, other) => name.localeCompare(other, "en", { numeric: true }));
  const first = h("li", { key: " cluster" }, h("strong", {}, `Cluster ${cluster}`), facts(`Hosts: ${names(hosts, MAX_HOSTS)}`, segment.way && `Transport: ${segment.way}`));
  const aside = ["For other settings, run ", h("code", {}, "l2sync config get KEY")];
  return part("current", `Current configuration of ${node.name}`, aside, h("ul", { class: "rows configuration" }, first, trees.map((tree) => treeRow(status, tree))));
}

function treeRow({ node, setting_differences: differences = [] }, tree) {
  const partial = Object.entries(tree.partial_hosts ?? {}).map(([host, patterns]) => `${host} excludes ${names(patterns) || "some paths"}`);
  const rights = typeof tree.privileged === "boolean" && `${tree.privileged ? "accepts" : "refuses"} root's files`;
  return h(
    "li",
    { key: tree.name },
    h("div", { class: "who" }, h("strong", {}, `Tree ${tree.name}`), " ", h("code", {}, tree.path)),
    facts([DIRECTIONS[tree.direction], rights, tree.watch && `detects changes by ${tree.watch}`].filter(Boolean).join(", ")),
    facts(tree.missing_on?.length > 0 && `Not configured on ${names(tree.missing_on)}`, ...partial),
    differences.filter((difference) => difference.tree === tree.name).map((difference) => differenceLines(node.name, difference)),
  );
}

function differenceLines(host, { key, here, there, nodes, run_here: line }) {
  const text = `${key} is ${JSON.stringify(here)} on ${host}, but ${JSON.stringify(there)} on ${names(nodes)}. To use that value here, run as root:`;
  return h("div", { class: "facts" }, warning(text), command(line));
}

function facts(...texts) {
  return texts.filter(Boolean).map((text) => h("p", { class: "facts" }, text));
}
