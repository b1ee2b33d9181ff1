// @ts-check
// Sorts tables, and fits them into the window. Order and layout are applied to each new answer
// before it is shown, so they survive a refresh.
//
// Each row stores its position in the member's answer as `data-place`, so that the original order can be
// restored. A table that is too wide moves on to the next of the `LAYOUTS`.

/** @typedef {{ column: string, isDescending: boolean }} Order */

/** @type {Map<string, Order>} The order of each table that the user has sorted, by its name. */
const orders = new Map();
/** @type {Map<string, string>} The layout of each table that was too wide, by its name. */
const layouts = new Map();

// The layouts of `table.css`, from the widest to the narrowest.
const LAYOUTS = ["plain", "tight", "stacked"];

// Compares digits by their value, also in addresses and in ids that are too large for a `Number`.
const collator = new Intl.Collator("en", { numeric: true });

/** @param {ParentNode} view */
const tablesOf = (view) => /** @type {NodeListOf<HTMLElement>} */ (view.querySelectorAll(".table"));

/** Restores the member's row order. Called when the user switches to another view. */
export function forgetOrders() {
  orders.clear();
}

/** Lets the next tables begin with the widest layout. */
export function forgetLayouts() {
  layouts.clear();
}

/** @param {ParentNode} view An answer that is not yet shown. */
export function arrangeTables(view) {
  for (const table of tablesOf(view)) {
    table.dataset.layout = layouts.get(table.dataset.name ?? "") ?? LAYOUTS[0];
    table.querySelectorAll("tbody tr").forEach((row, place) => row.setAttribute("data-place", String(place)));
    sort(table);
  }
}

/** Narrows the tables that do not fit. They stay narrow, or they would jump as values change. */
export function fitTables() {
  for (const table of tablesOf(document)) {
    const frame = /** @type {Element} */ (table.querySelector(".scroll"));
    for (const layout of LAYOUTS.slice(LAYOUTS.indexOf(table.dataset.layout ?? "") + 1)) {
      if (frame.scrollWidth <= frame.clientWidth) break;
      layouts.set(table.dataset.name ?? "", layout);
      table.dataset.layout = layout;
    }
  }
}

/** Sorts the rows by the column that the user has chosen, or else restores the member's order. */
function sort(/** @type {HTMLElement} */ table) {
  const order = orders.get(table.dataset.name ?? "");
  const headers = [...table.querySelectorAll("th")];
  const header = headers.find(({ textContent }) => textContent === order?.column);
  for (const other of headers) other.removeAttribute("aria-sort");
  header?.setAttribute("aria-sort", order?.isDescending ? "descending" : "ascending");

  const body = /** @type {HTMLTableSectionElement} */ (table.querySelector("tbody"));
  const rows = [...body.rows].map((row) => {
    const cell = header && row.cells[header.cellIndex];
    return { row, key: cell?.dataset.sort ?? cell?.textContent ?? "", place: Number(row.dataset.place) };
  });
  /** @type {(one: string, other: string) => number} */
  const compare = header?.matches(".number") ? (one, other) => +one - +other : collator.compare;
  const direction = order?.isDescending ? -1 : 1;
  // Empty cells come last in both directions, and equal rows keep the member's order.
  // `+!key` is 1 for an empty cell, and otherwise 0.
  rows.sort((one, other) =>
    +!one.key - +!other.key || direction * compare(one.key, other.key) || one.place - other.place
  );
  body.append(...rows.map(({ row }) => row));
}

// The first click shows the highest numbers or the first names, the second reverses the order, and
// the third returns to the member's order.
addEventListener("click", ({ target }) => {
  const header = target instanceof Element ? target.closest("th") : null;
  const table = header?.closest(".table");
  if (!header || !(table instanceof HTMLElement)) return;

  const [name, column] = [table.dataset.name ?? "", header.textContent ?? ""];
  const [order, isNumber] = [orders.get(name), header.matches(".number")];

  if (order?.column !== column) orders.set(name, { column, isDescending: isNumber });
  else if (order.isDescending === isNumber) order.isDescending = !isNumber;
  else orders.delete(name);
  sort(table);
});
addEventListener("resize", () => {
  forgetLayouts();
  for (const table of tablesOf(document)) table.dataset.layout = LAYOUTS[0];
  fitTables();
});
