// Asks before an action, performs it, and shows its result.

import { create, find, prose } from "./dom.js";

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
 * Returns whether the action has succeeded, and the server's sentence about it.
 * @param {Record<string, string>} fields
 * @returns {Promise<[boolean, string]>}
 */
async function perform(fields) {
  try {
    const answer = await fetch(`${document.body.dataset.root}/actions`, { method: "POST", body: new URLSearchParams(fields) });
    if (answer.status === 401) return [false, "You are signed out. Reload the page."];
    return [answer.ok, await answer.text()];
  } catch {
    return [false, "Cannot reach the dashboard."];
  }
}

/**
 * @param {HTMLElement} button
 * @returns {void}
 */
function ask(button) {
  const { action = "", stack = "", name = "", effect = "", replicas } = button.dataset;
  const [dialog, count] = [find("dialog", HTMLDialogElement), find("#count input", HTMLInputElement)];
  const [confirm, refusal] = [find("#confirm", HTMLButtonElement), find("#refusal", HTMLElement)];
  const title = button.getAttribute("aria-label");
  find("#question", HTMLElement).textContent = `${title}?`;
  find("#effect", HTMLElement).replaceChildren(...prose(effect));
  find("#cancel", HTMLElement).onclick = () => dialog.close();
  find("#count", HTMLElement).hidden = count.disabled = replicas === undefined;
  count.value = replicas ?? "";
  confirm.textContent = button.textContent;
  confirm.disabled = false;
  refusal.textContent = "";
  /** @type {(event: SubmitEvent) => Promise<void>} */
  const submit = async (event) => {
    event.preventDefault();
    confirm.disabled = true;
    // By the time of the result, the dialog may ask about another action.
    const isShown = () => dialog.open && dialog.onsubmit === submit;
    const timer = setTimeout(() => {
      if (isShown()) dialog.close();
      toast(`${title}…`, "busy");
    }, DIALOG_MS);
    const [isDone, text] = await perform({ action, stack, name, replicas: count.value });
    clearTimeout(timer);
    if (isShown() && !isDone) {
      refusal.replaceChildren(...prose(text));
      confirm.disabled = false;
      return;
    }
    if (isShown()) dialog.close();
    toast(text, isDone ? "done" : "bad");
  };
  dialog.onsubmit = submit;
  dialog.showModal();
  count.select();
}

document.addEventListener("click", ({ target }) => {
  if (target instanceof HTMLElement && target.dataset.action) ask(target);
});
