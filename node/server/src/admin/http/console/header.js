// @ts-check
// Keeps the header and the tab's title true: which ensemble this is, its health, and who is logged in.
//
// All three come only from the member's answers. On other views than the overview, and in a hidden
// tab, the header asks for the overview itself.
import { showBeside } from "./drafts.js";
import { forgetCertificate, request, tryLogin } from "./view.js";

// The header asks when its answer is this many milliseconds old, and drops it at twice that age.
const POLL_AGE = 3000;

const [health, ensemble, user, logout] = ["health", "ensemble", "user", "logout"]
  .map((id) => /** @type {HTMLElement} */ (document.getElementById(id)));
const login = /** @type {HTMLFormElement} */ (document.getElementById("login"));

let learntAt = Date.now(), isPolling = false;
// A member that refuses the overview is not asked again before the next login.
let isRefused = false;

/**
 * Takes from an answer what it says about the header.
 * @param {string} route
 * @param {number} status 0 if the member has not answered.
 * @param {ParentNode | null} view
 */
export function learnFrom(route, status, view) {
  const footer = view?.querySelector("footer")?.dataset;
  if (footer) ensemble.textContent = footer.ensemble ?? "";
  if (route === "ensemble") isRefused = [401, 403].includes(status);
  if (footer || isRefused) {
    user.textContent = footer?.user ?? "Log in";
    logout.hidden = !footer?.user;
  }

  const headline = view?.querySelector(".headline");
  if (headline) {
    learntAt = Date.now();
    showHealth(headline.textContent ?? "", headline.parentElement?.classList[1]);
  } else if (!status) showHealth("No answer", "bad");
  else if (isRefused) showHealth("");
  const parts = [health, document.querySelector("main h1"), ensemble].map((element) => element?.textContent);
  document.title = [...parts, "Corral"].filter(Boolean).join(" · ");
}

function showHealth(/** @type {string} */ text, tone = "neutral") {
  health.textContent = text;
  health.className = `state ${tone}`;
}

/** Asks for the overview, if no view has brought it recently. */
export async function pollHeader() {
  const age = Date.now() - learntAt;
  if (isPolling && age > 2 * POLL_AGE) learnFrom("", 0, null);
  if (isPolling || isRefused || (health.textContent && age < POLL_AGE)) return;

  isPolling = true;
  const { status, content } = await request("ensemble");
  isPolling = false;
  if (status !== 200 && Date.now() - learntAt > 2 * POLL_AGE) showHealth("No answer", "bad");
  learnFrom("ensemble", status, content);
}

function showLogin(/** @type {boolean} */ isOpen) {
  login.hidden = !isOpen;
  user.ariaExpanded = String(isOpen);
  (isOpen ? login.querySelector("input") : user)?.focus();
}

/** Returns whether the member has accepted the login. If not, the form says why. */
async function logIn(/** @type {string} */ name, /** @type {string} */ password) {
  showBeside(login, "Waiting for the member…", "busy");
  const { error } = await tryLogin(name, password);
  showBeside(login, error, "error");
  if (error && login.hidden) showLogin(true);
  isRefused &&= !!error;
  return !error;
}

/** Acts on the links of `corral ensemble` and of a logout, and takes them out of the address bar. */
export async function logInByLink() {
  const [kind, token] = location.hash.split("=");
  if (!["#token", "#logout"].includes(kind)) return;
  history.replaceState("visited", "", "#ensemble");
  if (kind === "#logout") forgetCertificate();
  else await logIn("", token ?? "");
}

login.addEventListener("submit", async () => {
  const [name, password] = login.querySelectorAll("input");
  if (login.ariaBusy || !await logIn(name.value, password.value)) return;
  login.reset();
  showLogin(false);
  dispatchEvent(new Event("login"));
});
user.addEventListener("click", () => {
  showLogin(!!login.hidden);
  if (isSecureContext) return;
  for (const field of login.elements) field.setAttribute("disabled", "");
  showBeside(login, "A password needs HTTPS, or a tunnel to localhost.", "error");
});
// Only a new document is sure to have forgotten everything. The old one is emptied first, because a
// member may take long to send the new one.
logout.addEventListener("click", () => {
  document.body.replaceChildren();
  history.replaceState(null, "", "#logout");
  document.title = "Corral";
  location.reload();
});
