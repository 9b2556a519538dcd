// Shell commands to copy, for what the gate has no right to do.

import { h, printable } from "./dom.js";
import { notice } from "./ui.js";

/** One word for a shell. Names come from users and other hosts, and the command is pasted as root. */
export function quote(word) {
  if (/^[\w@%+=:,./-]+$/.test(word)) return word;
  return printable(word) === word ? `'${word.replaceAll("'", "'\\''")}'` : escaped(new TextEncoder().encode(word));
}

/** TREE:PATH as one word for a shell. The path need not be UTF-8. */
export function quotePlace(tree, base64) {
  const bytes = Uint8Array.from(atob(base64), (byte) => byte.charCodeAt(0));
  const text = new TextDecoder("utf-8", { ignoreBOM: true }).decode(bytes);
  return text.includes("\ufffd") ? quote(`${tree}:`) + escaped(bytes) : quote(`${tree}:${text}`);
}

function escaped(bytes) {
  return `$'${String.fromCharCode(...bytes).replace(/[^\w./:]/g, (byte) => `\\${byte.charCodeAt(0).toString(8).padStart(3, "0")}`)}'`;
}

/** An l2sync command with arguments, none of which can pass for an option. */
export function commandLine(name, ...words) {
  return ["l2sync", name, ...(words.some((word) => word.startsWith("-")) ? ["--"] : []), ...words.map(quote)].join(" ");
}

/** A command with a button that copies it. */
export function command(line) {
  return h("div", { class: "command" }, h("code", {}, line), h("button", { act: copy, "aria-label": `Copy ${line}` }, "Copy"));
}

function copy(button) {
  // navigator.clipboard exists only with TLS or on loopback.
  getSelection().selectAllChildren(button.previousElementSibling);
  notice(document.execCommand("copy") ? "Copied" : "The command is selected: copy it with the keyboard");
}
