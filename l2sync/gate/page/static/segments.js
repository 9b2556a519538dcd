// The segments that the cluster spans: who is the bridge of each, and how far away it is.

import { h } from "./dom.js";
import { mark, part } from "./parts.js";
import { amount, count, names } from "./words.js";

export function segmentsPart({ segments: told }) {
  if (!told || told instanceof Error || !told.segments.length) return null;
  const why = told.problems.map((line, place) => h("li", { key: `problem ${place}` }, h("p", { class: "why" }, line)));
  const summary = told.joined ? "All segments are connected" : "Not all segments are connected";
  return part("segments", "Segments", summary, h("ul", { class: "rows" }, why, told.segments.map(segmentRow)));
}

function segmentRow(one) {
  const others = one.hosts.map((host) => host.name).filter((name) => name !== one.bridge);
  const role = one.bridge ? `bridge ${one.bridge}` : "no bridge";
  const trip = one.link?.round_trip_s;
  const traffic = one.link && `${amount(one.link.sent)} sent, ${amount(one.link.received)} received`;
  return h(
    "li",
    { key: one.name },
    h("div", { class: "who" }, mark(one.bridge && one.heard ? "good" : "bad"), h("strong", {}, one.name), h("span", { class: "state" }, role)),
    typeof trip === "number" && h("span", { class: "dim", title: "round trip" }, `${(trip * 1000).toFixed(1)} ms`),
    others.length > 0 && h("p", { class: "facts" }, `${count(others.length, "stand-by")}: ${names(others)}`),
    traffic && h("p", { class: "facts" }, traffic),
  );
}
