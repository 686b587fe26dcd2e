// Exchanges the token of a login link for a session cookie.

import { find, prose } from "./dom.js";

const token = location.hash.slice(1);
// The token must not stay in the address bar or the history.
history.replaceState(null, "", location.pathname);
// Opening another link in this tab changes only the fragment.
addEventListener("hashchange", () => location.reload());

const answer = await fetch("/login", { method: "POST", body: new URLSearchParams({ token }) }).catch(
  () => new Response("the dashboard does not respond", { status: 503 }),
);
if (answer.ok) {
  location.replace("/");
} else {
  find("#result", HTMLElement).textContent = "Cannot sign in";
  find("#reason", HTMLElement).replaceChildren(...prose(await answer.text()));
}
