//! The routes of a stack, with their requests and certificates.

use client::routes::Routes;
use cluster::view::StackView;
use maud::{Markup, html};

use super::View;
use crate::limits::ROUTES;

impl View<'_> {
    pub(super) fn routes(&self, stack: &StackView) -> Markup {
        let all = &self.model.routes;
        let own = Vec::from_iter(
            all.declared()
                .filter(|(_, route)| route.owner.stack == stack.name),
        );
        html! {
            @if !own.is_empty() {
                article.card.service {
                    header { h3 { "Routes" } }
                    p.note { (all.problems.join(". ")) }
                    table {
                        thead { tr { th { "URL" } th.wide { "To" } th { "Requests" } th { "5xx" } th.wide { "Certificate" } } }
                        tbody {
                            @for (id, route) in own.iter().take(ROUTES) {
                                tr {
                                    th {
                                        a href=(route.url) rel="noreferrer" target="_blank" { (id) }
                                        @for problem in all.problems_of(id, route, self.now) { small { (problem) } }
                                    }
                                    td.wide { (Routes::targets_text(route)) }
                                    td { (all.traffic(id).requests) }
                                    td { (all.traffic(id).errors) }
                                    td.wide { (all.certificate_text(&route.host, self.now)) }
                                }
                            }
                        }
                    }
                    @if own.len() > ROUTES { p.muted { code { "orc route ls" } " lists all " (own.len()) "." } }
                }
            }
        }
    }
}
