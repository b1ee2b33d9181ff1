// @ts-check
// Shows the znode tree next to the znode pages, and remembers which znodes are expanded. The
// keyboard controls follow WAI-ARIA's tree view.
//
// The member renders the tree as a flat list of links, called lines here, whose depth is their
// `aria-level`. To expand or collapse a znode, the script changes `open` and fetches the tree again.
import { request, update } from "./view.js";

// The member accepts this many open branches. Opening another one closes the oldest.
const OPEN_MAX = 32;
// So does a longer query than this, because a URL has at most 64 KiB.
const QUERY_MAX = 60000;

const aside = /** @type {HTMLElement} */ (document.querySelector("aside"));
const drawer = /** @type {HTMLDetailsElement} */ (aside.querySelector("details"));
const frame = /** @type {HTMLElement} */ (document.getElementById("tree"));
const isWide = matchMedia("(width >= 60rem)");

/** @type {string[]} The deepest expanded znode of each open branch. Its ancestors are expanded too. */
let open = [];
// The path of the znode that the page shows, and whether it has yet to be scrolled into view.
let selected = "";
let isSelectionNew = false;
// Requests are numbered, so that the response to an older one can be ignored.
let newestRequest = 0;

const query = () => String(new URLSearchParams({ path: selected, open: open.join("\n") }));
const lines = () => [...frame.querySelectorAll("a")];
const pathOf = (/** @type {HTMLAnchorElement} */ line) =>
  new URLSearchParams(line.hash.split("?")[1]).get("path") ?? "/";
const isWithin = (/** @type {string} */ path, /** @type {string} */ root) =>
  root === "/" || `${path}/`.startsWith(`${root}/`);

/** Expands a znode. Its ancestors leave the list, because they are implied. */
function openBranch(/** @type {string} */ path) {
  open = [...open.filter((other) => !isWithin(path, other)), path].slice(-OPEN_MAX);
  while (open.length > 1 && query().length > QUERY_MAX) open.shift();
}

/** Collapses a znode with its subtree, and keeps its parent expanded. */
function closeBranch(/** @type {string} */ path) {
  open = open.filter((other) => !isWithin(other, path));
  if (path !== "/") openBranch(path.slice(0, path.lastIndexOf("/")) || "/");
}

/** @param {string | null} path The znode of the page, which is opened; `null` hides the tree. */
export function selectInTree(path) {
  aside.hidden = path === null;
  // In a narrow window, an open tree would push the znode out of view.
  if (!isWide.matches) drawer.open = false;
  if (path === null) return;
  selected = path.replace(/(.)\/$/, "$1");
  isSelectionNew = true;
  openBranch(selected);
}

/** Loads the tree if it is shown. On failure the old tree stays, below the cause. */
export async function loadTree() {
  if (aside.hidden) return;

  const number = ++newestRequest;
  const { status, content, error } = await request(`tree?${query()}`);
  if (number !== newestRequest) return;
  // A viewer who must log in first gets no tree.
  if ([401, 403].includes(status)) aside.hidden = true;
  aside.querySelector("output")?.replaceChildren(error && `The tree is out of date. ${error}`);
  if (error && !aside.hidden) return;

  const fresh = new DocumentFragment();
  fresh.append(...content.querySelectorAll("[role=tree], .caveat"));
  // Lines are updated by position, so the focus has to be moved along with its znode.
  const focused = lines().find((line) => line === document.activeElement)?.hash;
  update(frame, fresh);

  const all = lines();
  const current = all.find((line) => line.matches(":not(.omitted)") && pathOf(line) === selected);
  current?.setAttribute("aria-selected", "true");
  // Only one line can be reached by Tab. The arrow keys move between the lines.
  const entry = all.find((line) => line.hash === focused) ?? current ?? all[0];
  entry?.setAttribute("tabindex", "0");
  if (focused) entry?.focus({ preventScroll: true });
  if (isSelectionNew) current?.scrollIntoView({ block: "nearest" });
  isSelectionNew = false;
}

function toggle(/** @type {HTMLAnchorElement} */ line) {
  if (line.ariaExpanded === "true") closeBranch(pathOf(line));
  else openBranch(pathOf(line));
  loadTree();
}

frame.addEventListener("click", (event) => {
  const line = event.target instanceof Element && event.target.closest(".toggle")?.closest("a");
  if (!line || !line.ariaExpanded) return;
  event.preventDefault();
  toggle(line);
});
frame.addEventListener("keydown", (event) => {
  const { target: line, key } = event;
  if (!(line instanceof HTMLAnchorElement) || event.altKey || event.ctrlKey || event.metaKey) return;

  const all = lines();
  const [place, level] = [all.indexOf(line), Number(line.ariaLevel)];
  const moveTo = (/** @type {HTMLElement | undefined} */ other) => {
    if (!other) return;
    line.tabIndex = -1;
    other.tabIndex = 0;
    other.focus();
  };
  const parent = all.slice(0, place).findLast((other) => Number(other.ariaLevel) < level);
  const firstChild = Number(all[place + 1]?.ariaLevel) > level ? all[place + 1] : undefined;

  const action = {
    ArrowDown: () => moveTo(all[place + 1]),
    ArrowUp: () => moveTo(all[place - 1]),
    ArrowRight: () => line.ariaExpanded === "false" ? toggle(line) : moveTo(firstChild),
    ArrowLeft: () => line.ariaExpanded === "true" ? toggle(line) : moveTo(parent),
    Home: () => moveTo(all[0]),
    End: () => moveTo(all.at(-1)),
  }[key];

  if (!action) return;
  event.preventDefault();
  action();
});
isWide.addEventListener("change", () => drawer.open = isWide.matches);
