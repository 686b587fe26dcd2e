// Shows the plan of an action, performs it on request, and shows its result.

import { create, find, focusIn, prose } from "./dom.js";

/** How long the dialog waits for the result. A later one appears at the foot of the page. */
const DIALOG_MS = 3000;

/**
 * @param {string} text
 * @param {string} kind `done` fades, and the others stay until a click.
 * @returns {void}
 */
function toast(text, kind) {
  const message = create("span", kind, ...prose(text));
  message.onclick = () => message.remove();
  find("#toast", HTMLElement).replaceChildren(message);
}

/**
 * @typedef {{digest: string, steps: string[], notes: string[], warnings: string[]}} Plan
 * @typedef {{text: string, warnings: string[]}} Result
 */

/**
 * Returns the server's answer, or the text of its refusal.
 * @template T
 * @param {string} path
 * @param {Record<string, string>} fields
 * @returns {Promise<T | string>}
 */
async function post(path, fields) {
  try {
    const answer = await fetch(`${document.body.dataset.root}/${path}`, { method: "POST", body: new URLSearchParams(fields) });
    if (answer.status === 401) return "You are signed out. Reload the page.";
    return await (answer.ok ? answer.json() : answer.text());
  } catch {
    return "Cannot reach the dashboard.";
  }
}

/**
 * @param {Plan} plan
 * @returns {HTMLElement[]}
 */
function renderPlan({ steps, notes, warnings }) {
  const list = create("pre", "", steps.join("\n"));
  // A long plan scrolls, also with the keyboard.
  list.tabIndex = 0;
  return [
    ...warnings.map((text) => create("p", "warning", create("strong", "", "Warning: "), ...prose(text))),
    ...notes.map((text) => create("p", "muted", ...prose(text))),
    ...(steps.length > 0 ? [list] : []),
  ];
}

/**
 * Shows the plan of a button's action, and performs it once the user confirms.
 * @param {HTMLElement} button
 * @returns {void}
 */
function ask(button) {
  const { action = "", stack = "", name = "", replicas } = button.dataset;
  const [dialog, count] = [find("dialog", HTMLDialogElement), find("#count input", HTMLInputElement)];
  const [confirm, refusal] = [find("#confirm", HTMLButtonElement), find("#refusal", HTMLElement)];
  const [title, row] = [button.getAttribute("aria-label"), button.parentElement];
  const visitors = find("#visitors", HTMLFieldSetElement);
  const [message, allow] = [find("#visitors [name=message]", HTMLInputElement), find("#visitors [name=allow]", HTMLInputElement)];
  const fields = () => ({ action, stack, name, replicas: count.value, message: message.value, allow: allow.value });
  /** @type {Plan | undefined} */
  let plan;
  let requests = 0;
  // By the time of an answer, the dialog may ask about another action.
  const isShown = () => dialog.open && dialog.onsubmit === submit;
  const showPlan = async () => {
    const [request, area] = [++requests, find("#plan", HTMLElement)];
    confirm.disabled = true;
    area.replaceChildren(create("p", "muted", "Planning…"));
    /** @type {Plan | string} */
    const answer = await post("plan", fields());
    if (request !== requests || !isShown()) return;
    plan = typeof answer === "string" ? undefined : answer;
    area.replaceChildren(...(plan ? renderPlan(plan) : []));
    if (typeof answer === "string") refusal.replaceChildren(...prose(answer));
    confirm.disabled = !plan;
  };
  /** @type {(event: SubmitEvent) => Promise<void>} */
  const submit = async (event) => {
    event.preventDefault();
    confirm.disabled = true;
    refusal.textContent = "";
    const timer = setTimeout(() => {
      if (isShown()) dialog.close();
      toast(`${title}…`, "busy");
    }, DIALOG_MS);
    /** @type {Result | string} */
    const result = await post("actions", { ...fields(), plan: plan?.digest ?? "" });
    clearTimeout(timer);
    if (typeof result === "string" && isShown()) {
      refusal.replaceChildren(...prose(result));
      return showPlan();
    }
    if (isShown()) dialog.close();
    if (typeof result === "string") toast(result, "bad");
    else toast([result.text, ...result.warnings].join(" Warning: "), result.warnings.length > 0 ? "warning" : "done");
  };
  find("#question", HTMLElement).textContent = `${title}?`;
  find("#cancel", HTMLElement).onclick = () => dialog.close();
  find("#count", HTMLElement).hidden = count.disabled = replicas === undefined;
  count.value = replicas ?? "";
  visitors.hidden = visitors.disabled = action !== "maintenance-on";
  message.value = allow.value = "";
  count.oninput = visitors.oninput = () => {
    refusal.textContent = "";
    showPlan();
  };
  confirm.textContent = button.textContent;
  refusal.textContent = "";
  dialog.onsubmit = submit;
  // The action may have replaced its own button.
  dialog.onclose = () => button.isConnected || focusIn(row);
  dialog.showModal();
  count.select();
  showPlan();
}

document.addEventListener("click", ({ target }) => {
  if (target instanceof HTMLElement && target.dataset.action) ask(target);
});
