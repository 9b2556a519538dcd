// The quorum: who decides, whether there is a majority, and which locks are held.

import { h } from "./dom.js";
import { mark, part } from "./parts.js";
import { count } from "./words.js";

export function quorumPart({ quorum }) {
  if (!quorum || quorum instanceof Error || quorum.role === "none") return null;
  const here = quorum.members.filter((one) => one.here).length;
  const enough = quorum.master !== null && here >= quorum.needed;
  const text = enough
    ? `Majority: ${here} of ${count(quorum.members.length, "member")} online`
    : quorum.problem || `No majority: ${here} of ${count(quorum.members.length, "member")} online, ${quorum.needed} needed`;
  const members = quorum.members.map((one) => `${one.name}${memberText(quorum, one)}`);
  const locks = (quorum.locks ?? []).filter((one) => !one.resources.every(isOfWorkload)).map(lockRow);
  const row = h(
    "li",
    { key: "members" },
    h("div", { class: "who" }, mark(enough ? "good" : "bad"), h("span", {}, text)),
    h("p", { class: "facts" }, members.join(", ")),
    (quorum.notes ?? []).map((note) => h("p", { class: "why" }, note)),
  );
  return part("quorum", "Quorum", null, h("ul", { class: "rows" }, row, locks));
}

/** Workloads have a list of their own. */
function isOfWorkload(resource) {
  return resource.startsWith("name workload/");
}

function memberText(quorum, one) {
  if (!one.here) return one.online ? " (online, but does not vote)" : " (away)";
  if (one.name === quorum.master) return " (master)";
  return one.behind ? ` (${count(one.behind, "entry", "entries")} behind)` : "";
}

function lockRow(one) {
  const state = one.held ? "holds" : "waits for";
  return h("li", { key: `lock ${one.token}` }, h("p", { class: "facts" }, h("strong", {}, one.holder), state, h("code", {}, one.resources.join(", "))));
}
