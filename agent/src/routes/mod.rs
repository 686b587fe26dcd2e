//! Keeps the proxies of this node up to date. There are two of them only while one replaces the other.
//!
//! ```text
//! core ──plan──► run ──table──► serve ──link──► proxy
//!                 ▲
//!              secrets: from the disk, or else from a manager
//! ```

pub(crate) mod listeners;
mod secrets;
mod table;

use std::collections::BTreeMap;
use std::io;
use std::path::PathBuf;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use cluster::routes::{Errors, Orders, ProxyStatus, Responses, Traffic};
use cluster::{TaskId, Version};
use host_ops::abilities::Abilities;
use proxy::{Counters, Link, Problem};
use tokio::net::{UnixListener, UnixStream};
use tokio::sync::{mpsc, oneshot, watch};
use tokio::task::JoinSet;
use tonic::transport::Channel;

use self::secrets::Secrets;
use self::table::Built;
use crate::core::RoutePlan;
use crate::limits::{ORDERS_WAIT, ROUTE_FAILURES, ROUTE_SECRETS_PAUSE};

/// The counters of each route.
pub type RouteCounters = BTreeMap<String, Counters>;

/// The routes of this node, and the links to its proxies.
pub(crate) struct Proxies {
    pub(crate) abilities: Abilities,
    pub(crate) listeners: listeners::Listeners,
    plan: watch::Sender<Arc<RoutePlan>>,
    /// `None` before the first plan, so that an adopted proxy keeps its table.
    built: watch::Sender<Option<Arc<Built>>>,
    links: watch::Sender<BTreeMap<TaskId, Linked>>,
    /// The last counters of each proxy. `None` has the sum of those that have exited, so that no sum ever falls.
    counters: Mutex<BTreeMap<Option<TaskId>, RouteCounters>>,
    stopped: watch::Receiver<bool>,
}

/// A proxy that has accepted a table.
struct Linked {
    version: Version,
    problems: Vec<Problem>,
    /// Asks for a fresh entry in [`Proxies::counters`].
    count: mpsc::UnboundedSender<oneshot::Sender<()>>,
}

impl Proxies {
    pub(crate) fn new(abilities: Abilities, stopped: watch::Receiver<bool>) -> Arc<Self> {
        Arc::new(Self {
            abilities,
            listeners: Default::default(),
            plan: watch::Sender::default(),
            built: watch::Sender::default(),
            links: watch::Sender::default(),
            counters: Mutex::default(),
            stopped,
        })
    }

    pub(crate) fn set_plan(&self, plan: Arc<RoutePlan>) {
        self.plan.send_replace(plan);
    }

    /// Turns plans into tables until the agent stops. While the secrets of new orders are on their way, the old orders get
    /// the new addresses.
    pub(crate) fn run(
        self: Arc<Self>,
        directory: PathBuf,
        manager: Channel,
    ) -> impl Future<Output = ()> {
        let (mut plans, mut stopped) = (self.plan.subscribe(), self.stopped.clone());
        async move {
            let (mut secrets, mut loading) = (
                Secrets::new(directory, manager),
                JoinSet::<(Arc<Orders>, _)>::new(),
            );
            let (mut asked, mut built) = (None, None::<Built>);
            loop {
                tokio::select! {
                    _ = plans.changed() => {}
                    Some(Ok((orders, loaded))) = loading.join_next() => {
                        secrets = loaded;
                        built = Some(Built::of(&orders, &secrets, built.as_ref()));
                        if !secrets.is_complete {
                            loading.spawn(secrets.clone().load(orders, ROUTE_SECRETS_PAUSE));
                        }
                    }
                    _ = stopped.wait_for(|stopped| *stopped) => return,
                }
                let plan = plans.borrow_and_update().clone();
                if asked.replace(plan.orders.clone()).as_ref() != Some(&plan.orders) {
                    loading = JoinSet::new();
                    loading.spawn(
                        secrets
                            .clone()
                            .load(plan.orders.clone(), Default::default()),
                    );
                }
                if let Some(built) = &built {
                    self.built
                        .send_replace(Some(Arc::new(built.with_addresses(&plan))));
                }
            }
        }
    }

    /// Sends each table to the proxy behind a socket, until the agent stops.
    pub(crate) async fn serve(&self, task: TaskId, listener: UnixListener) {
        let each = async {
            while let Ok((stream, _)) = listener.accept().await {
                if let Err(error) = self.follow(task, stream).await {
                    tracing::warn!(%task, "cannot send the routes to the proxy: {error}");
                }
                self.links.send_modify(|links| drop(links.remove(&task)));
            }
        };
        let mut stopped = self.stopped.clone();
        tokio::select! {
            () = each => {}
            _ = stopped.wait_for(|stopped| *stopped) => {}
        }
    }

    async fn follow(&self, task: TaskId, stream: UnixStream) -> io::Result<()> {
        let (mut link, mut tables) = (Link::accept(stream).await?, self.built.subscribe());
        let (count, mut questions) = mpsc::unbounded_channel::<oneshot::Sender<()>>();
        tables.mark_changed();
        loop {
            tokio::select! {
                _ = tables.changed() => {
                    let Some(built) = tables.borrow_and_update().clone() else { continue };
                    let problems = link.apply(&built.table).await?;
                    let linked = Linked { version: built.version, problems, count: count.clone() };
                    self.links.send_modify(|links| drop(links.insert(task, linked)));
                }
                Some(done) = questions.recv() => {
                    let counters = link.counters().await?;
                    self.known_counters().insert(Some(task), counters);
                    let _ = done.send(());
                }
                () = link.closed() => return Ok(()),
            }
        }
    }

    /// Notes that a proxy has exited.
    pub(crate) fn forget(&self, task: TaskId) {
        self.links.send_modify(|links| drop(links.remove(&task)));
        let mut known = self.known_counters();
        let mut last = known.remove(&Some(task));
        for counters in last.iter_mut().flat_map(BTreeMap::values_mut) {
            (counters.failures, counters.errors) = (None, None);
        }
        add_all(known.entry(None).or_default(), last.iter());
    }

    fn known_counters(&self) -> MutexGuard<'_, BTreeMap<Option<TaskId>, RouteCounters>> {
        self.counters.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Returns the counters of the routes that exist.
    pub(crate) async fn counters(&self) -> RouteCounters {
        let ask = |linked: &Linked| {
            let (done, answered) = oneshot::channel();
            linked.count.send(done).ok().map(|()| answered)
        };
        let answers = Vec::from_iter(self.links.borrow().values().filter_map(ask));
        // A proxy that does not answer counts with its last values.
        let _ = tokio::time::timeout(ORDERS_WAIT, futures_util::future::join_all(answers)).await;
        let (orders, mut known) = (self.plan.borrow().orders.clone(), self.known_counters());
        for own in known.values_mut() {
            own.retain(|id, _| orders.routes.contains_key(id));
        }
        let mut sums = RouteCounters::new();
        add_all(&mut sums, known.values());
        sums
    }

    /// Returns the status, after a short wait until every proxy has at least this version.
    pub(crate) async fn status(&self, version: Version) -> ProxyStatus {
        let oldest = |links: &BTreeMap<TaskId, Linked>| {
            links
                .values()
                .map(|own| own.version)
                .min()
                .unwrap_or_default()
        };
        let mut links = self.links.subscribe();
        let _ = tokio::time::timeout(
            ORDERS_WAIT,
            links.wait_for(|links| oldest(links) >= version),
        )
        .await;
        let counters = self.counters().await;
        let failures = counters
            .iter()
            .filter_map(|(id, own)| Some((id.clone(), failure_text(own)?)));
        let traffic = counters.iter().map(|(id, own)| {
            let (requests, errors) = (own.requests, own.statuses[4]);
            (id.clone(), Traffic { requests, errors })
        });
        let responses = counters
            .iter()
            .map(|(id, counters)| (id.clone(), responses(counters)));
        let built = self.built.borrow().clone().unwrap_or_default();
        let links = links.borrow();
        let problems = links
            .values()
            .flat_map(|own| own.problems.clone())
            .map(|problem| match problem {
                Problem::Route { id, reason } => (id, reason),
                Problem::Certificate { name, reason } => {
                    (name, format!("the certificate cannot be used: {reason}"))
                }
            });
        ProxyStatus {
            version: oldest(&links),
            traffic: traffic.collect(),
            responses: responses.collect(),
            problems: failures
                .chain(problems)
                .chain(built.problems.clone())
                .collect(),
            expiries: built
                .certificates
                .iter()
                .filter_map(|(host, own)| Some((host.clone(), own.expires_at?)))
                .collect(),
            lowest_port: self.abilities.lowest_port,
            ..ProxyStatus::default()
        }
    }
}

fn responses(counters: &Counters) -> Responses {
    Responses {
        worked_at: counters.worked_at_ms.map(cluster::Timestamp),
        errors: counters.errors.map(|errors| Errors {
            count: errors.count,
            first_at: cluster::Timestamp(errors.first_at_ms),
            last_at: cluster::Timestamp(errors.last_at_ms),
        }),
    }
}

/// Describes the failures of a route's backends, if they are repeated.
fn failure_text(counters: &Counters) -> Option<String> {
    let recent = counters
        .failures
        .as_ref()
        .filter(|recent| recent.count >= ROUTE_FAILURES)?;
    Some(format!(
        "requests to `{}` keep failing with status {}: {} (see `orc route logs`)",
        recent.replica, recent.status, recent.cause
    ))
}

fn add_all<'a>(sums: &mut RouteCounters, all: impl Iterator<Item = &'a RouteCounters>) {
    for (id, counters) in all.flatten() {
        sums.entry(id.clone()).or_default().add(counters);
    }
}
