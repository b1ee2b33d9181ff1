// @ts-check
// Loads the view named by the URL's fragment, refreshes it every second, and submits its forms.
//
// A view is one page of the console. Its route, such as `znode?path=/a`, is both the fragment of the URL
// and the path below `/api/v1/` from which it is fetched. All HTML is rendered by the member.
import { showCursor } from "./cursor.js";
import { arrangeTables, fitTables, forgetLayouts, forgetOrders } from "./table.js";
import { loadTree, selectInTree } from "./tree.js";
import { request, setLogin, update } from "./view.js";

const main = /** @type {HTMLElement} */ (document.querySelector("main"));
const notice = /** @type {HTMLElement} */ (document.getElementById("notice"));
const login = /** @type {HTMLFormElement} */ (document.getElementById("login"));
const pause = /** @type {HTMLElement} */ (document.getElementById("pause"));
const user = /** @type {HTMLElement} */ (document.getElementById("user"));

let loginName = "";
// The selected entry of the navigation bar.
let shownView = "";
// Requests are numbered, so that the response to an older one can be ignored.
let newestRequest = 0;
let isLoading = false;
// Whether the view may be refreshed. The result of a change and a preview must stay on screen.
let isLive = true;

const route = () => location.hash.slice(1) || "ensemble";

// A refresh must not touch a form in use: it would lose its text and the version that it replaces.
function isInUse() {
  return main.querySelector("form[data-edited], form:focus-within") || !getSelection()?.isCollapsed;
}

/**
 * Fetches the current route and shows it. A refresh updates the page in place, and is dropped if the
 * member is busy (status 429) or the operator is using the page.
 * @param {boolean} isRefresh
 */
async function load(isRefresh) {
  const number = ++newestRequest;
  isLoading = true;
  try {
    const [{ status, content }] = await Promise.all([request(route()), loadTree()]);
    if (number !== newestRequest || (isRefresh && (status === 429 || isInUse()))) return;

    if (!isRefresh) forgetLayouts();
    arrangeTables(content);
    if (isRefresh) update(main, content);
    else main.replaceChildren(content);
    fitTables();

    // The footer says whether the view is too expensive to refresh, and names the caller's certificate.
    const { costly, certificate } = main.querySelector("footer")?.dataset ?? {};
    isLive = costly === undefined && !route().startsWith("preview") && ![400, 401, 403].includes(status);
    user.textContent = loginName || certificate || "Log in";
    notice.replaceChildren();
    document.title = `${main.querySelector("h1")?.textContent ?? "Console"} · Corral`;
    showCursor();
  } catch (error) {
    if (number === newestRequest) report("This member is not responding, so the page is out of date.", error);
  } finally {
    if (number === newestRequest) isLoading = false;
  }
}

/**
 * @param {string} consequence
 * @param {unknown} error
 */
function report(consequence, error) {
  notice.textContent = `${consequence} ${error instanceof Error ? error.message : error}`;
}

/** The navigation entry for each route that does not begin with the name of its entry. */
const VIEW_OF = {
  "explain/lock": "locks",
  "explain/session": "sessions",
  "explain/writes": "ensemble",
  "explain/znode": "znode",
  changes: "znode",
  children: "znode",
  usage: "znode",
  watchers: "znode",
  "preview/deletion": "znode",
  "preview/end": "sessions",
  "search?q=%2F": "znode",
  "search?q=/": "znode",
};

/** Shows the current route, and selects it in the navigation bar and in the znode tree. */
async function navigate() {
  // `corral ensemble` prints such links. The token must not stay in the address bar.
  if (route().startsWith("token=")) {
    loginName = "Token";
    setLogin("", route().slice("token=".length));
    history.replaceState(null, "", "#ensemble");
  }

  const view = (/** @type {string} */ target) => target.split(/[?/]/)[0];
  const current = Object.entries(VIEW_OF).find(([start]) => route().startsWith(start))?.[1] ?? view(route());
  for (const link of document.querySelectorAll("nav a")) {
    link.ariaCurrent = view(link.getAttribute("href") ?? "") === `#${current}` ? "page" : null;
  }

  const parameters = new URLSearchParams(route().replace(/^[^?]*/, ""));
  selectInTree(current === "znode" ? parameters.get("path") ?? parameters.get("q") : null);

  if (current !== shownView) forgetOrders();
  shownView = current;
  isLive = true;
  await load(false);
  recoverFocus();
}

// Focus is lost when its element is replaced. Move it to the editor if one has opened, and
// otherwise to the start of the new view, so that Tab continues from there.
function recoverFocus() {
  if (document.activeElement !== document.body) return;
  const editor = main.querySelector("form:has(textarea) :is(input, textarea)");
  if (editor instanceof HTMLElement) editor.focus();
  else main.focus({ preventScroll: true });
  // The path of a new child begins with that of its parent.
  if (editor instanceof HTMLInputElement) editor.selectionStart = editor.value.length;
}

/**
 * Submits a form. A `GET` navigates to another view. Any other method is a change, whose result is shown.
 * @param {HTMLFormElement} form
 */
async function submit(form) {
  const { method, target: formTarget = "" } = form.dataset;
  const [path, query] = formTarget.split("?");
  const parameters = new URLSearchParams(query);
  for (const { name, value } of form.querySelectorAll("input")) if (value) parameters.set(name, value);
  const target = `${path}?${parameters}`;

  if (method === "GET") {
    if (route() === target) navigate();
    else location.hash = target;
    return;
  }

  try {
    const { status, content } = await request(target, method, form.querySelector("textarea")?.value);
    newestRequest++;
    isLive = false;
    isLoading = false;
    // After a failure the form keeps what the operator has typed.
    notice.replaceChildren(status === 200 ? "" : content);
    if (status === 200) main.replaceChildren(content);
    loadTree();
    recoverFocus();
  } catch (error) {
    report("It is unknown whether the change was made.", error);
  }
  scrollTo(0, 0);
}

function logIn() {
  const [name, password] = login.querySelectorAll("input");
  loginName = name.value || (password.value && "Token");
  setLogin(name.value, password.value);
  password.value = "";

  user.click();
  user.focus();
  navigate();
}

addEventListener("hashchange", () => {
  scrollTo(0, 0);
  navigate();
});
addEventListener("submit", (event) => {
  event.preventDefault();
  if (event.target === login) logIn();
  else if (event.target instanceof HTMLFormElement) submit(event.target);
});
// A link to the current route causes no `hashchange`, so reload the view here.
addEventListener("click", ({ target, defaultPrevented }) => {
  if (defaultPrevented) return;
  if (target instanceof Element && target.closest("a")?.hash === `#${route()}`) navigate();
});
main.addEventListener("input", ({ target }) => {
  if (target instanceof Element) target.closest("form")?.setAttribute("data-edited", "");
});
pause.addEventListener("click", () => {
  pause.ariaPressed = String(pause.ariaPressed !== "true");
});
user.addEventListener("click", () => {
  if (!isSecureContext) {
    notice.textContent =
      "A password would cross the network in plain text. Use HTTPS, or a tunnel to localhost.";
    return;
  }
  login.hidden = !login.hidden;
  user.ariaExpanded = String(!login.hidden);
  if (!login.hidden) login.querySelector("input")?.focus();
});
setInterval(() => {
  if (isLive && !isLoading && !document.hidden && pause.ariaPressed !== "true" && !isInUse()) load(true);
}, 1000);
navigate();
