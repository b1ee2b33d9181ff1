// @ts-check
// Fetches views from the member and merges them into the page. Credentials are kept only in memory.

// Authenticates by the caller's address, and by its certificate if the browser presented one.
const WITHOUT_PASSWORD = "ip x509";

/** @type {Record<string, string>} */
let credentials = { Authorization: WITHOUT_PASSWORD };

/** Stops offering the browser's certificate, until the next login. */
export function forgetCertificate() {
  credentials = { Authorization: "ip" };
}

/** Uses this login from now on, if the member accepts it. Without a name, the password is the token. */
export async function tryLogin(/** @type {string} */ name, /** @type {string} */ password) {
  const bytes = new TextEncoder().encode(`${name}:${password}`);
  /** @type {Record<string, string>} */
  const offered = name
    ? { Authorization: `Basic ${btoa(String.fromCharCode(...bytes))}` }
    : { Authorization: WITHOUT_PASSWORD, "Corral-Token": password.replace(/[^!-~]/g, "") };
  const answer = await request("tree", "GET", undefined, offered);
  if (answer.status === 200) credentials = offered;
  return answer;
}

/**
 * Never throws. The status is 0 if the console has not answered, and `error` is empty only for 200.
 * @param {string} target A route with its query.
 * @param {string} [body]
 */
export async function request(target, method = "GET", body, login = credentials) {
  const template = document.createElement("template"), { content } = template;
  const result = (/** @type {number} */ status, /** @type {string} */ error) => ({ status, error, content });
  const api = new URL("../api/v1/", location.href).href;
  const url = new URL(api + target);
  // A link could use `..` to reach another command of the AdminServer.
  if (!url.href.startsWith(api)) return result(0, "There is no such view.");

  try {
    const headers = { Accept: "text/html", ...login };
    const response = await fetch(url, { method, body, headers, signal: AbortSignal.timeout(15000) });
    const { status, ok } = response;
    if ([414, 431].includes(status)) return result(0, "The path is too long for the console.");
    if (!response.headers.has("corral-verdict")) return result(0, `The request has the status ${status}.`);

    template.innerHTML = await response.text();
    return result(status, ok ? "" : content.querySelector(".sentence")?.textContent ?? "Failed.");
  } catch {
    return result(0, "This member is not responding.");
  }
}

/**
 * Updates the children of `old` to match those of `fresh`. Reuses nodes where it can, which
 * preserves the focus, a selection and scroll positions.
 * @param {Element} old
 * @param {ParentNode} fresh
 */
export function update(old, fresh) {
  const wanted = [...fresh.childNodes];
  wanted.forEach((node, place) => {
    const present = old.childNodes[place];
    if (!present) old.append(node);
    else if (present.nodeName !== node.nodeName) present.replaceWith(node);
    // Even an equal text would end a selection.
    else if (present.isEqualNode(node)) return;
    else if (!(present instanceof Element && node instanceof Element)) present.nodeValue = node.nodeValue;
    // What a field contains is no attribute, so another form must bring its own fields.
    else if (present.getAttribute("data-method") !== node.getAttribute("data-method")) {
      present.replaceWith(node);
    } else {
      const stale = present.getAttributeNames().filter((name) => !node.hasAttribute(name));
      for (const name of stale) present.removeAttribute(name);
      for (const { name, value } of node.attributes) present.setAttribute(name, value);
      update(present, node);
    }
  });
  while (old.childNodes.length > wanted.length) old.lastChild?.remove();
}
