// Numbers, sizes and times in words, as `l2sync status` has them.

const UNITS = ["B", "KiB", "MiB", "GiB", "TiB"];
const HALF_A_DAY = 43_200;
const number = new Intl.NumberFormat("en");

export function count(value, one, many = `${one}s`) {
  return `${number.format(value)} ${value === 1 ? one : many}`;
}

export function amount(bytes) {
  let size = bytes;
  let unit = 0;
  while (size >= 1024 && unit < UNITS.length - 1) {
    size /= 1024;
    unit += 1;
  }
  return `${size.toFixed(unit ? 1 : 0)} ${UNITS[unit]}`;
}

/** Seconds in the unit that fits. */
export function span(seconds) {
  if (seconds < 120) return `${Math.max(0, Math.floor(seconds))} s`;
  if (seconds < 7200) return `${Math.floor(seconds / 60)} min`;
  return seconds < 172_800 ? `${Math.floor(seconds / 3600)} h` : `${Math.floor(seconds / 86400)} days`;
}

/** The time that a transfer still takes. `span` would round 179 s down by a third. */
export function timeLeft(seconds) {
  if (seconds >= 7200) return `${(seconds / 3600).toFixed(1)} h left`;
  return seconds >= 120 && seconds < 600 ? `${span(seconds)} ${seconds % 60} s left` : `${span(seconds)} left`;
}

/** How long ago a time was (seconds since 1970). */
export function since(at) {
  return span(Date.now() / 1000 - at);
}

/** A time (seconds since 1970). The date is left out within 12 hours of now. */
export function moment(at) {
  const text = dateTime(at);
  return Math.abs(Date.now() / 1000 - at) < HALF_A_DAY ? text.slice(11, 16) : text.slice(0, 16);
}

/** The same, to the second. */
export function exactMoment(at) {
  const text = dateTime(at);
  return Math.abs(Date.now() / 1000 - at) < HALF_A_DAY ? text.slice(11) : text;
}

/** A time (seconds since 1970) to the second. A file may have a time that no calendar has. */
export function dateTime(at) {
  const date = new Date(at * 1000);
  if (Number.isNaN(date.getTime())) return "a time out of range";
  const two = (value) => String(value).padStart(2, "0");
  const day = `${date.getFullYear()}-${two(date.getMonth() + 1)}-${two(date.getDate())}`;
  return `${day} ${two(date.getHours())}:${two(date.getMinutes())}:${two(date.getSeconds())}`;
}

/** Who made a deployment, such as `root@web1`. */
export function writerOf({ user, author }) {
  return user ? `${user}@${author}` : author;
}

/** Names in a sentence: `a`, `a and b`, `a, b and 3 more`. */
export function names(all, most = 3) {
  if (all.length <= 1) return all.join("");
  const shown = all.length <= most ? all.slice(0, -1) : all.slice(0, most - 1);
  const rest = all.length <= most ? all.at(-1) : `${all.length - shown.length} more`;
  return `${shown.join(", ")} and ${rest}`;
}
