// @ts-check
// Carries the forms of a view through refreshes, refusals and logins.
//
// A draft is a copy of a form, with its text, its error and its target. The target of a change
// names the version that the operator has seen, so only a reported conflict may renew it.

/** @type {Map<string, HTMLFormElement>} By method, because a view has one form for each at most. */
const drafts = new Map();

const copy = (/** @type {HTMLFormElement} */ form) => /** @type {HTMLFormElement} */ (form.cloneNode(true));

/** @param {HTMLFormElement | null} form */
function keep(form) {
  if (form?.closest("main")) drafts.set(form.dataset.method ?? "", copy(form));
}

/** @param {string} method */
export const dropDraft = (method) => drafts.delete(method);
export const dropDrafts = () => drafts.clear();

/**
 * Puts the drafts in the place of their forms. One whose form is gone, such as with its znode, stays.
 * @param {DocumentFragment} view An answer that is not yet shown.
 */
export function restoreDrafts(view) {
  for (const [method, draft] of drafts) {
    const form = view.querySelector(`form[data-method=${method}]`);
    if (draft.dataset.state === "conflict") {
      draft.dataset.target = form?.getAttribute("data-target") ?? draft.dataset.target;
      draft.dataset.state = "error";
    }
    if (form) form.replaceWith(copy(draft));
    else view.querySelector("h1")?.after(copy(draft));
  }
  for (const form of view.querySelectorAll("form")) {
    const { method = "" } = form.dataset;
    if (method !== "GET" && !drafts.has(method)) drafts.set(method, copy(form));
  }
}

/**
 * Shows what has become of a form's request.
 * @param {HTMLFormElement} form
 * @param {string} text
 * @param {"busy" | "error" | "conflict"} state
 */
export function showBeside(form, text, state) {
  form.dataset.state = state;
  form.ariaBusy = state === "busy" ? "true" : null;
  form.querySelector("output")?.replaceChildren(text);
  keep(form);
}

addEventListener("input", ({ target }) => keep(target instanceof Element ? target.closest("form") : null));
