//! The table of a stack's services. Each row expands to show the service's replicas.

use std::cmp::Reverse;

use client::status::task_text;
use cluster::health::StackHealth;
use cluster::view::{PublishedPort, ServiceView, StackView, TaskView};
use cluster::{ContainerState, ServiceKey};
use maud::{Html, html};

use super::parts::{badge, prose};
use super::plot::Plotted;
use super::{Tab, View};
use crate::limits::{FIRST_REPLICAS, PORTS};
use crate::series::Series;
use client::status::summary::{Health, Tone};

impl View<'_> {
    pub(super) fn service_table(&self, stack: &StackView, services: &[(&String, Health)]) -> Html {
        let only = self.place.service();
        let mut chosen = Vec::from_iter(services.iter().filter(|(name, health)| {
            self.place.shows_service(name)
                && self.passes_filter(name, &stack.services[*name], health)
        }));
        chosen.sort_by_key(|(_, health)| Reverse(health.tone == Tone::Bad));
        let (shown, pages) = self.page_of(&chosen);
        html! {
            div.card {
                header {
                    h2 { "Services" span.count { (chosen.len()) } }
                    @if only.is_empty() {
                        (self.filter_form("Filter by name, image or state"))
                    } @else {
                        div.actions { a href=(self.link(&stack.name, Tab::Overview, "")) { "Show all services" } }
                    }
                }
                @if shown.is_empty() {
                    p.note { "No service matches." }
                } @else {
                    table.services {
                        thead { tr {
                            th { "Service" } th.state { "State" } th.ready { "Ready" } th.wide { "Ports" }
                            th.usage { "CPU" } th.usage.memory { "Memory" } th.actions { span.hidden { "Actions" } }
                        } }
                        @for (name, health) in shown { (self.service(stack, name, health)) }
                    }
                }
                (pages)
            }
        }
    }

    /// Returns the field for [`Self::passes_filter`].
    pub(super) fn filter_form(&self, label: &str) -> Html {
        html! {
            form.finder role="search" {
                input type="search" name="filter" value=(self.place.query.get("filter")) placeholder=(label) aria-label=(label) maxlength="200";
            }
        }
    }

    /// Returns whether each word of the page's filter occurs in the name, the image or the state of a service.
    pub(super) fn passes_filter(&self, name: &str, service: &ServiceView, health: &Health) -> bool {
        let image = service.spec.compose.image.as_deref().unwrap_or_default();
        let failure = health.failure().unwrap_or_default();
        let (trouble, _) = failure.split_once(':').unwrap_or_default();
        let text = format!("{name} {image} {} {trouble}", health.word).to_lowercase();
        let filter = self.place.query.get("filter").to_lowercase();
        filter.split_whitespace().all(|word| text.contains(word))
    }

    pub(super) fn series_of(&self, key: &ServiceKey) -> Vec<&Series> {
        self.model.usage.of(key, 0..=u32::MAX).collect()
    }

    fn service(&self, stack: &StackView, name: &str, health: &Health) -> Html {
        let service = &stack.services[name];
        let key = ServiceKey::new(&stack.name, name);
        let usage = Plotted {
            series: self.series_of(&key),
            whole: None,
        };
        let (replicas, further_replicas) = self.replicas(stack, name, service);
        html! {
            tbody data-service=(name) data-name=(name) {
                tr.service {
                    // The style sheet hides the other rows while this element is closed.
                    th { details open[!self.place.service().is_empty()] { summary title=(name) { (name) } } }
                    td { (badge(health.tone, health.word)) }
                    td.short { (health.ready) " of " (health.wanted) }
                    td.wide { span.ports { @for port in service.ports.iter().take(PORTS) { (self.port(port)) } } }
                    (self.usage_cells(&usage))
                    td.actions {
                        a.button href=(self.link(&stack.name, Tab::Logs, name)) aria-label={ "Logs of " (name) } { "Logs" }
                        (self.service_buttons(stack, name, service))
                    }
                }
                (replicas)
                tr.about { td colspan="7" {
                    @if let Some(image) = &service.spec.compose.image { p { "Image " code { (image) } } }
                    @if let Some(text) = self.model.load.scaling.get(&key) { p { (prose(text)) } }
                    (further_replicas)
                } }
            }
        }
    }

    /// Returns the rows of the replicas that this page shows, and the links to the others.
    fn replicas(&self, stack: &StackView, name: &str, service: &ServiceView) -> (Html, Html) {
        let stack_health = StackHealth::of(stack);
        let tone = |view: &TaskView| Tone::of_task(&stack_health, service, view);
        let mut tasks = Vec::from_iter(service.tasks.values());
        let has_many = tasks.len() > FIRST_REPLICAS;
        tasks.sort_by_key(|view| {
            let sorts_last = has_many && tone(view) != Tone::Bad;
            (sorts_last, view.task.slot, view.task.created_at)
        });
        let (shown, links) = match has_many && self.place.service().is_empty() {
            true => (
                &tasks[..FIRST_REPLICAS],
                html! { p.pages { a href=(self.link(&stack.name, Tab::Overview, name)) { "Show all " (tasks.len()) " replicas" } } },
            ),
            false => self.page_of(&tasks),
        };
        let rows = html! { @for view in shown { (self.replica(name, view, tone(view))) } };
        (rows, links)
    }

    fn replica(&self, service: &str, view: &TaskView, tone: Tone) -> Html {
        let (task, text) = (&view.task, task_text::describe(view, self.now));
        let series = self
            .model
            .usage
            .of(&task.service, task.slot..=task.slot)
            .collect();
        let name = client::pick::replica_name(service, task.slot);
        let is_running = task
            .container()
            .is_some_and(|container| container.state == ContainerState::Running);
        let restarts = task.container().map_or(0, |container| container.restarts);
        let stack = &task.service.stack;
        let detail = Some(&text.detail)
            .filter(|detail| !detail.is_empty())
            .or(self.model.load.shares.get(&task.id));
        html! {
            tr.replica {
                th { a href={ (self.link(stack, Tab::Container, service)) "&slot=" (task.slot) } { (name) } }
                td colspan="2" { span.dot.(tone.name()) { (text.status) } @if let Some(detail) = detail { small { (prose(detail)) } } }
                td.wide.muted {
                    @if let Some(node) = self.model.nodes.get(&task.node) { "on " (node.name()) }
                    @if restarts > 0 { small { (restarts) @if restarts == 1 { " restart" } @else { " restarts" } } }
                }
                (self.usage_cells(&Plotted { series, whole: None }))
                td.actions {
                    @if is_running && !view.is_node_down && self.can(cluster::access::Role::Deploy, Some(stack)) {
                        a.button href={ (self.link(stack, Tab::Shell, service)) "&slot=" (task.slot) } aria-label={ "Shell in " (name) } { "Shell" }
                    }
                }
            }
        }
    }

    /// Returns a published port, as a link if the browser can reach it.
    fn port(&self, port: &PublishedPort) -> Html {
        let text = format!("{} → {}", port.host_port, port.target);
        html! {
            @match url(port, self.ui.site.host()) {
                Some(url) => a.tag href=(url) rel="noreferrer" target="_blank" title=(task_text::port(port)) { (text) },
                None => span.tag { (task_text::port(port)) },
            }
        }
    }
}

/// `remote` is the destination of ssh, if the engine is on another host.
fn url(port: &PublishedPort, remote: Option<&str>) -> Option<String> {
    let address = match (port.host_ip.filter(|ip| !ip.is_unspecified()), remote) {
        (Some(ip), Some(_)) if ip.is_loopback() => return None,
        (Some(ip), _) => std::net::SocketAddr::new(ip, port.host_port).to_string(),
        (None, remote) => {
            let remote: axum::http::uri::Authority = remote.unwrap_or("127.0.0.1").parse().ok()?;
            format!("{}:{}", remote.host(), port.host_port)
        }
    };
    let scheme = if port.target % 1_000 == 443 {
        "https"
    } else {
        "http"
    };
    (port.protocol == "tcp").then(|| format!("{scheme}://{address}/"))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_port_links_to_where_the_browser_finds_it() {
        for (ip, target, remote, expect) in [
            ("", 80, None, "http://127.0.0.1:9000/"),
            ("::1", 8443, None, "https://[::1]:9000/"),
            ("0.0.0.0", 80, Some("root@n1:2222"), "http://n1:9000/"),
            ("127.0.0.1", 80, Some("n1"), ""),
        ] {
            let port = PublishedPort {
                host_ip: ip.parse().ok(),
                host_port: 9000,
                protocol: "tcp".into(),
                target,
                slot: None,
            };
            assert_eq!(url(&port, remote).unwrap_or_default(), expect);
        }
    }
}
