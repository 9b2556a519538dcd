// A point-in-time restore: its preview, and its result. Only the plan that is shown can be carried out.

import { load } from "./actions.js";
import { post } from "./api.js";
import { h } from "./dom.js";
import { pagedList, part, placeholder, warning } from "./parts.js";
import { state, update } from "./state.js";
import { confirmed, notice } from "./ui.js";
import { amount, count, dateTime } from "./words.js";

const ACTIONS = {
  delete: { planned: "delete", done: "deleted", kind: "deleted" },
  create: { planned: "bring back", done: "brought back", kind: "added" },
  replace: { planned: "replace", done: "replaced", kind: "changed" },
  attributes: { planned: "reset attributes", done: "attributes reset", kind: "changed" },
};
const ORDER = Object.keys(ACTIONS);

/** The address of a preview. `before`: seconds since 1970. */
export function restoreAddress(tree, base64, before) {
  return `#restore/${new URLSearchParams({ tree, path_base64: base64, before })}`;
}

export function loadPlan(parameters) {
  update({ plan: null, pages: {} });
  return load("plan", `/restore/before?${new URLSearchParams(parameters)}`);
}

export function restoreView({ plan, restoring }) {
  const back = h("a", { href: "#history" }, "Back to the history");
  const waiting = placeholder(plan, "Asking all hosts for their versions");
  if (waiting) return part("plan", "Preview", back, waiting);
  const { failed = 0 } = plan.counts;
  const steps = plan.steps.toSorted((one, other) => ORDER.indexOf(one.action) - ORDER.indexOf(other.action));
  const total = ORDER.reduce((sum, action) => sum + (plan.counts[action] ?? 0), 0);
  const outcome = !plan.applied ? "Preview" : !failed ? "Restored" : total ? "Partly restored" : "Not restored";
  const button = plan.applied
    ? h("a", { class: "button", href: restoreAddress(plan.tree, plan.path_base64, plan.started) }, "Undo this restore")
    : h("button", { class: "main", act: () => restore(plan), disabled: restoring }, restoring ? "Restoring…" : "Restore on all hosts");
  return [
    part(
      "plan",
      `${outcome}: ${subject(plan)}`,
      back,
      h("div", { class: "card" }, h("p", {}, summary(plan)), caveats(plan).map(warning), total > 0 && h("div", { class: "buttons" }, button)),
    ),
    failed > 0 && part("failed", plan.applied ? "Failed" : "Cannot be restored", null, pagedList("failed", plan.failed, failed, (step) => row(step, "planned"))),
    total > 0 && part("steps", "Steps", null, pagedList("steps", steps, total, (step) => row(step, plan.applied ? "done" : "planned"))),
  ];
}

function subject(plan) {
  return `${plan.tree}:${plan.path || "/"} as it was before ${dateTime(plan.before)}`;
}

function summary({ counts, applied }) {
  const some = ORDER.filter((action) => counts[action]).map((action) => {
    const words = action === "attributes" ? "with other attributes" : applied ? ACTIONS[action].done : `to ${ACTIONS[action].planned}`;
    return count(counts[action], words, words);
  });
  if (!some.length) return counts.failed ? "Nothing can be restored." : "Nothing to do: it is as it was then.";
  return `${some.join(", ")}.${applied ? "" : " This undoes all changes there since that time, by any host."}`;
}

function caveats({ counts: { failed }, warnings }) {
  return [...(failed ? [`${count(failed, "path")} cannot be restored, and will stay unchanged.`] : []), ...warnings];
}

function row(step, tense) {
  const action = ACTIONS[step.action];
  const facts = [step.kind === "file" ? step.size > 0 && amount(step.size) : step.kind, step.detail, step.source && `from ${step.source}`];
  return h(
    "li",
    { key: `${step.action} ${step.path_base64}` },
    h("span", { class: step.error ? "dim" : `kind ${action.kind}` }, action[tense]),
    h("bdi", {}, step.path || "/"),
    step.error ? h("span", { class: "error" }, step.error) : h("span", { class: "dim" }, facts.filter(Boolean).join(", ")),
  );
}

async function restore(plan) {
  if (!(await confirmed({ title: `Restore ${subject(plan)}?`, text: [summary(plan), ...caveats(plan)], yes: "Restore", danger: true }))) return;
  const { tree, path_base64, before } = plan;
  update({ restoring: true });
  try {
    const done = await post("/restore/before", { tree, path_base64, before, plan: plan.id });
    if (state.plan === plan) update({ plan: done, pages: {} });
    notice(`${tree}: ${[summary(done), ...caveats(done)].join(" ")}`, done.failed.length > 0);
  } catch (fault) {
    notice(fault.code === "changed" ? "Nothing was restored, because files have changed since the preview. Check the new one." : fault.message, true);
    if (state.plan === plan) loadPlan({ tree, path_base64, before });
  } finally {
    update({ restoring: false });
  }
}
