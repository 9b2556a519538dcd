// All that the page knows. Whoever changes it calls `update`, which has the page drawn anew.

export const state = {
  status: null,
  lost: null, // why nothing new is heard
  heardAt: 0, // when the status came (ms)
  view: "overview",
  allHosts: false, // whether the list of hosts is shown in full
  allProblems: false,
  allPending: false,
  caller: null, // the user's name and role
  conflicts: null,
  compared: null, // the conflict copy whose diff is shown
  diff: null,
  changes: new Map(), // the latest change of each path, oldest first
  events: [], // but for batches of changes
  changesIn: "", // the tree whose changes are shown; all trees if empty
  versions: null,
  path: "", // the one that is looked for
  why: null,
  matches: null, // of a search by part of a name
  deployments: null,
  historyPages: 1,
  openSeries: [], // the series of deployments that are shown in full
  planned: null, // the undo or restore that the address names
  plan: null,
  comparedStep: null, // the path in the plan whose diff is shown (base64)
  stepDiff: null,
  restoring: false,
  pages: {}, // the first row that is shown of each paged list
  fields: {}, // what is typed into forms, by name
  settings: null,
  ignoreFile: null,
  quorum: null,
  segments: null,
  workloads: null,
};

let draw = () => {};
let planned = false;

export function drawWith(how) {
  draw = how;
}

/** Change some of it. The page is drawn once, however many changes come at a time. */
export function update(parts = {}) {
  Object.assign(state, parts);
  if (planned) return;
  planned = true;
  // Not requestAnimationFrame: a tab in the background should tell the state by its title and icon, too.
  queueMicrotask(() => {
    planned = false;
    draw();
  });
}

/** Whether the user's role is known, and is `operate` or above. */
export function mayOperate() {
  return ["operate", "admin"].includes(state.caller?.role);
}

export function isAdmin() {
  return state.caller?.role === "admin";
}
