// What has happened on this host: newest first, and live. Changed files have a view of their own.

import { get } from "./api.js";
import { h } from "./dom.js";
import { mark, part } from "./parts.js";
import { state, update } from "./state.js";
import { dateTime, exactMoment } from "./words.js";

const MOST = 500;
const DAY_S = 86_400;
const TONES = { in_sync: "good", out_of_sync: "busy", conflict: "warn", held: "bad", trouble: "bad" };
const STATES = { online: "good", offline: "warn", master: "good", running: "good", waiting: "warn", paused: "warn", resumed: "good", ok: "good", warning: "warn", critical: "bad" };

export function eventsView({ events }) {
  const none = h("p", { class: "none" }, `${state.status.node.name} has had no events in the last 24 hours.`);
  const shown = events.slice(-MOST).reverse();
  return part("events", "Events", null, shown.length ? h("ul", { class: "changes events" }, shown.map(row)) : none);
}

function row(one) {
  const at = one.at_ms / 1000;
  return h(
    "li",
    { key: one.number },
    h("time", { title: dateTime(at) }, exactMoment(at)),
    h("span", { class: "told" }, mark(TONES[one.kind] ?? STATES[one.state] ?? "wait"), " ", one.text),
  );
}

/** Add events. Some of them may be known already. */
function add(some) {
  const known = new Map([...state.events, ...some].filter((one) => one.kind !== "batch").map((one) => [one.number, one]));
  update({ events: [...known.values()].sort((one, other) => one.number - other.number).slice(-MOST) });
}

export function addEvent(event) {
  if (event.kind !== "batch") add([event]);
}

/** Ask for the events of the last day. */
export async function loadEvents() {
  try {
    const since = Math.floor(Date.now() / 1000) - DAY_S;
    for (let after = 0; ; ) {
      const { events, last } = await get(`/journal?batches=false&since=${since}&after=${after}`);
      add(events);
      if (!events.length) return;
      after = last;
    }
  } catch {
    // Then the list begins with what happens from now on.
  }
}
