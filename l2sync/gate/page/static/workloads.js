// Workloads: where each runs, and the buttons to start, stop and move it.

import { moveWorkload, startWorkload, stopWorkload } from "./actions.js";
import { h } from "./dom.js";
import { mark, part } from "./parts.js";
import { NO_MAJORITY, problemText } from "./situation.js";

const TONES = { running: "good", starting: "busy", stopping: "busy", waiting: "warn", stopped: "wait" };

export function workloadsPart({ status, workloads }) {
  // The list needs a majority. The status comes from this host alone.
  const listed = workloads && !(workloads instanceof Error) && !problemText(status, "majority");
  const rows = listed ? workloads.map((one) => row(status, one)) : (status.workloads ?? []).map(statusRow);
  return rows.length ? part("workloads", "Workloads", null, h("ul", { class: "rows" }, rows)) : null;
}

function statusRow({ name, state, host }) {
  const tone = state === NO_MAJORITY ? "bad" : (TONES[state] ?? "warn");
  const where = host && (state === "running" ? ` on ${host}` : `, last on ${host}`);
  return h("li", { key: name }, h("div", { class: "who" }, mark(tone), h("strong", {}, name), h("span", { class: "state" }, state + where)));
}

function row(status, one) {
  const { name, tree, wanted } = one.workload;
  const online = [status.node.name, ...status.peers.filter((peer) => peer.state === "online").map((peer) => peer.name)];
  const others = (tree ? one.replicas : online).filter((host) => host !== one.host && !status.drained?.includes(host));
  const where = one.host && (one.state === "stopped" ? `, last on ${one.host}` : ` on ${one.host}`);
  const text = `${one.state}${where}${tree ? `, tree ${tree}` : ""}`;
  return h(
    "li",
    { key: name },
    h("div", { class: "who" }, mark(TONES[one.state] ?? "warn"), h("strong", {}, name), h("span", { class: "state" }, text)),
    h(
      "div",
      { class: "buttons" },
      wanted === "stopped" && h("button", { act: () => startWorkload(name), "aria-label": `Start ${name}` }, "Start"),
      wanted !== "stopped" && others.length > 0 && h("button", { act: () => moveWorkload(name, others), "aria-label": `Move ${name}` }, "Move"),
      wanted !== "stopped" && h("button", { act: () => stopWorkload(name), "aria-label": `Stop ${name}` }, "Stop"),
    ),
    one.why && h("p", { class: "why" }, one.why),
    one.incident && h("p", { class: "why" }, one.incident.text),
  );
}
