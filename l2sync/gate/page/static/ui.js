// The question and the notices, which are beside the content and stay when it changes.

import { h, printable } from "./dom.js";

const NOTICE_MS = 8000;

/**
 * Ask a question; `true` if the answer is yes. `danger`: yes can't be taken back. `options`: also ask for one of them,
 * which is the answer instead of `true`; `label` names that choice.
 */
export function confirmed({ title, text = [], yes, danger = false, options, label = title }) {
  const dialog = document.getElementById("question");
  const form = h(
    "form",
    { method: "dialog" },
    h("h2", { id: "question-title" }, title),
    text.map((line) => h("p", {}, line)),
    options && h("select", { "aria-label": label }, options.map((one) => h("option", { value: one }, one))),
    h(
      "div",
      { class: "buttons" },
      h("button", { value: "" }, "Cancel"),
      h("button", { value: "yes", class: danger ? "danger" : "main" }, yes),
    ),
  );
  dialog.replaceChildren(form);
  dialog.returnValue = "";
  dialog.showModal();
  // The second click of a double one must not answer what nobody has read.
  form.addEventListener("click", (event) => event.detail > 1 && event.preventDefault());
  return new Promise((resolve) => {
    const answer = () => resolve(dialog.returnValue === "yes" && (form.querySelector("select")?.value ?? true));
    dialog.addEventListener("close", answer, { once: true });
  });
}

/** Say what has happened. Faults stay until somebody closes them. */
export function notice(text, fault = false) {
  const box = h("div", { class: fault ? "notice fault" : "notice" }, h("p", {}, text));
  const close = h("button", { "aria-label": "Close this message", class: "quiet" }, "×");
  close.addEventListener("click", () => box.remove());
  box.append(close);
  document.getElementById("notices").append(box);
  if (!fault) setTimeout(() => box.remove(), NOTICE_MS);
}

/** The title of the browser's tab, and its icon. */
export function showInTab(tone, text) {
  const title = printable(text);
  if (document.title !== title) document.title = title;
  const icon = document.getElementById("icon");
  const image = `page/${tone}.svg`;
  if (icon.getAttribute("href") !== image) icon.setAttribute("href", image);
}
