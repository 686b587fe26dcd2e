// Shows the lines of logs, and sends the form with their filters.

import { create, find, prose } from "./dom.js";
import { addToEntry, renderEntry } from "./lines.js";

const LOG_LINES = 2000;

/** @typedef {import("./lines.js").Line} Line */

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
  form.onformdata = ({ formData }) => {
    // The range includes its last minute.
    for (const { name, value } of times) formData.set(name, value && String(Date.parse(value) + (name === "until" ? 59_999 : 0)));
  };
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
  /** @type {(Line | string)[]} Lines, and notes about missing ones. */
  let waiting = [];
  let [isPlanned, pause] = [false, 0];
  /** @type {Map<string, {element: HTMLElement, lines: number}>} The entries of the page, the oldest first. */
  const entries = new Map();
  let [shownLines, notes, dropped] = [0, 0, 0];
  // A new stream sends all lines again. They replace the shown ones only when the user is not reading those.
  let isOutdated = false;
  /** @type {(item: Line | string) => void} */
  const show = (item) => {
    const key = typeof item === "string" ? `note ${notes++}` : String(item.entry);
    const entry = entries.get(key);
    if (entry && typeof item !== "string") {
      addToEntry(entry.element, item);
      entry.lines++;
    } else {
      const element = typeof item === "string" ? create("p", "gap", ...prose(item)) : renderEntry(item, "filtered" in log.dataset);
      entries.set(key, { element: log.appendChild(element), lines: 1 });
    }
    shownLines++;
  };
  const draw = () => {
    isPlanned = false;
    // While the user reads, nothing moves, and only the newest lines wait.
    if (!follow.checked) return;
    const began = performance.now();
    if (isOutdated) {
      [isOutdated, shownLines] = [false, 0];
      entries.clear();
      log.replaceChildren();
    }
    if (dropped > 0) show(`${dropped} lines are not shown`);
    dropped = 0;
    waiting.splice(0).forEach(show);
    for (const [key, { element, lines }] of entries) {
      if (shownLines <= LOG_LINES) break;
      element.remove();
      entries.delete(key);
      shownLines -= lines;
    }
    log.scrollTop = log.scrollHeight;
    // In a flood, a slow machine draws less often, so that it still answers clicks.
    pause = 4 * (performance.now() - began);
  };
  const drawSoon = () => {
    if (!isPlanned) setTimeout(() => requestAnimationFrame(draw), pause);
    isPlanned = true;
  };
  events.addEventListener("clear", () => {
    [waiting, dropped, isOutdated] = [[], 0, true];
    drawSoon();
  });
  events.addEventListener("lines", (event) => {
    /** @type {{note: string | null, lines: Line[]}} */
    const { note, lines } = JSON.parse(event.data);
    if (note) waiting.push(note);
    waiting.push(...lines);
    dropped += Math.max(waiting.length - LOG_LINES, 0);
    waiting = waiting.slice(-LOG_LINES);
    drawSoon();
  });
  follow.onchange = draw;
  log.onscroll = () => {
    follow.checked = log.scrollHeight - log.scrollTop - log.clientHeight < 8;
    if (waiting.length > 0) drawSoon();
  };
  // A line that the user unfolds must stay in view.
  log.onclick = ({ target }) => {
    if (target instanceof Element && target.closest("summary, button")) follow.checked = false;
  };
}

if (document.querySelector(".filters")) prepareFilters(find(".filters", HTMLFormElement));
