//! Renders pages. Pure: from the model and the time. `maud` escapes all values.

mod graph;
mod health;
mod jobs;
mod overview;
mod parts;
mod revisions;
mod routes;
mod stack;

use cluster::{History, StackName, Timestamp};
use maud::{DOCTYPE, Markup, html};

use crate::Ui;
use crate::limits::ROWS;
use crate::model::Model;

/// The pages of a stack.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Tab {
    Services,
    Logs,
    Revisions,
}

impl Tab {
    pub(crate) const ALL: [Self; 3] = [Self::Services, Self::Logs, Self::Revisions];

    pub(crate) fn path(self) -> &'static str {
        match self {
            Self::Services => "",
            Self::Logs => "logs",
            Self::Revisions => "revisions",
        }
    }
}

/// The page that a URL names.
pub(crate) struct Place {
    /// `None` for the overview.
    pub(crate) stack: Option<StackName>,
    pub(crate) tab: Tab,
    /// The only service to show; may be empty.
    pub(crate) service: String,
    /// The text that lines of logs must contain.
    pub(crate) search: String,
    /// The part of long lists, from 1.
    pub(crate) page: usize,
}

/// The inputs of one page.
pub(crate) struct View<'a> {
    ui: &'a Ui,
    model: &'a Model,
    place: &'a Place,
    history: Option<&'a History>,
    now: Timestamp,
}

impl<'a> View<'a> {
    pub(crate) fn new(
        ui: &'a Ui,
        model: &'a Model,
        place: &'a Place,
        history: Option<&'a History>,
    ) -> Self {
        Self {
            ui,
            model,
            place,
            history,
            now: Timestamp(api::now_ms()),
        }
    }

    pub(crate) fn document(&self) -> Markup {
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
                            @if let Some(stack) = stack { a href=(self.link(stack, Tab::Services, "")) { (stack) } }
                        }
                        @if self.ui.is_read_only { span.tag { "read-only" } }
                        span #connection role="status" {}
                    }
                    main {
                        div #content { (self.content()) }
                        @if self.place.tab == Tab::Logs { (self.log_pane()) }
                    }
                    @if !self.ui.is_read_only { (parts::dialog()) }
                }
            }
        }
    }

    /// Returns the part of the page that follows the state.
    pub(crate) fn content(&self) -> Markup {
        html! {
            div {
                @if let Some(reason) = &self.model.lost {
                    p.banner role="alert" { strong { "The connection to the engine is lost. " } "The page shows the last known state, and keeps trying: " (reason) }
                }
            }
            @match self.place.stack.as_ref().map(|name| (name, self.model.stacks.get(name))) {
                None => (self.overview()),
                Some((_, Some(stack))) => (self.stack(stack)),
                Some((name, None)) => div.empty {
                    h1 { "There is no stack " code { (name) } }
                    p { "It appears here when " code { "orc up" } " starts it. " a href={ (self.ui.root) "/" } { "Show all stacks" } }
                },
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
    fn page_of<'l, T>(&self, list: &'l [T]) -> (&'l [T], Markup) {
        let last = list.len().div_ceil(ROWS).max(1);
        let page = self.place.page.clamp(1, last);
        let (start, end) = ((page - 1) * ROWS, list.len().min(page * ROWS));
        let link = |page: usize| format!("?service={}&page={page}", encode(&self.place.service));
        let links = html! {
            @if last > 1 {
                nav.pages aria-label="Pages" {
                    span { (start + 1) " to " (end) " of " (list.len()) }
                    @if page > 1 { a.button href=(link(page - 1)) { "Previous" } }
                    @if page < last { a.button href=(link(page + 1)) { "Next" } }
                }
            }
        };
        (&list[start..end], links)
    }
}

fn encode(text: &str) -> String {
    form_urlencoded::byte_serialize(text.as_bytes()).collect()
}
