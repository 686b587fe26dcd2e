//! Serves `/metrics`. Nothing is measured between two requests.

mod jobs;
mod problems;
mod routes;

use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::sync::atomic::AtomicU64;

use axum::Router;
use axum::routing::get;
use client::Site;
use client::engine::dirs::Dirs;
use cluster::view::{GroupView, TaskView};
use cluster::{NodeState, SourceView, State};
use prometheus_client::metrics::{counter::Counter, family::Family, gauge::Gauge};
use prometheus_client::registry::Registry;

use crate::limits::{SCRAPE_TIME, SCRAPES, SOURCES_WAIT};

/// The parts of an engine that metrics come from.
#[derive(Clone)]
pub(crate) struct Metrics {
    pub(crate) dirs: Dirs,
    pub(crate) agent: agent::NodeService,
    /// `None` on a worker.
    pub(crate) state: Option<manager::StateHandle>,
    /// `None` on a worker, and on a single machine.
    pub(crate) group: Option<manager::Group>,
    /// `None` on a single machine.
    pub(crate) identity: Option<api::SharedIdentity>,
}

impl Metrics {
    /// Never returns.
    pub(crate) async fn serve(self, address: SocketAddr) {
        let page = async move || {
            (
                [("content-type", "text/plain; version=0.0.4; charset=utf-8")],
                self.collect().await.text() + &routes::text(self.agent.route_metrics().await),
            )
        };
        let router = Router::new().route("/metrics", get(page));
        client::http::serve(
            client::http::bind(address, "metrics").await,
            router,
            SCRAPES,
            SCRAPE_TIME,
        )
        .await;
    }

    async fn collect(&self) -> Page {
        let mut page = Page::default();
        page.add(
            "build_info",
            "The version of orc",
            &[("version", env!("CARGO_PKG_VERSION"))],
            1.0,
        );
        self.add_containers(&mut page).await;
        page.add_disk(self.agent.space());
        if let Some(identity) = &self.identity {
            let expires = identity.get().status().expires_at.0 as f64 / 1e3;
            page.add(
                "certificate_expiry_timestamp_seconds",
                "When the certificate of this node expires",
                &[],
                expires,
            );
        }
        if let Some(group) = &self.group {
            page.add_group(&group.view(), group.is_leader());
        }
        let Some(state) = &self.state else {
            return page;
        };
        let list = async { Site::local(self.dirs.clone()).sources().await?.list().await };
        let sources = tokio::time::timeout(SOURCES_WAIT, list)
            .await
            .ok()
            .and_then(Result::ok);
        sources
            .iter()
            .flatten()
            .for_each(|source| page.add_source(source));
        self.add_problems(&mut page).await;
        let read = state.read(move |state| {
            page.add_state(state);
            page.add_jobs(state);
            page
        });
        read.await.unwrap_or_default()
    }

    async fn add_containers(&self, page: &mut Page) {
        let (stats, stacks) = (self.agent.stats_of_all().await, self.agent.stacks().await);
        let usages = BTreeMap::from_iter(stats.tasks.iter().map(|usage| (&usage.task, usage)));
        let tasks = stacks
            .iter()
            .flat_map(|stack| stack.services.values())
            .flat_map(|service| service.tasks.values());
        // During an update, two tasks have the same name. The series is that of the one that has started last.
        let mut tasks =
            Vec::from_iter(tasks.filter_map(|view| Some((view, view.task.container()?))));
        tasks.sort_by_key(|(_, container)| container.started_at);
        for (view, container) in tasks {
            page.add_container(
                view,
                container.restarts,
                usages.get(&view.task.id.to_string()).copied(),
            );
        }
    }
}

type Labels = Vec<(&'static str, String)>;

/// The help and the series of each metric. The names of counters end with `_total`.
#[derive(Default)]
struct Page(BTreeMap<&'static str, (&'static str, BTreeMap<Labels, f64>)>);

impl Page {
    fn add(
        &mut self,
        name: &'static str,
        help: &'static str,
        labels: &[(&'static str, &str)],
        value: f64,
    ) {
        let labels = labels
            .iter()
            .map(|(key, value)| (*key, (*value).to_owned()))
            .collect();
        self.0
            .entry(name)
            .or_insert((help, BTreeMap::new()))
            .1
            .insert(labels, value);
    }

    fn add_container(&mut self, view: &TaskView, restarts: u32, usage: Option<&api::node::Usage>) {
        let key = &view.task.service;
        let labels = [
            ("stack", key.stack.0.as_str()),
            ("service", &key.service),
            ("container", &view.container_name),
        ];
        let mut add = |name, help, value| self.add(name, help, &labels, value);
        add(
            "container_ready",
            "Whether the container runs, and is healthy if it has a check",
            view.task.is_ready().into(),
        );
        add(
            "container_restarts_total",
            "Restarts by the container's policy",
            restarts.into(),
        );
        let Some(usage) = usage else {
            return;
        };
        add(
            "container_cpu_seconds_total",
            "CPU time",
            usage.cpu_nanos as f64 / 1e9,
        );
        add(
            "container_memory_bytes",
            "Memory without inactive files",
            usage.memory_bytes as f64,
        );
        add(
            "container_processes",
            "Processes and threads",
            usage.pids as f64,
        );
        add(
            "container_network_received_bytes_total",
            "Bytes from networks",
            usage.received_bytes as f64,
        );
        add(
            "container_network_sent_bytes_total",
            "Bytes to networks",
            usage.sent_bytes as f64,
        );
        add(
            "container_disk_read_bytes_total",
            "Bytes from disks",
            usage.read_bytes as f64,
        );
        add(
            "container_disk_written_bytes_total",
            "Bytes to disks",
            usage.written_bytes as f64,
        );
        usage.memory_limit_bytes.inspect(|limit| {
            add(
                "container_memory_limit_bytes",
                "The memory limit",
                *limit as f64,
            )
        });
    }

    fn add_state(&mut self, state: &State) {
        self.add(
            "raft_applied_changes_total",
            "Changes of the state that this manager has applied",
            &[],
            state.index.0 as f64,
        );
        for (key, service) in state
            .services()
            .filter(|(_, service)| service.spec.one_off.is_none())
        {
            let labels = [("stack", key.stack.0.as_str()), ("service", &key.service)];
            let replicas = state.replicas(&key, service);
            self.add(
                "service_replicas_wanted",
                "Replicas that should run",
                &labels,
                replicas.wanted as f64,
            );
            self.add(
                "service_replicas_ready",
                "Replicas that are ready, or have completed",
                &labels,
                replicas.working() as f64,
            );
        }
        for node in state.nodes.values() {
            let labels = [
                ("node", node.name()),
                ("role", &node.member.role.to_string()),
            ];
            self.add(
                "node_ready",
                "Whether the node sends heartbeats",
                &labels,
                (node.state == NodeState::Ready).into(),
            );
            self.add(
                "node_disk_low",
                "Whether the node's disk is nearly full",
                &labels[..1],
                state.is_low_on_disk(node.id).into(),
            );
            self.add(
                "node_tasks",
                "Tasks on the node",
                &labels[..1],
                state.tasks_on(node.id).count() as f64,
            );
        }
    }

    fn add_disk(&mut self, space: agent::Space) {
        for (name, help, value) in [
            (
                "node_disk_size_bytes",
                "The size of the disk with this node's data directory",
                space.bytes,
            ),
            (
                "node_disk_free_bytes",
                "The free space on that disk",
                space.free_bytes,
            ),
            (
                "node_disk_free_inodes",
                "The files that can still be created on that disk",
                space.free_inodes,
            ),
        ] {
            self.add(name, help, &[], value as f64);
        }
    }

    fn add_group(&mut self, group: &GroupView, is_leader: bool) {
        self.add(
            "raft_is_leader",
            "Whether this manager is the leader",
            &[],
            is_leader.into(),
        );
        self.add(
            "raft_has_leader",
            "Whether this manager reaches a leader",
            &[],
            group.reachable_leader().is_some().into(),
        );
        self.add(
            "raft_leader_start_timestamp_seconds",
            "When the leader last changed",
            &[],
            group.leader_since.0 as f64 / 1e3,
        );
        self.add(
            "raft_voters",
            "Managers that vote",
            &[],
            group.voters().count() as f64,
        );
        // Only the leader hears from all others.
        if is_leader {
            self.add(
                "raft_voters_ready",
                "Voters that respond",
                &[],
                group.voters().filter(|node| group.is_ready(*node)).count() as f64,
            );
        }
    }

    fn add_source(&mut self, source: &SourceView) {
        let labels = [("source", source.name.as_str())];
        self.add(
            "source_reachable",
            "Whether the last check of the source has worked",
            &labels,
            source.check.error.is_empty().into(),
        );
        self.add(
            "source_check_timestamp_seconds",
            "When the source was last checked",
            &labels,
            source.check.at_ms as f64 / 1e3,
        );
        for (name, stack) in &source.stacks {
            let labels = [
                labels[0],
                ("stack", &name.0),
                ("state", &stack.state.to_string()),
            ];
            self.add(
                "source_stack_state",
                "The state of a Git-managed stack, as in `orc git ls`",
                &labels,
                1.0,
            );
        }
    }

    fn text(self) -> String {
        let mut text = String::new();
        for (name, (help, series)) in self.0 {
            let (mut registry, mut part) = (Registry::with_prefix("orc"), String::new());
            let (counters, gauges) = <(
                Family<Labels, Counter<f64, AtomicU64>>,
                Family<Labels, Gauge<f64, AtomicU64>>,
            )>::default();
            let stem = name.strip_suffix("_total");
            for (labels, value) in series {
                match stem {
                    Some(_) => counters.get_or_create(&labels).inc_by(value),
                    None => gauges.get_or_create(&labels).set(value),
                };
            }
            match stem {
                Some(stem) => registry.register(stem, help, counters),
                None => registry.register(name, help, gauges),
            }
            // Writing to a string cannot fail.
            let _ = prometheus_client::encoding::text::encode_registry(&mut part, &registry);
            // The crate writes OpenMetrics, whose comments name a counter without its suffix. Not all tools read that.
            text += &part.replace("{} ", " ").replace(
                &format!(" orc_{} ", stem.unwrap_or(name)),
                &format!(" orc_{name} "),
            );
        }
        text
    }
}
