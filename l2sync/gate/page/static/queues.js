// Message queues: what waits, who has something, and what nobody could do.

import { h } from "./dom.js";
import { mark, part } from "./parts.js";
import { count, since } from "./words.js";

const MOST = 12;
const LATE_S = 600;

export function queuesPart({ status }) {
  const queues = status.queues ?? []; // an older agent doesn't tell
  if (!queues.length) return null;
  const urgent = [...queues].sort((one, other) => other.dead - one.dead || other.waiting - one.waiting);
  const rest = queues.length - MOST;
  const more = rest > 0 && h("li", { key: " more" }, h("p", { class: "facts" }, `and ${count(rest, "other")}: l2sync queue list`));
  return part("queues", "Message queues", null, h("ul", { class: "rows" }, urgent.slice(0, MOST).map(row), more));
}

function row(one) {
  const name = one.name || String(one.number);
  const late = one.waiting > 0 && Date.now() / 1000 - one.oldest > LATE_S;
  const tone = one.dead || late ? "warn" : one.waiting || one.held ? "busy" : "good";
  const states = [
    one.waiting && `${count(one.waiting, "message")} ${one.waiting === 1 ? "waits" : "wait"}`,
    one.delayed && `${one.delayed} of them for a retry`,
    one.held && `${count(one.held, "message")} in progress`,
    one.dead && `${count(one.dead, "message")} failed`,
  ].filter(Boolean);
  return h(
    "li",
    { key: name },
    h("div", { class: "who" }, mark(tone), h("strong", {}, name), h("span", { class: "state" }, states.join(", ") || "empty")),
    one.waiting > 0 && h("span", { class: "end" }, `oldest: ${since(one.oldest)}`),
    one.dead > 0 && h("p", { class: "facts" }, h("code", {}, `l2sync queue recv --dead ${name}`), " receives one; ", h("code", {}, `l2sync queue redrive ${name}`), " retries all"),
  );
}
