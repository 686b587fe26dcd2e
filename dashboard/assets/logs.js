// Shows the lines of logs, and sends the form with their filters.

import { create, find, prose, timeOf } from "./dom.js";

const LOG_LINES = 2000;

/** @typedef {{at: number, name: string, level: string, parts: [string, string][], fields: [string, string][]}} Line */

/**
 * @param {Line} line
 * @returns {HTMLElement}
 */
function render({ at, name, level, parts, fields }) {
  const hue = [...name].reduce((sum, letter) => sum + letter.charCodeAt(0), 0) % 5;
  const text = parts.map(([part, classes]) => (classes ? create("span", classes, part) : part));
  const list = () => create("dl", "", ...fields.flatMap(([key, value]) => [create("dt", "", key), create("dd", "", value)]));
  const content = fields.length > 0 ? create("details", "text", create("summary", "", ...text)) : create("span", "text", ...text);
  if (fields.length > 0) content.addEventListener("toggle", () => content.appendChild(list()).scrollIntoView({ block: "nearest" }), { once: true });
  return create("div", level, create("time", "", timeOf(at)), create("b", `ansi${hue + 2}`, name), content);
}

/**
 * Makes the filters work. The server takes times in milliseconds, because only the browser knows the user's time zone.
 * @param {HTMLFormElement} form
 * @returns {void}
 */
function prepareFilters(form) {
  const times = [...form.querySelectorAll("input")].filter((input) => "ms" in input.dataset);
  for (const input of times) {
    const ms = Number(input.dataset.ms);
    if (ms) input.valueAsNumber = (Math.floor(ms / 60000) - new Date(ms).getTimezoneOffset()) * 60000;
  }
  form.onformdata = ({ formData }) => times.forEach(({ name, value }) => formData.set(name, value && String(Date.parse(value))));
  form.onchange = ({ target }) => target instanceof HTMLSelectElement && form.requestSubmit();
  document.onkeydown = (event) => {
    if (event.key !== "/" || event.target instanceof HTMLInputElement) return;
    event.preventDefault();
    find("[type=search]", HTMLInputElement).focus();
  };
}

/**
 * Shows the lines that arrive on a stream.
 * @param {EventSource} events
 * @returns {void}
 */
export function showLogs(events) {
  const [log, follow] = [find("#log", HTMLElement), find("#follow", HTMLInputElement)];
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
    /** @type {{note: string | null, lines: Line[]}} */
    const { note, lines } = JSON.parse(event.data);
    if (note) waiting.push(() => create("p", "gap", ...prose(note)));
    waiting.push(...lines.map((line) => () => render(line)));
    waiting = waiting.slice(-LOG_LINES);
    drawSoon();
  });
  follow.onchange = draw;
  log.onscroll = () => {
    follow.checked = log.scrollHeight - log.scrollTop - log.clientHeight < 8;
    if (waiting.length > 0) drawSoon();
  };
  // A line that the user unfolds must stay in view.
  log.addEventListener("toggle", () => (follow.checked = false), true);
}

if (document.querySelector(".filters")) prepareFilters(find(".filters", HTMLFormElement));
