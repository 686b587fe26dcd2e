// Joins a terminal to the WebSocket of a shell. `shell.rs` describes the messages.

import { FitAddon } from "./addon-fit.mjs";
import { find, prose } from "./dom.js";
import { Terminal } from "./xterm.mjs";

const MESSAGE_BYTES = 16384;

const [frame, ended] = [find("#terminal", HTMLElement), find("#ended", HTMLElement)];
const { fontFamily, backgroundColor } = getComputedStyle(frame);
const terminal = new Terminal({ fontFamily, fontSize: 13, lineHeight: 1.15, scrollback: 5000, theme: { background: backgroundColor } });
const fit = new FitAddon();
terminal.loadAddon(fit);
terminal.open(frame);
fit.fit();
terminal.focus();
// The terminal takes all other keys, so this is the only way out without a mouse.
terminal.attachCustomKeyEventHandler(({ key, shiftKey }) => !(key === "Tab" && shiftKey));

const size = () => `${terminal.rows} ${terminal.cols}`;
const query = new URLSearchParams(location.search);
query.set("stack", frame.dataset.stack ?? "");
query.set("size", size());
const socket = new WebSocket(`${location.origin.replace("http", "ws")}${document.body.dataset.root}/shell?${query}`);
socket.binaryType = "arraybuffer";
const opened = new Promise((resolve) => (socket.onopen = resolve));

/**
 * @param {string | Uint8Array<ArrayBuffer>} message
 * @returns {Promise<void>}
 */
async function send(message) {
  await opened;
  if (socket.readyState === WebSocket.OPEN) socket.send(message);
}

terminal.onData((keys) => {
  const bytes = new TextEncoder().encode(keys);
  for (let start = 0; start < bytes.length; start += MESSAGE_BYTES) send(bytes.slice(start, start + MESSAGE_BYTES));
});
terminal.onBinary((report) => send(Uint8Array.from(report, (letter) => letter.charCodeAt(0))));
terminal.onResize(() => send(size()));
new ResizeObserver(() => fit.fit()).observe(frame);

socket.onmessage = ({ data }) => {
  if (typeof data === "string") ended.replaceChildren(...prose(data));
  else terminal.write(new Uint8Array(data), () => send(""));
};
socket.onclose = () => {
  ended.textContent ||= "The connection was lost.";
  find("#again", HTMLElement).hidden = false;
};
// A browser may keep a page that the user has left, and with it the shell.
addEventListener("pagehide", () => socket.close());
