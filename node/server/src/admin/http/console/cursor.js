// @ts-check
// Moves the cursor that all plots share, and shows the values at its position.

// The position of the cursor, from 0 (oldest values) to 1 (newest values).
let position = 1;

/** Draws the cursor. Call it after each refresh: the member renders it at the newest values. */
export function showCursor() {
  for (const line of document.querySelectorAll(".cursor")) {
    for (const end of ["x1", "x2"]) line.setAttribute(end, String(position * 100));
  }
  for (const field of document.querySelectorAll("[data-values]")) {
    const values = field.getAttribute("data-values")?.split("|") ?? [];
    field.textContent = values[Math.round(position * (values.length - 1))];
  }
}

/** @param {number} to */
function moveCursor(to) {
  position = Math.min(1, Math.max(0, to));
  showCursor();
}

addEventListener("pointermove", ({ target, clientX }) => {
  const box = target instanceof Element && target.closest(".plot")?.getBoundingClientRect();
  if (box) moveCursor((clientX - box.left) / box.width);
  else if (position < 1) moveCursor(1);
});
addEventListener("keydown", ({ target, key }) => {
  const step = { ArrowLeft: -0.01, ArrowRight: 0.01 }[key];
  if (step && target instanceof Element && target.matches(".plots")) moveCursor(position + step);
});
