// @ts-check
// Carries the forms of a view through refreshes, refusals, logins and visits to other views.
//
// A draft is a copy of a form, with its text, its error and its target. The target of a change
// names the version that the operator has seen, so only a reported conflict may renew it.

/** @type {Map<string, HTMLFormElement>} By the method and the target up to its path. */
const drafts = new Map();

const copy = (/** @type {HTMLFormElement} */ form) => /** @type {HTMLFormElement} */ (form.cloneNode(true));
const keyOf = (/** @type {HTMLFormElement} */ { dataset }) =>
  dataset.method + `${dataset.target}`.split("&")[0];

function keep(/** @type {HTMLFormElement} */ form) {
  form.dataset.page = location.hash;
  if (!form.closest("header, #login")) drafts.set(keyOf(form), copy(form));
}

export const dropDraft = (/** @type {HTMLFormElement} */ form) => drafts.delete(keyOf(form));

/** Drops all drafts but those of changes into which the operator has typed. */
export function leaveView() {
  for (const draft of drafts.values()) if (!draft.matches("[data-edited]:has(textarea)")) dropDraft(draft);
}

/** Puts the drafts into an answer. One whose form is gone, such as with its znode, stays on its page. */
export function restoreDrafts(/** @type {DocumentFragment} */ view) {
  const forms = [...view.querySelectorAll("form")];
  for (const [key, draft] of drafts) {
    const form = forms.find((form) => keyOf(form) === key);
    if (draft.dataset.state === "conflict") {
      Object.assign(draft.dataset, { state: "error", target: (form ?? draft).dataset.target });
    }
    if (form) form.replaceWith(copy(draft));
    else if (draft.dataset.page === location.hash) view.querySelector("h1")?.after(copy(draft));
  }
  for (const form of forms) if (form.dataset.method !== "GET" && !drafts.has(keyOf(form))) keep(form);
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

addEventListener("input", ({ target }) => {
  const form = target instanceof Element && target.closest("form");
  if (form) form.dataset.edited = "";
  if (form) keep(form);
});
