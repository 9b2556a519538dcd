// How bad a problem is. The order is that of `l2sync status --check`, and finer.

/** From the worst down. ADVICE and NOTE are OK for `--check`. */
export const Severity = Object.freeze({ OUTAGE: 0, CRITICAL: 1, WARNING: 2, ADVICE: 3, NOTE: 4 });

const LOOKS = [
  { tone: "bad", label: "Critical" },
  { tone: "bad", label: "Critical" },
  { tone: "warn", label: "Warning" },
  { tone: "warn", label: "Warning" },
  { tone: "note", label: "Note" },
];
const OUTAGE_CODES = ["majority", "link", "index", "refused"];
const CRITICAL_CODES = ["held", "paused", "options", "restore"];
const ADVICE_CODES = ["away", "waiting"];
const MAX_AWAY_S = 3600; // the default of --max-away

/** The severity of a problem of the status. An unknown code is a warning. */
export function severityOf(code) {
  if (OUTAGE_CODES.includes(code)) return Severity.OUTAGE;
  if (CRITICAL_CODES.includes(code)) return Severity.CRITICAL;
  if (ADVICE_CODES.includes(code)) return Severity.ADVICE;
  return code === "local" ? Severity.NOTE : Severity.WARNING;
}

/** The tone of a severity, and its name for those who don't see the tone. */
export function lookOf(severity) {
  return LOOKS[severity];
}

/** Whether an absence is too long. `since`: seconds since 1970; 0: it was never here. */
export function isLongAway(since) {
  return Date.now() / 1000 - since > MAX_AWAY_S;
}
