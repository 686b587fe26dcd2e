// Renders log entries: their stack traces, the matches of a search, and the lines around them.

import { create, prose, timeOf } from "./dom.js";

/**
 * @typedef {object} Line
 * @property {number} at
 * @property {string} name The replica.
 * @property {string} level
 * @property {[string, string][]} parts The pieces of the text, each with its classes.
 * @property {[string, string][]} fields
 * @property {string} task
 * @property {string} seq
 * @property {number} entry The lines of a stack trace share this number.
 * @property {boolean} isFrame Whether it is in the folded part of a stack trace.
 */

const SEARCH = searchPattern(new URLSearchParams(location.search));

/**
 * Returns the page's search as a regular expression, if the browser can match it.
 * @param {URLSearchParams} query
 * @returns {RegExp | undefined}
 */
function searchPattern(query) {
  const text = query.get("search");
  if (!text) return undefined;
  if (!query.has("pattern")) return new RegExp(text.replace(/[\\^$.*+?()[\]{}|]/g, "\\$&"), "giu");
  // Unlike the nodes, a browser can take forever to match a repeated group.
  if (/\)[*+{]/.test(text)) return undefined;
  const flags = (text.startsWith("(?i)") ? "gi" : "g") + (text.includes("\\p{") ? "u" : "");
  try {
    return new RegExp(text.replace(/^\(\?i\)/, ""), flags);
  } catch {
    return undefined;
  }
}

/**
 * Returns the text of a line with its colours and its matches. A match may span several colours.
 * @param {Line["parts"]} parts
 * @returns {(Node | string)[]}
 */
function renderText(parts) {
  const matches = SEARCH ? [...parts.map(([text]) => text).join("").matchAll(SEARCH)] : [];
  let offset = 0;
  return parts.flatMap(([text, classes]) => {
    /** @type {(Node | string)[]} */
    const pieces = [];
    let done = 0;
    for (const match of matches) {
      const start = Math.max(match.index - offset, done);
      const end = Math.min(match.index + match[0].length - offset, text.length);
      if (start >= end) continue;
      pieces.push(text.slice(done, start), create("mark", "", text.slice(start, end)));
      done = end;
    }
    pieces.push(text.slice(done));
    offset += text.length;
    return classes ? [create("span", classes, ...pieces)] : pieces;
  });
}

/**
 * Returns the first line of an entry.
 * @param {Line} line
 * @param {boolean} isFiltered Whether the page leaves out the lines around it.
 * @returns {HTMLElement}
 */
export function renderEntry(line, isFiltered) {
  const { at, name, level, parts, fields } = line;
  const hue = [...name].reduce((sum, letter) => sum + letter.charCodeAt(0), 0) % 5;
  const text = create("div", "text", ...(fields.length > 0 ? [renderFields(line)] : renderText(parts)));
  const entry = create("div", level, create("time", "", timeOf(at)), create("b", `ansi${hue + 2}`, name), text);
  if (isFiltered) entry.append(contextButton(line, text));
  return entry;
}

/**
 * Returns the message of a JSON line, which unfolds to all its fields.
 * @param {Line} line
 * @returns {HTMLElement}
 */
function renderFields({ parts, fields }) {
  const list = () => create("dl", "", ...fields.flatMap(([key, value]) => [create("dt", "", key), create("dd", "", ...renderText([[value, ""]]))]));
  const details = create("details", "", create("summary", "", ...renderText(parts)));
  details.addEventListener("toggle", () => details.appendChild(list()).scrollIntoView({ block: "nearest" }), { once: true });
  return details;
}

/**
 * Adds a line of a stack trace. Exceptions stay visible, and other lines are folded.
 * @param {HTMLElement} entry
 * @param {Line} line
 * @returns {void}
 */
export function addToEntry(entry, line) {
  const [text, row] = [entry.querySelector(".text"), create("div", "", ...renderText(line.parts))];
  if (!text) return;
  if (!line.isFrame) return text.append(row);
  const last = text.lastElementChild;
  const frames = last?.matches(".frames") ? last : text.appendChild(create("details", "frames", create("summary", "")));
  const count = frames.childElementCount;
  frames.firstElementChild?.replaceChildren(count === 1 ? "1 more line" : `${count} more lines`);
  frames.append(row);
}

/**
 * Returns a button that shows and hides the lines around a line.
 * @param {Line} line
 * @param {HTMLElement} parent The element that gets those lines.
 * @returns {HTMLElement}
 */
function contextButton(line, parent) {
  const [button, context] = [create("button", "", "Context"), create("div", "context")];
  button.ariaExpanded = "false";
  button.onclick = async () => {
    button.ariaExpanded = String(!context.isConnected);
    if (context.isConnected) return context.remove();
    parent.appendChild(context).replaceChildren(create("div", "muted", "Loading…"));
    context.replaceChildren(...(await fetchContext(line)));
    context.scrollIntoView({ block: "nearest" });
  };
  return button;
}

/**
 * Returns the rows around a line, or one with the reason why they are missing.
 * @param {Line} found
 * @returns {Promise<HTMLElement[]>}
 */
async function fetchContext({ task, seq }) {
  const url = new URL(location.href);
  url.searchParams.set("task", task);
  url.searchParams.set("around", seq);
  const answer = await fetch(url).catch(() => new Response("Cannot reach the dashboard.", { status: 503 }));
  if (!answer.ok) return [create("div", "gap", create("span", "", ...prose(await answer.text())))];
  /** @type {Line[]} */
  const lines = await answer.json();
  return lines.map((line) => create("div", line.seq === seq ? "found" : "", create("time", "", timeOf(line.at)), create("span", "", ...renderText(line.parts))));
}
