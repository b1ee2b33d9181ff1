// @ts-check
// Loads the view named by the URL's fragment, refreshes it every second, and submits its forms.
//
// A view is one page of the console. Its route, such as `znode?path=/a`, is both the fragment of the URL
// and the path below `/api/v1/` from which it is fetched. All HTML is rendered by the member.
import { showCursor } from "./cursor.js";
import { dropDraft, leaveView, restoreDrafts, showBeside } from "./drafts.js";
import { learnFrom, logInByLink, pollHeader } from "./header.js";
import { arrangeTables, fitTables, forgetLayouts, forgetOrders } from "./table.js";
import { loadTree, selectInTree } from "./tree.js";
import { request, update } from "./view.js";

// A view that has not been refreshed for this many milliseconds is out of date.
const AGE_MAX = 3000;
// After a conflict, forms rest this long. Otherwise a double click would replace what nobody has seen.
const CONFLICT_PAUSE = 1000;

const main = /** @type {HTMLElement} */ (document.querySelector("main"));
const notice = /** @type {HTMLElement} */ (document.getElementById("notice"));
const pause = /** @type {HTMLElement} */ (document.getElementById("pause"));

// The selected entry of the navigation bar.
let shownView = "";
// Requests are numbered, so that the response to an older one can be ignored.
let newestRequest = 0;
let isLoading = false, conflictAt = 0;
// When the content of the view was requested, and why the last request for it has failed.
let shownAt = Date.now(), failure = "";
// An expensive view is refreshed only on request. A refusal and the result of a change never age.
/** @type {"live" | "costly" | "final"} */
let mode = "live";
/** @type {Map<string, number[]>} How far the page and its tables were scrolled, by URL. */
const scrolled = new Map();

const route = () => location.hash.slice(1) || "ensemble";
const scrollers = () => [document.documentElement, ...main.querySelectorAll(".scroll")];

/** Fetches the current route and shows it. A refresh updates the page in place. */
async function load(/** @type {boolean} */ isRefresh) {
  const [number, requestedAt] = [++newestRequest, Date.now()];
  isLoading = true;
  const [answer] = await Promise.all([request(route()), loadTree()]);
  if (number !== newestRequest) return;
  isLoading = false;

  // Status 429 means that the member is busy. The view that it has sent before may still be of use.
  failure = !answer.status || (isRefresh && answer.status === 429) ? answer.error : "";
  if (!failure) {
    const isCostly = answer.content.querySelector("footer[data-costly]");
    mode = [400, 401, 403].includes(answer.status) ? "final" : isCostly ? "costly" : "live";
    shownAt = requestedAt;
    show(answer.content, isRefresh);
  }
  learnFrom(route(), answer.status, failure ? null : main);
  showAge();
}

function show(/** @type {DocumentFragment} */ content, /** @type {boolean} */ isRefresh) {
  if (!isRefresh) forgetLayouts();
  restoreDrafts(content);
  arrangeTables(content);
  if (isRefresh) update(main, content);
  else main.replaceChildren(content);
  fitTables();
  showCursor();
}

// This is the only judge of whether the view is current. It goes by the age of the content, so it
// needs to know of no cause.
function showAge() {
  const age = Date.now() - shownAt;
  const isPaused = pause.ariaPressed === "true";
  const isOld = !!failure || (mode !== "final" && (isPaused || age > AGE_MAX));
  const cause = failure || (isPaused && "Updates are paused.") ||
    (mode === "costly" ? "This view is too expensive to refresh." : "The member is slow to answer.");
  const shownAge = age < 120e3 ? `${Math.round(age / 1e3)} s` : `${Math.round(age / 60e3)} min`;

  notice.hidden = !isOld;
  main.classList.toggle("old", isOld);
  if (!isOld) return;
  if (route() === "ensemble" && !isPaused) learnFrom("", 0, null);
  const [sentence, timer] = notice.querySelectorAll("span");
  if (sentence.textContent !== cause) sentence.textContent = cause;
  timer.textContent = main.querySelector("h1") ? `What you see is ${shownAge} old.` : "";
  main.querySelector(".conclusion .state")?.replaceChildren("out of date");
  main.querySelector(".headline")?.replaceChildren("Out of date");
  main.querySelector(".headline + .sentence")?.replaceChildren();
}

/** For each navigation entry, its routes that do not begin with its name. */
const VIEWS = Object.entries({
  ensemble: /^explain\/(elections|writes)/,
  locks: /^explain\/lock/,
  sessions: /^(explain\/session|preview\/end)/,
  znode: /^(explain\/znode|changes|children|usage|watchers|preview\/deletion)/,
});

/** Shows the current route, and selects it in the navigation bar and in the znode tree. */
async function navigate() {
  await logInByLink();
  document.querySelector("header output")?.replaceChildren();
  const view = (/** @type {string} */ target) => target.split(/[?/]/)[0];
  const current = VIEWS.find(([, routes]) => routes.test(route()))?.[0] ?? view(route());
  for (const link of document.querySelectorAll("nav a")) {
    link.ariaCurrent = view(link.getAttribute("href") ?? "") === `#${current}` ? "page" : null;
  }

  selectInTree(current === "znode" ? new URLSearchParams(route().replace(/^[^?]*/, "")).get("path") : null);
  if (current !== shownView) forgetOrders();
  shownView = current;
  mode = "live";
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
}

/**
 * Submits a form. A `GET` navigates to another view. Any other method is a change, whose result is
 * shown. After a failure, the form stays as it is, with the error beside it.
 * @param {HTMLFormElement} form
 */
async function submit(form) {
  if (form.ariaBusy || Date.now() - conflictAt < CONFLICT_PAUSE) return;
  const { method = "GET", target: formTarget = "" } = form.dataset;
  const [path, query] = formTarget.split("?");
  const parameters = new URLSearchParams(query);
  for (const { name, value } of form.querySelectorAll("input")) if (value) parameters.set(name, value);
  const [target, page] = [`${path}?${parameters}`, route()];

  showBeside(form, "Waiting for the member…", "busy");
  const { status, content, error } = await request(target, method, form.querySelector("textarea")?.value);
  // A refresh may have replaced the form. If the operator has left, a change still gets its answer.
  const present = form.isConnected || page !== route() ? form : main.querySelector(`[data-method=${method}]`);
  if (!(present instanceof HTMLFormElement) || !present.isConnected) {
    if (status === 200) dropDraft(form);
    else showBeside(form, error, "error");
    if (method !== "GET") alert(error || content.querySelector(".sentence")?.textContent);
  } else if (status !== 200) {
    const doubt = !status && method !== "GET" ? "It is unknown whether the change was made. " : "";
    showBeside(present, doubt + error, status === 409 ? "conflict" : "error");
    if (status !== 409) return;
    conflictAt = Date.now();
    load(true);
  } else if (method === "GET") {
    showBeside(present, "", "error");
    dropDraft(present);
    if (route() === target) navigate();
    else location.hash = target;
  } else {
    [mode, failure, isLoading] = ["final", "", false];
    newestRequest++;
    dropDraft(present);
    leaveView();
    show(content, false);
    loadTree();
    recoverFocus();
    scrollTo(0, 0);
  }
}

history.scrollRestoration = "manual";
history.replaceState("visited", "");
addEventListener("hashchange", async ({ oldURL, newURL }) => {
  scrolled.set(oldURL, scrollers().map(({ scrollTop }) => scrollTop));
  // Only an entry that Back or Forward has reached has a state.
  const positions = history.state && scrolled.get(newURL);
  history.replaceState("visited", "");
  leaveView();
  scrollTo(0, 0);
  await navigate();
  if (positions) scrollers().forEach((element, place) => element.scrollTop = positions[place]);
});
addEventListener("submit", (event) => {
  event.preventDefault();
  if (event.target instanceof HTMLFormElement && event.target.dataset.target) submit(event.target);
});
// A link to the current route causes no `hashchange`, so reload the view here.
addEventListener("click", ({ target, defaultPrevented }) => {
  if (defaultPrevented) return;
  const link = target instanceof Element ? target.closest("a") : null;
  if (link?.text === "Cancel") {
    link.closest(".heading")?.parentNode?.querySelectorAll("form").forEach(dropDraft);
  }
  if (link?.hash === `#${route()}`) navigate();
});
addEventListener("login", navigate);
notice.querySelector("button")?.addEventListener("click", () => load(true));
pause.addEventListener("click", () => {
  pause.ariaPressed = String(pause.ariaPressed !== "true");
  tick();
});

function tick() {
  if (mode === "live" && !isLoading && !document.hidden && pause.ariaPressed !== "true") load(true);
  pollHeader();
  showAge();
}
setInterval(tick, 1000);
document.addEventListener("visibilitychange", tick);
navigate();
