// Keeps the page up to date, shows lines of logs, and asks before an action. The server renders everything else.

const LOG_LINES = 2000;
const RECONNECT_MS = 1000;
const TOAST_MS = 6000;

/**
 * Returns an element that the page must have.
 * @template {Element} T
 * @param {string} selector
 * @param {new () => T} kind
 * @returns {T}
 */
function find(selector, kind) {
  const element = document.querySelector(selector);
  if (!(element instanceof kind)) throw new Error(`the page has no ${selector}`);
  return element;
}

/**
 * Makes the children of a node equal to those of another. Nodes that stay keep their focus and selection.
 * @param {Node} shown
 * @param {Node} wanted
 * @returns {void}
 */
function update(shown, wanted) {
  const children = [...wanted.childNodes];
  children.forEach((child, index) => {
    const old = shown.childNodes[index];
    if (!old) {
      shown.appendChild(child);
    } else if (old.nodeName !== child.nodeName || identity(old) !== identity(child)) {
      old.replaceWith(child);
    } else if (old instanceof Element && child instanceof Element) {
      for (const name of old.getAttributeNames()) if (!child.hasAttribute(name)) old.removeAttribute(name);
      for (const { name, value } of child.attributes) if (old.getAttribute(name) !== value) old.setAttribute(name, value);
      update(old, child);
    } else if (old.nodeValue !== child.nodeValue) {
      old.nodeValue = child.nodeValue;
    }
  });
  while (shown.childNodes.length > children.length) shown.lastChild?.remove();
}

/**
 * Returns the object of a button, so that a button with the focus never turns into that of another object.
 * @param {Node} node
 * @returns {string | undefined}
 */
function identity(node) {
  return node instanceof HTMLElement ? node.dataset.name : undefined;
}

/**
 * @param {string} tag
 * @param {string} className
 * @param {(Node | string)[]} content Strings stay text.
 * @returns {HTMLElement}
 */
function create(tag, className, ...content) {
  const element = document.createElement(tag);
  element.className = className;
  element.append(...content);
  return element;
}

/**
 * Shows the lines that arrive on a stream.
 * @param {EventSource} events
 * @returns {void}
 */
function showLogs(events) {
  const [log, follow] = [find("#log", HTMLElement), find("#follow", HTMLInputElement)];
  const clock = new Intl.DateTimeFormat([], { timeStyle: "medium", hour12: false });
  /** @type {(() => HTMLElement)[]} */
  let waiting = [];
  let [isPlanned, pause] = [false, 0];
  const draw = () => {
    isPlanned = false;
    // While the user reads, nothing moves, and only the newest lines wait.
    if (!follow.checked) return;
    const began = performance.now();
    log.append(...waiting.splice(0).map((line) => line()));
    while (log.childElementCount > LOG_LINES) log.firstElementChild?.remove();
    log.scrollTop = log.scrollHeight;
    // In a flood, a slow machine draws less often, so that it still answers clicks.
    pause = 4 * (performance.now() - began);
  };
  const drawSoon = () => {
    if (!isPlanned) setTimeout(() => requestAnimationFrame(draw), pause);
    isPlanned = true;
  };
  events.addEventListener("clear", () => {
    waiting = [];
    follow.checked = true;
    log.replaceChildren();
  });
  events.addEventListener("lines", (event) => {
    /** @type {{note: string | null, lines: [number, string, string, boolean][]}} */
    const { note, lines } = JSON.parse(event.data);
    if (note) waiting.push(() => create("p", "gap", note));
    for (const [at, name, text, isError] of lines) {
      const hue = [...name].reduce((sum, letter) => sum + letter.charCodeAt(0), 0) % 6;
      waiting.push(() => create("p", isError ? "stderr" : "", create("time", "", clock.format(at)), create("b", `hue${hue}`, name), create("span", "", text)));
    }
    waiting = waiting.slice(-LOG_LINES);
    drawSoon();
  });
  follow.onchange = draw;
  log.onscroll = () => {
    follow.checked = log.scrollHeight - log.scrollTop - log.clientHeight < 8;
    if (waiting.length > 0) drawSoon();
  };
  find(".filters select", HTMLSelectElement).onchange = () => find(".filters", HTMLFormElement).requestSubmit();
  document.onkeydown = (event) => {
    if (event.key !== "/" || event.target instanceof HTMLInputElement) return;
    event.preventDefault();
    find("[type=search]", HTMLInputElement).focus();
  };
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
    update(find("#content", HTMLElement), wanted.content);
    document.body.classList.toggle("lost", isLost);
    status.textContent = isLost ? "Reconnecting" : "Live";
  });
  events.addEventListener("error", () => {
    events.close();
    document.body.classList.add("lost");
    status.textContent = "Reconnecting: is orc ui still running?";
    setTimeout(() => stream === events && connect(), RECONNECT_MS);
  });
  if (document.querySelector("#log")) showLogs(events);
}

/**
 * Asks for the confirmation of a button's action, and performs it.
 * @param {HTMLElement} button
 * @returns {void}
 */
function confirmAction(button) {
  const { action = "", stack = "", name = "", effect = "", replicas } = button.dataset;
  const [dialog, count] = [find("dialog", HTMLDialogElement), find("#count input", HTMLInputElement)];
  const [confirm, refusal] = [find("#confirm", HTMLButtonElement), find("#refusal", HTMLElement)];
  find("#question", HTMLElement).textContent = `${button.getAttribute("aria-label")}?`;
  find("#effect", HTMLElement).textContent = effect;
  find("#cancel", HTMLElement).onclick = () => dialog.close();
  find("#count", HTMLElement).hidden = count.disabled = replicas === undefined;
  count.value = replicas ?? "";
  confirm.textContent = button.textContent;
  refusal.textContent = "";
  dialog.onsubmit = async (event) => {
    event.preventDefault();
    confirm.disabled = true;
    try {
      const body = new URLSearchParams({ action, stack, name, replicas: count.value });
      const answer = await fetch(`${document.body.dataset.root}/actions`, { method: "POST", body });
      const text = await answer.text();
      if (!answer.ok) throw new Error(text);
      dialog.close();
      const toast = create("span", "", text);
      find("#toast", HTMLElement).replaceChildren(toast);
      setTimeout(() => toast.remove(), TOAST_MS);
    } catch (error) {
      refusal.textContent = error instanceof Error ? error.message : String(error);
    }
    confirm.disabled = false;
  };
  dialog.showModal();
  count.select();
}

document.addEventListener("click", ({ target }) => {
  if (target instanceof HTMLElement && target.dataset.action) confirmAction(target);
});
document.addEventListener("visibilitychange", connect);
connect();
