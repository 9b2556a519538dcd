// Trees, hosts, ignore rules and settings. What needs root's rights is a command to copy (decision 152).

import { act, load } from "./actions.js";
import { remove } from "./api.js";
import { command, commandLine, quote } from "./commands.js";
import { configurationPart } from "./configuration.js";
import { h } from "./dom.js";
import { chosenTree, field, part, placeholder, treeField } from "./parts.js";
import { isAdmin, state, update } from "./state.js";
import { confirmed, notice } from "./ui.js";

const MAX_RATE = "l2sync/max_rate";
const MAX_SETTINGS = 200;

export function loadSetup() {
  load("settings", "/settings");
  loadIgnoreFile();
}

export function loadIgnoreFile() {
  const tree = chosenTree("ignoreTree");
  update({ ignoreFile: null });
  if (tree) load("ignoreFile", `/ignore?${new URLSearchParams({ tree: tree.name })}`);
}

export function setupView({ status, settings, ignoreFile }) {
  return [configurationPart(status), addTree(), addHost(status), status.trees.length > 0 && ignoreRules(status, ignoreFile), hostSettings(status), clusterSettings(settings)];
}

function typed(name) {
  return state.fields[name]?.trim() ?? "";
}

function card(id, title, aside, ...content) {
  return part(id, title, aside, h("div", { class: "card" }, content));
}

function hint(text) {
  return h("p", { class: "dim" }, text);
}

function addTree() {
  const [name, path] = [typed("treeName"), typed("treePath")];
  return card(
    "add-tree",
    "Add a tree",
    "Run as root on each host, first on the one with the files",
    h("div", { class: "fields" }, field("treeName", "Name", { placeholder: "conf" }), field("treePath", "Directory", { placeholder: "/etc/nginx" })),
    name && path ? command(commandLine("tree add", name, path)) : hint("Enter a name and a directory to get the command."),
  );
}

function addHost({ node }) {
  const login = (typed("login") || `root@${node.name}`).replace(/^-+/, "");
  return card(
    "add-host",
    "Add a host",
    "Run as root on the new host",
    h("div", { class: "fields" }, field("login", `SSH login of ${node.name}`, { placeholder: `root@${node.name}` })),
    command(`ssh ${quote(login)} l2sync invite | l2sync init --invite - --start`),
  );
}

function ignoreRules({ node }, lines) {
  const tree = chosenTree("ignoreTree");
  const file = `${tree.path}/.l2syncignore`;
  const current = () => (lines.length ? h("div", { class: "lines", role: "group", "aria-label": "Current rules", tabindex: 0 }, lines.map((line) => h("div", {}, line))) : hint(`${file} has no rules.`));
  // Not >>: whoever can write to the tree's root could have put a symbolic link there. The last line may lack its end.
  const append = `printf '\\n%s\\n' ${quote(typed("pattern"))} | dd of=${quote(file)} oflag=append,nofollow conv=notrunc status=none`;
  const synced = tree.privileged !== false; // only root's ignore file is obeyed, and only such a tree takes root's files
  const configure = commandLine("config set --add", `tree.${tree.name}.ignore`, typed("pattern"));
  const change = command(synced ? append : configure);
  return card(
    "ignore",
    "Ignore rules",
    synced ? `Run as root on ${node.name}; the file is synced` : "Run as root on each host",
    h("div", { class: "fields" }, treeField("ignoreTree", "Tree"), field("pattern", "New pattern", { placeholder: "*.log" })),
    isAdmin() && (placeholder(lines) ?? current()),
    typed("pattern") ? change : hint("Enter a pattern, as in .gitignore, to get the command."),
  );
}

function hostSettings({ node, trees }) {
  const [key, value] = [typed("configKey"), typed("configValue")];
  const common = ["cluster.max_rate", ...trees.flatMap(({ name }) => ["keep_versions_days", "exclude", "direction", "max_delete_percent"].map((one) => `tree.${name}.${one}`))];
  return card(
    "configuration",
    "Change the configuration",
    `Run as root on ${node.name}`,
    h("div", { class: "fields" }, field("configKey", "Key", { placeholder: common[0], list: "keys" }), field("configValue", "Value", { placeholder: "200Mbit" })),
    h("datalist", { id: "keys" }, common.map((one) => h("option", { value: one }))),
    key && value ? command(commandLine("config set", key, value)) : hint("Enter a key and a value to get the command."),
    isAdmin() && h("div", { class: "buttons" }, h("button", { act: reload }, "Reload the configuration")),
  );
}

async function reload() {
  const done = await act("/reload");
  if (done) notice(done.text || `${state.status.node.name} has reloaded its configuration`);
}

function clusterSettings(reply) {
  return card("settings", "Settings of the cluster", "Stored by the quorum, for all hosts", placeholder(reply) ?? settingsEditor(reply.settings));
}

function settingsEditor(all) {
  // The other names below l2sync/ belong to workloads, bans and keys, which have their own commands.
  const own = all.filter(({ name }) => name === MAX_RATE || !name.startsWith("l2sync/"));
  const form = h(
    "form",
    { key: "form", class: "fields", act: () => saveSetting(all) },
    field("settingName", "Name", { placeholder: MAX_RATE, required: true, list: "setting-names" }),
    field("settingValue", "Value", { placeholder: "200Mbit", required: true }),
    h("datalist", { id: "setting-names" }, h("option", { value: MAX_RATE })),
    h("button", { type: "submit" }, "Set"),
  );
  return [
    own.length ? h("ul", { class: "rows" }, own.slice(0, MAX_SETTINGS).map(settingRow)) : hint(`None is set. ${MAX_RATE} limits each host's sending rate.`),
    own.length > MAX_SETTINGS && hint("To list the others, run l2sync setting list."),
    isAdmin() && form,
  ];
}

function settingRow(one) {
  const button = h("button", { act: () => unsetSetting(one), "aria-label": `Unset ${one.name}` }, "Unset");
  return h("li", { key: one.name }, h("code", {}, `${one.name} = ${one.value}`), isAdmin() && button);
}

/** Compare-and-set against the list that is shown, so that nobody else's change is overwritten unseen. */
async function saveSetting(shown) {
  const name = typed("settingName");
  const version = shown.find((one) => one.name === name)?.version ?? 0;
  if (await act("/setting", { name, value: typed("settingValue"), version })) notice(`${name} is set`);
  await load("settings", "/settings");
}

async function unsetSetting({ name, version }) {
  if (!(await confirmed({ title: `Unset ${name} on all hosts?`, yes: "Unset", danger: true }))) return;
  await remove(`/setting?${new URLSearchParams({ name, version })}`).catch((fault) => notice(fault.message, true));
  await load("settings", "/settings");
}
