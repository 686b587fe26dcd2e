//! The pages of a stack: its heading, and its services with their replicas.

use client::task_text::{self, span};
use cluster::view::{PublishedPort, ServiceView, StackView, TaskView};
use cluster::{ContainerState, ServiceKey, SourceView, short_commit};
use maud::{Markup, html};

use super::health::{Health, Tone};
use super::offers::Action;
use super::parts::{badge, prose};
use super::plot::Plotted;
use super::{Tab, View};
use crate::limits::{FIRST_REPLICAS, LOG_TASKS};

impl View<'_> {
    pub(super) fn stack(&self, stack: &StackView) -> Markup {
        let stacks = vec![(
            stack,
            Health::of_all(stack, self.model.problems(), self.now),
        )];
        let sum = Health::sum(&stacks[0].1);
        let is_crowded = self.place.service().is_empty()
            && stack
                .services
                .values()
                .map(|service| service.tasks.len())
                .sum::<usize>()
                > LOG_TASKS;
        let mut tasks = stack
            .services
            .values()
            .flat_map(|service| service.tasks.values())
            .peekable();
        let is_confined = tasks.peek().is_some() && tasks.all(|view| view.task.spec.is_confined());
        html! {
            header.title {
                h1 { (stack.name) } (badge(sum.tone, sum.word)) span.muted { (sum.ready) " of " (sum.wanted) " replicas ready" }
                @if is_confined { span.tag title="Its containers have no access to their host." { "confined" } }
                @if self.place.tab == Tab::Overview { div.actions { (self.stack_buttons(stack)) } }
            }
            div { @if let Some(source) = self.model.source_of(&stack.name) { (self.commit(stack, source)) } }
            (self.tabs())
            @match self.place.tab {
                Tab::Overview => { (self.problems(&stacks)) (self.services(stack, &stacks[0].1)) }
                Tab::Jobs => (self.jobs()),
                Tab::Volumes => (self.volumes()),
                Tab::Logs => @if is_crowded { p.muted { "Showing logs from " (LOG_TASKS) " containers. Select a service to see the others." } },
                Tab::Revisions => (self.revisions(stack)),
                Tab::Container => (self.container(stack)),
                Tab::Backups => (self.backups(stack)),
                Tab::Audit => (self.audit_log()),
                Tab::Routes | Tab::Nodes | Tab::Shell => {}
            }
        }
    }

    fn commit(&self, stack: &StackView, source: &SourceView) -> Markup {
        let Some((followed, commit)) = source.stacks.get(&stack.name).zip(source.commit.as_ref())
        else {
            return html! {};
        };
        let effect = "Checks the source for new commits now. A commit that was rejected or rolled back is tried again.";
        html! {
            div.card.commit {
                (badge(Tone::of_sync(followed.state), &followed.state.to_string()))
                div {
                    p { code { (short_commit(&commit.id)) } " " strong { (commit.subject) } }
                    p.muted {
                        (commit.author) " · source " (source.preview.as_ref().map_or(&source.name, |it| &it.source))
                        @if let Some((running, since)) = &followed.running { " · running " (short_commit(running)) " for " (span(self.now, *since)) }
                        @if followed.is_watched { " · watching for crashes" }
                        @if !followed.detail.is_empty() { " · " (prose(&followed.detail)) }
                    }
                    (super::previews::failed_build(&stack.name, followed))
                    @if let Some(preview) = &source.preview { (self.preview_origin(source, preview)) }
                }
                (self.button(&Action { kind: "sync", label: "Sync", stack: &stack.name.0, name: &source.name, effect, ..Action::default() }))
            }
        }
    }

    fn services(&self, stack: &StackView, services: &[(&String, Health)]) -> Markup {
        let only = self.place.service();
        let chosen = Vec::from_iter(
            services
                .iter()
                .filter(|(name, _)| self.place.shows_service(name)),
        );
        let series = chosen.iter().flat_map(|(name, _)| {
            self.model
                .usage
                .of(&ServiceKey::new(&stack.name, name), 0..=u32::MAX)
        });
        let usage = Plotted {
            series: series.collect(),
            whole: None,
        };
        let (shown, pages) = self.page_of(&chosen);
        html! {
            section #graph { (self.graph(stack, services)) }
            section #usage { div.card { (self.charts(&usage)) (self.recording_note()) } }
            section #routes { (self.routes()) }
            section #previews { (self.previews(Some(&stack.name))) }
            section #services {
                @if !only.is_empty() { p.muted { "Only " code { (only) } " is shown. " a href=(self.link(&stack.name, Tab::Overview, "")) { "Show all services" } } }
                @for (name, health) in shown { (self.service(stack, name, &stack.services[*name], health)) }
                (pages)
            }
        }
    }

    fn service(
        &self,
        stack: &StackView,
        name: &str,
        service: &ServiceView,
        health: &Health,
    ) -> Markup {
        let stack_health = cluster::health::StackHealth::of(stack);
        let tone = |view: &TaskView| Tone::of_task(&stack_health, service, view);
        let mut tasks = Vec::from_iter(service.tasks.values());
        tasks.sort_by_key(|view| {
            (
                tone(view) != Tone::Bad && service.tasks.len() > FIRST_REPLICAS,
                view.task.slot,
                view.task.created_at,
            )
        });
        let (shown, rest) = match tasks
            .get(..FIRST_REPLICAS)
            .filter(|first| self.place.service().is_empty() && first.len() < tasks.len())
        {
            Some(first) => (
                first,
                html! { nav.pages { a href=(self.link(&stack.name, Tab::Overview, name)) { "Show all " (tasks.len()) " replicas" } } },
            ),
            None => self.page_of(&tasks),
        };
        let scaling = self
            .model
            .load
            .scaling
            .get(&ServiceKey::new(&stack.name, name));
        html! {
            article.card.service data-service=(name) {
                header {
                    h3 { (name) } (badge(health.tone, health.word)) span { (health.ready) " of " (health.wanted) }
                    span.ports { @for port in service.ports.iter().take(4) { (self.port(port)) } }
                    span.muted.wide.facts { (service.spec.compose.image.as_deref().unwrap_or_default()) }
                    div.actions {
                        a.button href=(self.link(&stack.name, Tab::Logs, name)) aria-label={ "Logs of " (name) } { "Logs" }
                        (self.service_buttons(stack, name, service))
                    }
                }
                p.note { @if let Some(text) = scaling { (prose(text)) } }
                @if !shown.is_empty() {
                    table {
                        thead { tr { th { "Replica" } th.state { "State" } th.wide { "Node" } th.wide { "Restarts" } th.usage { "CPU" } th.usage.memory { "Memory" } td.actions {} } }
                        tbody { @for view in shown { (self.replica(name, view, tone(view))) } }
                    }
                }
                (rest)
            }
        }
    }

    fn replica(&self, service: &str, view: &TaskView, tone: Tone) -> Markup {
        let (task, text) = (&view.task, task_text::describe(view, self.now));
        let series = self
            .model
            .usage
            .of(&task.service, task.slot..=task.slot)
            .collect();
        let name = client::pick::replica_name(service, task.slot);
        let is_running = task
            .container()
            .is_some_and(|own| own.state == ContainerState::Running);
        let stack = &task.service.stack;
        let detail = Some(&text.detail)
            .filter(|detail| !detail.is_empty())
            .or(self.model.load.shares.get(&task.id));
        html! {
            tr {
                th { a href={ (self.link(stack, Tab::Container, service)) "&slot=" (task.slot) } { (name) } }
                td { span.dot.(tone.class()) { (text.status) } @if let Some(detail) = detail { small { (prose(detail)) } } }
                td.wide { (self.model.nodes.get(&task.node).map_or("", cluster::Node::name)) }
                td.wide { (task.container().map_or(0, |container| container.restarts)) }
                (self.usage_cells(&Plotted { series, whole: None }))
                td.actions {
                    @if is_running && !view.is_node_down && self.can(cluster::access::Role::Deploy, Some(stack)) {
                        a href={ (self.link(stack, Tab::Shell, service)) "&slot=" (task.slot) } aria-label={ "Shell in " (name) } { "Shell" }
                    }
                }
            }
        }
    }

    /// Returns a published port, as a link if the browser can reach it.
    fn port(&self, port: &PublishedPort) -> Markup {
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
