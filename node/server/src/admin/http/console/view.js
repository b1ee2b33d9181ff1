// @ts-check
// Fetches views from the member and merges them into the page. Credentials are kept only in memory.

// Authenticates by the caller's address, and by its certificate if the browser presented one.
const WITHOUT_PASSWORD = "ip x509";

/** @type {Record<string, string>} */
let credentials = { Authorization: WITHOUT_PASSWORD };

/**
 * Sends this login with all further requests. Without a name, the password is the member's token.
 * @param {string} name
 * @param {string} password
 */
export function setLogin(name, password) {
  const bytes = new TextEncoder().encode(`${name}:${password}`);
  credentials = name
    ? { Authorization: `Basic ${btoa(String.fromCharCode(...bytes))}` }
    : { Authorization: WITHOUT_PASSWORD, "Corral-Token": password.replace(/[^!-~]/g, "") };
}

/**
 * @param {string} target A route with its query.
 * @param {string} [body]
 */
export async function request(target, method = "GET", body) {
  const api = new URL("../api/v1/", location.href).href;
  const url = new URL(api + target);
  // A link could use `..` to reach another command of the AdminServer.
  if (!url.href.startsWith(api)) throw new Error("There is no such view.");

  const headers = { Accept: "text/html", ...credentials };
  const response = await fetch(url, { method, body, headers, signal: AbortSignal.timeout(15000) });
  if (!response.headers.has("corral-verdict")) throw new Error(`Status ${response.status}.`);

  const template = document.createElement("template");
  template.innerHTML = await response.text();
  return { status: response.status, content: template.content };
}

/**
 * Updates the children of `old` to match those of `fresh`. Reuses nodes where it can, which
 * preserves the focus and scroll positions.
 * @param {Element} old
 * @param {ParentNode} fresh
 */
export function update(old, fresh) {
  const wanted = [...fresh.childNodes];
  wanted.forEach((node, place) => {
    const present = old.childNodes[place];
    if (!present) old.append(node);
    else if (present.nodeName !== node.nodeName) present.replaceWith(node);
    else if (!(present instanceof Element && node instanceof Element)) present.nodeValue = node.nodeValue;
    else if (!present.isEqualNode(node)) {
      const stale = present.getAttributeNames().filter((name) => !node.hasAttribute(name));
      for (const name of stale) present.removeAttribute(name);
      for (const { name, value } of node.attributes) present.setAttribute(name, value);
      update(present, node);
    }
  });
  while (old.childNodes.length > wanted.length) old.lastChild?.remove();
}
