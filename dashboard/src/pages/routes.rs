//! The routes with their requests and certificates.

use client::status::routes::Routes;
use maud::{Html, html};

use super::parts::{loading, nothing, prose};
use super::{Tab, View};

impl View<'_> {
    /// On the page of a stack without routes, this is empty.
    pub(super) fn routes(&self) -> Html {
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
                    table.stacked {
                        thead { tr { th { "Route" } @if is_own_page { th { "Stack" } } th { "To" } th { "Requests" } th { "5xx" } th { "Certificate" } } }
                        tbody { @for (id, route) in shown { tr {
                            th.long {
                                a href=(route.url) rel="noreferrer" target="_blank" { (id) }
                                @for fault in all.faults_of(id, route, self.now) { p.fault.bad { (prose(&fault)) } }
                            }
                            @if is_own_page { td data-label="Stack" {
                                @if route.owner.stack.is_system() { "dashboard" } @else { a href=(self.link(&route.owner.stack, Tab::Overview, "")) { (route.owner.stack) } }
                            } }
                            td data-label="To" { (Routes::targets_text(route)) }
                            td data-label="Requests" { (all.traffic(id).requests) }
                            td.ansi1[all.traffic(id).errors > 0] data-label="5xx" { (all.traffic(id).errors) }
                            td data-label="Certificate" { (all.certificate_text(&route.host, self.now)) }
                        } } }
                    }
                    (pages)
                }
            } @else if is_own_page {
                (nothing("No routes", "Add `x-routes: [shop.example.org:8000]` to a service to give it a hostname and an HTTPS certificate."))
            }
        }
    }
}
