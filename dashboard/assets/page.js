// Keeps the page up to date with what the server renders.

import "./actions.js";
import { find, focusIn } from "./dom.js";
import { showLogs } from "./logs.js";
import { showValue } from "./plots.js";

const RECONNECT_MS = 1000;
const SILENCE_MS = 10_000;
const SESSION_CHECK_MS = 3000;
const TYPING_MS = 150;

/**
 * Makes the children of a node equal to those of another. Nodes that stay keep their focus and selection.
 * @param {Node} shown
 * @param {Node} wanted
 * @returns {void}
 */
function update(shown, wanted) {
  const children = [...wanted.childNodes];
  // A named element that is gone must not shift the elements after it.
  const identities = new Set(children.map(identity));
  for (const node of [...shown.childNodes]) if (isNamed(node) && !identities.has(identity(node))) node.remove();
  children.forEach((child, index) => {
    // A named element that has changed its place, such as the row of a service that begins to fail, keeps its state.
    const present = shown.childNodes.item(index);
    const candidates = isNamed(child) ? [...shown.childNodes].slice(index) : [present];
    const old = candidates.find((node) => node?.nodeName === child.nodeName && identity(node) === identity(child));
    if (!old && present && !isNamed(child)) present.replaceWith(child);
    else if (old !== present) shown.insertBefore(old ?? child, present);
    if (old instanceof Element && child instanceof Element) {
      // The user decides what is unfolded.
      if (old instanceof HTMLDetailsElement) child.toggleAttribute("open", old.open);
      for (const name of old.getAttributeNames()) if (!child.hasAttribute(name)) old.removeAttribute(name);
      for (const { name, value } of child.attributes) if (old.getAttribute(name) !== value) old.setAttribute(name, value);
      update(old, child);
    } else if (old && old.nodeValue !== child.nodeValue) {
      old.nodeValue = child.nodeValue;
    }
  });
  while (shown.childNodes.length > children.length) shown.lastChild?.remove();
}

/**
 * @param {Node} node
 * @returns {boolean}
 */
function isNamed(node) {
  return node instanceof HTMLElement && "name" in node.dataset;
}

/**
 * Returns the action and the object of an element, so that a button with the focus never turns into another one.
 * @param {Node} node
 * @returns {string | undefined}
 */
function identity(node) {
  return node instanceof HTMLElement ? `${node.dataset.action} ${node.dataset.name}` : undefined;
}

/**
 * Loads the page again if the session has ended, so that it no longer shows what the user could see.
 * @returns {Promise<void>}
 */
async function reloadIfSignedOut() {
  // An authentication service responds with a redirect to its login page.
  const answer = await fetch(document.body.dataset.root ? location.href : "/session", { method: "HEAD", redirect: "manual" }).catch(() => undefined);
  if (answer && (answer.type === "opaqueredirect" || [401, 403].includes(answer.status))) location.reload();
}

/** @type {EventSource | undefined} */
let stream;

/**
 * Opens the stream of updates while the page is visible. A browser has only six connections to a server.
 * @returns {void}
 */
function connect() {
  stream?.close();
  if (document.hidden) return;
  const [url, status] = [new URL(location.href), find("#connection", HTMLElement)];
  url.searchParams.set("live", "");
  const events = (stream = new EventSource(url));
  events.addEventListener("content", (event) => {
    const wanted = document.createElement("template");
    wanted.innerHTML = JSON.parse(event.data);
    const isLost = wanted.content.querySelector(".banner") !== null;
    const [focused, parent] = [document.activeElement, document.activeElement?.parentElement];
    update(find("#content", HTMLElement), wanted.content);
    // An element loses the focus when it moves, and a button may be gone after its action.
    if (!focused?.isConnected) focusIn(parent);
    else if (focused instanceof HTMLElement && focused !== document.activeElement) focused.focus({ preventScroll: true });
    document.body.classList.toggle("lost", isLost);
    status.textContent = isLost ? "Reconnecting" : "Live";
    showValue();
  });
  const reconnect = () => {
    events.close();
    document.body.classList.add("lost");
    status.textContent = document.body.dataset.root ? "Reconnecting: is orc ui still running?" : "Reconnecting";
    reloadIfSignedOut();
    setTimeout(() => stream === events && connect(), RECONNECT_MS);
  };
  events.addEventListener("error", reconnect);
  // If the manager that serves the shared dashboard is lost, the stream falls silent without an error.
  if (!document.body.dataset.root) {
    const expectHeartbeat = () => setTimeout(() => events.readyState !== EventSource.CLOSED && reconnect(), SILENCE_MS);
    let timer = expectHeartbeat();
    events.addEventListener("heartbeat", () => {
      clearTimeout(timer);
      timer = expectHeartbeat();
    });
  }
  if (document.querySelector("#log")) showLogs(events);
}

/** @type {number | undefined} */
let typingPause;

// The server applies the filter, because a page has only a part of a long list.
document.addEventListener("input", ({ target }) => {
  if (!(target instanceof HTMLInputElement) || target.name !== "filter") return;
  history.replaceState(null, "", `?${new URLSearchParams({ filter: target.value })}`);
  clearTimeout(typingPause);
  typingPause = setTimeout(connect, TYPING_MS);
});
document.addEventListener("visibilitychange", connect);
// The reverse proxy ends the streams of a revoked session, but cannot see a sign-out that only deletes the cookie.
if (document.querySelector("#user") && !document.querySelector("#sign-out")) setInterval(reloadIfSignedOut, SESSION_CHECK_MS);
connect();
