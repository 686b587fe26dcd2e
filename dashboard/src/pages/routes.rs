//! The routes with their requests and certificates.

use client::routes::Routes;
use maud::{Markup, html};

use super::View;
use super::parts::{loading, nothing, prose};

impl View<'_> {
    /// On the page of a stack without routes, this is empty.
    pub(super) fn routes(&self) -> Markup {
        let is_own_page = self.place.stack.is_none();
        let Some(all) = &self.model.routes else {
            return html! { @if is_own_page { (loading()) } };
        };
        let own = Vec::from_iter(
            all.declared()
                .filter(|(_, route)| self.place.shows_stack(&route.owner.stack)),
        );
        let (shown, pages) = self.page_of(&own);
        html! {
            @if !own.is_empty() {
                div.card {
                    @for text in &all.problems { p.problem.bad { (prose(text)) } }
                    table {
                        thead { tr { th { "Route" } th.wide { "To" } th { "Requests" } th { "5xx" } th { "Certificate" } } }
                        tbody { @for (id, route) in shown { tr {
                            th.long {
                                a href=(route.url) rel="noreferrer" target="_blank" { (id) }
                                @for problem in all.problems_of(id, route, self.now) { small { (prose(&problem)) } }
                            }
                            td.wide { (Routes::targets_text(route)) }
                            td { (all.traffic(id).requests) }
                            td.ansi1[all.traffic(id).errors > 0] { (all.traffic(id).errors) }
                            td { (all.certificate_text(&route.host, self.now)) }
                        } } }
                    }
                    (pages)
                }
            } @else if is_own_page {
                (nothing("No routes", "`x-routes: [shop.example.org:8000]` gives a service a host name and a certificate."))
            }
        }
    }
}
