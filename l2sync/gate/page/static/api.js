// Requests to the API of this gate. A token, if the gate wants one, is kept for this tab only.

const BASE = "l2sync/v1"; // relative, since a proxy may add a path prefix
const TOKEN = `l2sync-token ${location.pathname}`; // one proxy may serve several gates, and none may get another's token
const PROXY_ERRORS = [502, 503, 504];
const SILENCE_MS = 40_000; // the gate says something every 15 s, and answers each question sooner
const SELDOM_MS = 10_000;
const PAUSES_MS = [500, 1000, 2000, 5000];

/** An answer that isn't the one that was asked for. `code` is stable, the message is for people. */
export class Refused extends Error {
  constructor(status, code, text) {
    super(text);
    this.status = status;
    this.code = code;
  }
}

export function setToken(token) {
  sessionStorage.setItem(TOKEN, token);
}

export function hasToken() {
  return Boolean(sessionStorage.getItem(TOKEN));
}

/** Ask for something. Raises Refused, also if no answer comes. */
export function get(path) {
  return send(path, { signal: AbortSignal.timeout(SILENCE_MS) });
}

/** Have something done. Raises Refused. */
export function post(path, body = {}) {
  const headers = { "Content-Type": "application/json" };
  return send(path, { method: "POST", headers, body: JSON.stringify(body) });
}

/** Have something deleted. Raises Refused. */
export function remove(path) {
  return send(path, { method: "DELETE" });
}

async function send(path, options, take = (answer) => answer.json()) {
  const token = sessionStorage.getItem(TOKEN);
  const headers = { ...options.headers, ...(token && { Authorization: `Bearer ${token}` }) };
  try {
    const answer = await fetch(BASE + path, { ...options, headers, cache: "no-store", redirect: "error" });
    if (!answer.ok) throw await refusal(answer);
    return await take(answer);
  } catch (error) {
    throw error instanceof Refused ? error : new Refused(0, "no_gate", "the gate doesn't answer");
  }
}

async function refusal(answer) {
  const text = await answer.text();
  try {
    const told = JSON.parse(text);
    return new Refused(answer.status, told.code ?? "", told.text ?? text);
  } catch {
    // The gate's own errors are JSON.
    if (PROXY_ERRORS.includes(answer.status)) return new Refused(answer.status, "no_gate", "the proxy gets no answer from the gate");
    return new Refused(answer.status, "", text.trim() || `status ${answer.status}`);
  }
}

/**
 * Call `heard(kind, data, id)` for each event, and `lost(error)` whenever the connection has ended, for ever.
 *
 * A browser has few connections to one host, for all tabs together. So a tab that nobody sees only asks now and then.
 */
export async function listen(heard, lost) {
  let last = ""; // the id of the last event, after which the next connection goes on
  for (let failures = 0; ; ) {
    try {
      if (document.hidden) heard("status", await get("/status"));
      else {
        await follow(last, ({ id, kind, data }) => {
          failures = 0;
          // The past is loaded only now: what happens between an earlier request and the stream would be in neither.
          if (id && !last) for (const missed of ["missed", "missed_events"]) heard(missed);
          last = id ?? last;
          if (data) heard(kind, JSON.parse(data), last);
        });
      }
    } catch (error) {
      lost(error);
      if (error.status === 401) return;
    }
    if (document.hidden) await passed(SELDOM_MS);
    else await passed(PAUSES_MS[Math.min(failures++, PAUSES_MS.length - 1)]);
  }
}

/** Wait for so long, or until the tab is shown. */
function passed(ms) {
  return new Promise((resolve) => {
    const over = () => {
      clearTimeout(timer);
      document.removeEventListener("visibilitychange", over);
      resolve();
    };
    const timer = setTimeout(over, ms);
    document.addEventListener("visibilitychange", over);
  });
}

/** Hear events until the tab is hidden. Raises Refused if the connection ends before. */
async function follow(last, heard) {
  const over = new AbortController();
  const end = () => over.abort();
  document.addEventListener("visibilitychange", end);
  let timer = setTimeout(end, SILENCE_MS);
  try {
    const options = { signal: over.signal, headers: last && { "Last-Event-ID": last } };
    const reader = await send("/events", options, (answer) => answer.body.pipeThrough(new TextDecoderStream()).getReader());
    for (let rest = ""; ; ) {
      const { done, value } = await reader.read();
      if (done) throw new Refused(0, "no_gate", "the gate has ended the connection");
      clearTimeout(timer);
      timer = setTimeout(end, SILENCE_MS);
      const events = (rest + value).split("\n\n");
      rest = events.pop();
      for (const event of events) heard(parse(event));
    }
  } catch (error) {
    if (document.hidden) return;
    throw error instanceof Refused ? error : new Refused(0, "no_gate", "the connection to the gate is lost");
  } finally {
    clearTimeout(timer);
    document.removeEventListener("visibilitychange", end);
    over.abort();
  }
}

/** The fields of one event. Lines that begin with a colon are comments, by which the gate shows that it is there. */
function parse(event) {
  const fields = { id: undefined, kind: "message", data: "" };
  for (const line of event.split("\n")) {
    const [, name, value] = line.match(/^(\w+): ?(.*)$/) ?? [];
    if (name === "id") fields.id = value;
    else if (name === "event") fields.kind = value;
    else if (name === "data") fields.data += value;
  }
  return fields;
}
