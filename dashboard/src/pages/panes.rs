//! The frames for logs and for a shell. Scripts fill them in. They are outside of the content, so that an update does not disturb
//! the user's typing.

use maud::{Html, html};

use super::View;

impl View<'_> {
    pub(super) fn log_pane(&self) -> Html {
        let form = &self.place.query;
        let stack = self
            .place
            .stack
            .as_ref()
            .and_then(|name| self.model.stacks.get(name));
        let option = |name, value: &str, text: &str| html! { option value=(value) selected[form.get(name) == value] { (text) } };
        let is_filtered = ["search", "level", "since", "until"]
            .iter()
            .any(|name| !form.get(name).is_empty());
        html! {
            form.filters role="search" {
                div {
                    input type="search" name="search" value=(form.get("search")) placeholder="Search the logs (press /)" aria-label="Search the logs" maxlength="200";
                    label title="Treat the search text as a regular expression" { input type="checkbox" name="pattern" checked[form.has("pattern")]; "Regex" }
                    button { "Search" }
                    button name="download" { "Download" }
                }
                div {
                    select name="service" aria-label="Service" {
                        (option("service", "", "All services"))
                        @for name in stack.iter().flat_map(|stack| stack.services.keys()) { (option("service", name, name)) }
                    }
                    select name="containers" aria-label="Containers" {
                        (option("containers", "", "Current containers"))
                        (option("containers", "all", "Include removed containers"))
                        @for own in self.details.history.iter().flat_map(|own| own.revisions.iter().rev()) {
                            (option("containers", &format!("r{}", own.number), &format!("Revision r{}", own.number)))
                        }
                    }
                    select name="level" aria-label="Level" {
                        (option("level", "", "All levels")) (option("level", "warn", "Warnings and errors")) (option("level", "error", "Errors"))
                    }
                    @for (name, label) in [("since", "From"), ("until", "to")] {
                        label.muted { (label) input type="datetime-local" name=(name) data-ms=(form.get(name)); }
                    }
                    label.end { input #follow type="checkbox" checked; "Follow" }
                }
            }
            div.card #log role="log" aria-live="off" aria-label="Logs" tabindex="0" data-filtered[!form.get("search").is_empty() || !form.get("level").is_empty()] data-empty=(if is_filtered { "No matching lines yet." } else { "No lines yet." }) {}
        }
    }

    pub(super) fn shell_pane(&self) -> Html {
        html! {
            link rel="stylesheet" href={ (self.ui.root) "/xterm.css" };
            div.card.shell {
                header {
                    h2 { "Shell in " (self.place.service()) "-" (self.place.query.get("slot")) }
                    span.muted #ended role="status" {}
                    span.muted { "Press Shift+Tab to leave the terminal." }
                    div.actions { a.button #again href="" hidden { "Open a new shell" } }
                }
                div #terminal data-stack=[&self.place.stack] {}
            }
            script type="module" src={ (self.ui.root) "/shell.js" } {}
        }
    }
}
