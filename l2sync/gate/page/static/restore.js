// The undo of a deployment, or a restore to a time: its preview, and its result. Only the plan that is shown can be carried out.

import { load } from "./actions.js";
import { post } from "./api.js";
import { diffPart } from "./diff.js";
import { h } from "./dom.js";
import { pagedList, part, placeholder, warning } from "./parts.js";
import { state, update } from "./state.js";
import { confirmed, notice } from "./ui.js";
import { amount, count, dateTime, names, writerOf } from "./words.js";

const ACTIONS = {
  delete: { planned: "delete", done: "deleted", kind: "deleted" },
  create: { planned: "bring back", done: "brought back", kind: "added" },
  replace: { planned: "replace", done: "replaced", kind: "changed" },
  attributes: { planned: "reset attributes", done: "attributes reset", kind: "changed" },
};
const ORDER = Object.keys(ACTIONS);
const UNDO = { route: "/undo", noun: "undo", verb: "Undo", doing: "Undoing…", done: "undone" };
const RESTORE = { route: "/restore/before", noun: "restore", verb: "Restore", doing: "Restoring…", done: "restored" };

/** The address of the preview of a restore. `before`: seconds since 1970. */
export function restoreAddress(tree, base64, before) {
  return `#restore/${new URLSearchParams({ tree, path_base64: base64, before })}`;
}

/** The address of the preview of an undo. `force`: also of the paths that were changed since. */
export function undoAddress(tree, id, force = false) {
  return `#undo/${new URLSearchParams({ tree, id, ...(force && { force }) })}`;
}

export function loadRestore(parameters) {
  const { tree = "", path_base64 = "", before } = Object.fromEntries(new URLSearchParams(parameters));
  return loadPlan({ job: RESTORE, given: { tree, path_base64, before: Number(before) } });
}

export function loadUndo(parameters) {
  const { tree = "", id = "", force } = Object.fromEntries(new URLSearchParams(parameters));
  return loadPlan({ job: UNDO, given: { tree, id, force: force === "true" } });
}

function loadPlan(planned) {
  update({ planned, plan: null, pages: {}, comparedStep: null });
  return load("plan", `${planned.job.route}?${new URLSearchParams(planned.given)}`);
}

export function restoreView({ planned, plan, restoring }) {
  const back = h("a", { href: "#history" }, "Back to the history");
  const waiting = placeholder(plan, "Asking all hosts for their versions");
  if (waiting) return part("plan", "Preview", back, waiting);
  const { job, given } = planned;
  const steps = plan.steps.toSorted((step, other) => ORDER.indexOf(step.action) - ORDER.indexOf(other.action));
  const total = ORDER.reduce((sum, action) => sum + (plan.counts[action] ?? 0), 0);
  const { left, failed, failures } = leftAndFailed(plan);
  const outcome = !plan.applied ? "Preview" : `${!plan.counts.failed ? "" : total ? "partly " : "not "}${job.done}`.replace(/^./, (letter) => letter.toUpperCase());
  const button = plan.applied
    ? plan.deployment && h("a", { class: "button", href: undoAddress(plan.tree, plan.deployment) }, `Undo this ${job.noun}`)
    : total > 0 && h("button", { class: "main", act: () => carryOut(planned, plan), disabled: restoring }, restoring ? job.doing : `${job.verb} on all hosts`);
  const unforced = given.force && !plan.applied && h("a", { href: undoAddress(plan.tree, given.id) }, "Preview without force");
  const force = h("a", { class: "button", href: undoAddress(plan.tree, given.id, true) }, "Preview with force, to undo these too");
  const rows = (name, some, number, tense = "planned") => pagedList(name, some, number, (step) => row(step, tense, !plan.applied));
  return [
    part(
      "plan",
      `${outcome}: ${plan.applied ? "" : `${job.noun} `}${subject(planned, plan)}`,
      back,
      h("div", { class: "card" }, plan.undone && origin(plan.undone), h("p", {}, summary(planned, plan)), caveats(planned, plan).map(warning), (button || unforced) && h("div", { class: "buttons" }, button, unforced)),
    ),
    left.length > 0 && part("left", "Changed since, and left as they are", force, rows("left", left, left.length)),
    failures > 0 && part("failed", plan.applied ? "Failed" : `Cannot be ${job.done}`, null, rows("failed", failed, failures)),
    total > 0 && part("steps", "Steps", null, rows("steps", steps, total, plan.applied ? "done" : "planned")),
  ];
}

/** The steps that force would carry out, and the others with an error. `failures` also counts those that aren't listed. */
function leftAndFailed({ failed, counts }) {
  const left = failed.filter((step) => step.changed_since);
  return { left, failed: failed.filter((step) => !step.changed_since), failures: (counts.failed ?? 0) - left.length };
}

function subject({ job, given }, plan) {
  return job === UNDO ? `deployment ${given.id} in ${plan.tree}` : `${placeOf(plan)} to before ${dateTime(plan.before)}`;
}

function placeOf({ tree, path }) {
  return `${tree}:${path || "/"}`;
}

function origin(deployment) {
  const { tree, directory, label, kind, first_ms: first } = deployment;
  const text = `${writerOf(deployment)} changed ${placeOf({ tree, path: directory })} at ${dateTime(first / 1000)}`;
  return h("p", { class: "dim" }, text, label && kind !== "restore" ? [": ", h("q", {}, h("bdi", {}, label))] : ".");
}

function summary({ job }, plan) {
  const { counts, applied } = plan;
  const some = ORDER.filter((action) => counts[action]).map((action) => {
    const words = action === "attributes" ? "with other attributes" : applied ? ACTIONS[action].done : `to ${ACTIONS[action].planned}`;
    return count(counts[action], words, words);
  });
  if (some.length) return `${some.join(", ")}.${job === UNDO && !applied ? " All other paths stay as they are." : ""}`;
  if (counts.failed) return `No path ${applied ? "was" : "can be"} ${job.done}.`;
  return `Nothing to do: ${job === UNDO ? "its paths are as they were before it" : `${placeOf(plan)} is as it was then`}.`;
}

function caveats({ job, given }, plan) {
  const { left, failures } = leftAndFailed(plan);
  const isPending = !plan.applied && plan.steps.length > 0;
  return [
    isPending && job === RESTORE && `This also removes all later changes in ${placeOf(plan)}, by any host or user, such as uploads. To revert only one deployment, use its Undo in the history.`,
    isPending && given.force && "With force, later changes of this deployment's paths are overwritten too.",
    left.length > 0 && `${names(left.map((step) => step.path || "/"))} ${left.length === 1 ? "was changed since, and is left as it is" : "were changed since, and are left as they are"}.`,
    failures > 0 && `${count(failures, "path")} ${plan.applied ? "could not" : "cannot"} be ${job.done}, and will stay unchanged.`,
    ...plan.warnings,
  ].filter(Boolean);
}

function row(step, tense, isPreview) {
  const action = ACTIONS[step.action];
  const facts = [step.kind === "file" ? step.size > 0 && amount(step.size) : step.kind, step.detail, step.source && `from ${step.source}`];
  const hasDiff = isPreview && ["file", "link"].includes(step.kind) && step.action !== "attributes" && (!step.error || step.changed_since);
  const isOpen = hasDiff && state.comparedStep === step.path_base64;
  return h(
    "li",
    { key: `${step.action} ${step.path_base64}`, class: isPreview && "step" },
    h("span", { class: step.error ? "dim" : `kind ${action.kind}` }, step.changed_since ? "stays" : action[tense]),
    h("bdi", {}, step.path || "/"),
    step.error ? h("span", { class: "error" }, step.error) : h("span", { class: "dim" }, facts.filter(Boolean).join(", ")),
    hasDiff && h("button", { act: () => toggleDiff(step), "aria-expanded": String(isOpen), "aria-label": `${isOpen ? "Hide the diff" : "Diff"} of ${step.path}` }, isOpen ? "Hide" : "Diff"),
    isOpen && stepDiff(step),
  );
}

function toggleDiff({ path_base64 }) {
  const { job, given } = state.planned;
  update({ comparedStep: state.comparedStep === path_base64 ? null : path_base64, stepDiff: null });
  const target = job === UNDO ? { id: given.id } : { before: given.before };
  if (state.comparedStep !== null) load("stepDiff", `${job.route}/diff?${new URLSearchParams({ tree: state.plan.tree, path_base64, ...target })}`);
}

function stepDiff({ action }) {
  const after = `after the ${state.planned.job.noun}`;
  const sides = [action === "create" ? "now: missing" : "current version", action === "delete" ? `${after}: deleted` : after];
  // Of a file that appears or disappears, every attribute differs.
  const reply = action !== "replace" && state.stepDiff?.attributes ? { ...state.stepDiff, attributes: state.stepDiff.attributes.filter(({ name }) => name === "target") } : state.stepDiff;
  return diffPart(reply, sides);
}

async function carryOut(planned, plan) {
  const { job, given } = planned;
  const title = `${job.verb} ${subject(planned, plan)}?`;
  if (!(await confirmed({ title, text: [summary(planned, plan), ...caveats(planned, plan)], yes: job.verb, danger: true }))) return;
  update({ restoring: true });
  try {
    const done = await post(job.route, { ...given, plan: plan.id });
    if (state.plan === plan) update({ plan: done, pages: {} });
    notice(`${plan.tree}: ${[summary(planned, done), ...caveats(planned, done)].join(" ")}`, leftAndFailed(done).failures > 0);
  } catch (fault) {
    notice(fault.code === "changed" ? `${plan.tree}: nothing was ${job.done}, because files have changed since the preview. Check the new preview.` : fault.message, true);
    if (state.plan === plan) loadPlan(planned);
  } finally {
    update({ restoring: false });
  }
}
