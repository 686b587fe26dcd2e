//! Renders pages. Pure: from the model and the time. `maud` escapes all values.

mod audit;
mod backups;
mod container;
mod graph;
#[cfg(test)]
mod health_tests;
mod jobs;
mod nodes;
mod offers;
mod overview;
mod panes;
mod parts;
mod plot;
mod previews;
mod problems;
mod revisions;
mod routes;
mod services;
pub(crate) mod sign_in;
mod stack;
mod trash;
mod volumes;

use cluster::access::{Rights, Role};
use cluster::{StackName, Timestamp};
use maud::{DOCTYPE, Html, html};

use crate::details::Details;
use crate::limits::ROWS;
use crate::model::Model;
use crate::place::{Place, Tab};
use crate::{Ui, Visitor};

/// The inputs of one page.
pub(crate) struct View<'a> {
    ui: &'a Ui,
    model: &'a Model,
    place: &'a Place,
    details: &'a Details,
    now: Timestamp,
}

impl<'a> View<'a> {
    pub(crate) fn new(
        ui: &'a Ui,
        model: &'a Model,
        place: &'a Place,
        details: &'a Details,
    ) -> Self {
        Self {
            ui,
            model,
            place,
            details,
            now: Timestamp(api::now_ms()),
        }
    }

    pub(crate) fn document(&self) -> Html {
        let (root, stack) = (&self.ui.root, self.place.stack.as_ref());
        html! {
            (DOCTYPE)
            html lang="en" {
                head {
                    meta charset="utf-8";
                    meta name="viewport" content="width=device-width, initial-scale=1";
                    title { @if let Some(stack) = stack { (stack) " · " } (self.ui.host) " · orc" }
                    link rel="icon" href={ (root) "/icon.svg" };
                    link rel="stylesheet" href={ (root) "/page.css" };
                    script type="module" src={ (root) "/page.js" } {}
                }
                body data-root=(root) {
                    header.bar {
                        nav aria-label="Location" {
                            a.brand href={ (root) "/" } { img src={ (root) "/icon.svg" } alt=""; "orc" }
                            a href={ (root) "/" } { (self.ui.host) }
                            @if let Some(stack) = stack { a href=(self.link(stack, Tab::Overview, "")) { (stack) } }
                        }
                        @if self.ui.is_read_only() { span.tag { "read-only" } }
                        @if let Visitor::Shared { user, can_sign_out } = &self.ui.visitor {
                            span.tag #user { (user) }
                            @if *can_sign_out { form method="post" action="/logout" { button #sign-out { "Sign out" } } }
                        }
                        span #connection role="status" {}
                    }
                    main {
                        div #content { (self.content()) }
                        @if self.place.tab == Tab::Logs { (self.log_pane()) }
                        @if self.place.tab == Tab::Shell { (self.shell_pane()) }
                    }
                    @if !self.ui.is_read_only() { (parts::dialog()) }
                }
            }
        }
    }

    /// Returns the part of the page that follows the state.
    pub(crate) fn content(&self) -> Html {
        html! {
            div {
                @if let Some(reason) = &self.model.lost {
                    p.banner role="alert" { strong { "The connection to the engine is lost. " } "This page shows the last known state while it reconnects: " (reason) }
                } @else if self.model.is_silent {
                    p.banner role="alert" { strong { "The engine does not respond. " } "This page shows the last known state." }
                } @else if let Some(reason) = &self.model.failed_check {
                    p.banner role="alert" { strong { "The list of problems may be outdated: " } (reason) }
                } @else if let Some(reason) = self.model.omissions.first() {
                    p.banner role="alert" { strong { "Some details are missing: " } (reason) }
                }
            }
            @match self.place.stack.as_ref().map(|name| (name, self.model.stacks.get(name))) {
                None => {
                    h1.hidden { (format!("{:?}", self.place.tab)) }
                    (self.tabs())
                    @match self.place.tab {
                        Tab::Routes => section #routes { (self.routes()) },
                        Tab::Jobs => (self.jobs()),
                        Tab::Volumes => (self.volumes()),
                        Tab::Nodes => (self.nodes()),
                        Tab::Audit => (self.audit_log()),
                        _ => (self.overview()),
                    }
                }
                Some((_, Some(stack))) => (self.stack(stack)),
                Some((name, None)) if self.details.history.is_some() || self.has_trash() => (self.removed_stack(name)),
                Some((name, None)) => div.empty {
                    h1 { "There is no stack " code { (name) } }
                    p { "It appears here when " code { "orc up" } " starts it. " a href={ (self.ui.root) "/" } { "Show all stacks" } }
                },
            }
        }
    }

    /// Returns whether the visitor has a role on a stack, or with `None` on any.
    fn has_role(&self, role: Role, stack: Option<&StackName>) -> bool {
        let mut caller = self.model.caller.iter();
        caller.all(|caller| caller.can(role, stack))
    }

    /// Returns whether the visitor can change what that role allows.
    fn can(&self, role: Role, stack: Option<&StackName>) -> bool {
        !self.ui.is_read_only() && self.has_role(role, stack)
    }

    fn tabs(&self) -> Html {
        let stack = self.place.stack.as_ref();
        let has_audit_log = self
            .model
            .caller
            .as_ref()
            .is_some_and(|caller| caller.rights != Rights::ReadOnlyKey);
        let tabs = Tab::all(stack.is_some()).into_iter();
        html! {
            nav.tabs aria-label="Pages" {
                @for tab in tabs.filter(|tab| *tab != Tab::Audit || has_audit_log) {
                    @let link = stack.map_or_else(|| format!("{}/{}", self.ui.root, tab.path()), |stack| self.link(stack, tab, ""));
                    a href=(link) aria-current=[(tab == self.place.tab).then_some("page")] { (format!("{tab:?}")) }
                }
            }
        }
    }

    fn link(&self, stack: &StackName, tab: Tab, service: &str) -> String {
        let path = format!("{}/stacks/{stack}/{}", self.ui.root, tab.path());
        let query = if service.is_empty() {
            String::new()
        } else {
            format!("?service={}", encode(service))
        };
        path.trim_end_matches('/').to_owned() + &query
    }

    /// Returns the part of a list that this page shows, and the links to the other parts.
    fn page_of<'l, T>(&self, list: &'l [T]) -> (&'l [T], Html) {
        let last = list.len().div_ceil(ROWS).max(1);
        let page = self
            .place
            .query
            .get("page")
            .parse()
            .unwrap_or(1)
            .clamp(1, last);
        let (start, end) = ((page - 1) * ROWS, list.len().min(page * ROWS));
        let [service, filter] =
            ["service", "filter"].map(|name| encode(self.place.query.get(name)));
        let link = |page: usize| format!("?service={service}&filter={filter}&page={page}");
        let links = html! {
            @if last > 1 {
                nav.pages aria-label="Pagination" {
                    span { (start + 1) " to " (end) " of " (list.len()) }
                    @if page > 1 { a.button href=(link(page - 1)) { "Previous" } }
                    @if page < last { a.button href=(link(page + 1)) { "Next" } }
                }
            }
        };
        (&list[start..end], links)
    }
}

pub(crate) fn encode(text: &str) -> String {
    form_urlencoded::byte_serialize(text.as_bytes()).collect()
}
