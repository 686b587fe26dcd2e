// Finds and creates elements.

/**
 * Returns an element that the page must have.
 * @template {Element} T
 * @param {string} selector
 * @param {new () => T} kind
 * @returns {T}
 */
export function find(selector, kind) {
  const element = document.querySelector(selector);
  if (!(element instanceof kind)) throw new Error(`the page has no ${selector}`);
  return element;
}

/**
 * @param {string} tag
 * @param {string} className
 * @param {(Node | string)[]} content Strings stay text.
 * @returns {HTMLElement}
 */
export function create(tag, className, ...content) {
  const element = document.createElement(tag);
  element.className = className;
  element.append(...content);
  return element;
}

/**
 * Returns the parts of a message of the engine, with its `names` as code.
 * @param {string} text
 * @returns {(Node | string)[]}
 */
export function prose(text) {
  return text.split(/`([^`]*)`/).map((part, index) => (index % 2 ? create("code", "", part) : part));
}

/**
 * Moves the focus to the last button or link in an element.
 * @param {Element | null | undefined} parent
 * @returns {void}
 */
export function focusIn(parent) {
  const last = [...(parent?.querySelectorAll("button, a") ?? [])].at(-1);
  if (last instanceof HTMLElement) last.focus({ preventScroll: true });
}

const clock = new Intl.DateTimeFormat([], { timeStyle: "medium", hourCycle: "h23" });
const calendar = new Intl.DateTimeFormat([], { month: "short", day: "numeric" });

/**
 * Returns a time of day, with its date unless that is today.
 * @param {number} ms
 * @returns {string}
 */
export function timeOf(ms) {
  return (ms < new Date().setHours(0, 0, 0, 0) ? `${calendar.format(ms)} ` : "") + clock.format(ms);
}
