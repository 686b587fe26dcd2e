//! A thread that serves connections. It owns all state that requests change, so they need no lock.

use std::cell::{Cell, RefCell};
use std::collections::HashMap;
use std::io;
use std::net::{IpAddr, SocketAddr};
use std::rc::Rc;
use std::sync::Arc;
use std::thread::JoinHandle;

use bytes::Bytes;
use http::StatusCode;
use hyper_util::server::conn::auto;
use tokio::runtime::{Builder, LocalOptions};
use tokio::sync::{Notify, mpsc, oneshot, watch};
use tokio::time::Instant;
use tokio_rustls::TlsAcceptor;

use crate::access_log::AccessLog;
use crate::balance::Balancer;
use crate::failures::{Series, Throttle};
use crate::limits::{Limits, PASSWORD_THREADS};
use crate::pool::Pool;
use crate::routing::Routing;
use crate::rule::Rule;
use crate::server::Accepted;
use crate::table::{Action, Auth, Backend, Maintenance, Protocol, Target};
use crate::{Counters, connection};

pub(crate) enum Command {
    Serve(Accepted),
    Use(Arc<Routing>, oneshot::Sender<()>),
    Count(oneshot::Sender<Vec<(String, Counters)>>),
    /// Makes each response the last of its HTTP/1.1 connection.
    Stop,
    /// Closes each connection as soon as it has no request.
    Close,
}

pub(crate) struct Worker {
    /// The limits without the timeouts of the table.
    default_limits: Limits,
    limits: Cell<Limits>,
    pub(crate) tls: TlsAcceptor,
    pub(crate) http: auto::Builder<LocalExecutor>,
    pub(crate) access_log: AccessLog,
    /// Limits the lines about errors that belong to no route.
    pub(crate) error_log: Throttle,
    pub(crate) view: RefCell<View>,
    pub(crate) table_changed: Notify,
    pub(crate) is_stopping: Cell<bool>,
    pub(crate) closing: watch::Sender<bool>,
}

/// The current table, with the worker's state for it.
#[derive(Default)]
pub(crate) struct View {
    pub(crate) routing: Arc<Routing>,
    /// One site for each of [`Routing::rules`].
    pub(crate) sites: Vec<Rc<Site>>,
    /// The pools by their address, and by whether they use TLS.
    pools: HashMap<(SocketAddr, bool), Rc<Pool>>,
}

/// A rule in one worker. Requests hold this instead of the rule, whose reference count all processors would compete for.
pub(crate) struct Site {
    pub(crate) rule: Arc<Rule>,
    pub(crate) state: Rc<RouteState>,
    /// See [`crate::table::Route::page`].
    pub(crate) page: Option<Arc<str>>,
    /// The page for each status and message so far. Responses share them, because a slow client keeps its own for long.
    pub(crate) filled_pages: RefCell<HashMap<(StatusCode, String), Bytes>>,
}

/// The state of a route that passes from table to table.
#[derive(Default)]
pub(crate) struct RouteState {
    pub(crate) backends: Balancer,
    pub(crate) logins: Balancer,
    pub(crate) counters: RefCell<Counters>,
    pub(crate) failures: Series,
    /// The backend of the last error in [`Counters::errors`].
    pub(crate) failed_backend: RefCell<Option<Rc<Pool>>>,
    pub(crate) error_log: Throttle,
    /// The number of requests that wait for a backend.
    pub(crate) held: Cell<usize>,
    pub(crate) is_removed: Cell<bool>,
    pub(crate) maintenance: RefCell<Option<Arc<Maintenance>>>,
    maintenance_changed: Notify,
}

impl RouteState {
    /// Returns whether maintenance mode keeps a client away.
    pub(crate) fn excludes(&self, client: IpAddr) -> bool {
        let mode = self.maintenance.borrow();
        mode.as_ref()
            .is_some_and(|mode| !mode.allow.iter().any(|subnet| subnet.contains(&client)))
    }

    /// Waits until it does.
    pub(crate) async fn exclusion(&self, client: IpAddr) {
        while !self.excludes(client) {
            self.maintenance_changed.notified().await;
        }
    }

    fn set_maintenance(&self, mode: Option<&Arc<Maintenance>>) {
        if self.maintenance.replace(mode.cloned()).as_ref() != mode {
            self.maintenance_changed.notify_waiters();
        }
    }

    /// Returns whether the last errors came from a replica that has left, so that they say nothing about the others.
    pub(crate) fn has_lost_failed_backend(&self) -> bool {
        let backend = self.failed_backend.borrow();
        backend
            .as_ref()
            .is_some_and(|pool| pool.left_at.get().is_some())
    }
}

/// Runs hyper's tasks on the worker's thread.
#[derive(Clone)]
pub(crate) struct LocalExecutor;

impl<F: Future + 'static> hyper::rt::Executor<F> for LocalExecutor {
    fn execute(&self, future: F) {
        tokio::task::spawn_local(future);
    }
}

/// Starts a worker. It closes its connections and exits when the sender is dropped.
pub(crate) async fn start(
    limits: Limits,
    tls: TlsAcceptor,
    access_log: AccessLog,
) -> io::Result<(mpsc::UnboundedSender<Command>, JoinHandle<()>)> {
    // The limit of connections bounds the queue.
    let (sender, commands) = mpsc::unbounded_channel();
    let (report, started) = oneshot::channel();
    let run = move || {
        let runtime = Builder::new_current_thread()
            .enable_all()
            .max_blocking_threads(PASSWORD_THREADS)
            .build_local(LocalOptions::default());
        let runtime = match runtime {
            Ok(runtime) => runtime,
            Err(error) => return drop(report.send(Err(error))),
        };
        let _ = report.send(Ok(()));
        let worker = Rc::new(Worker {
            default_limits: limits,
            limits: Cell::new(limits),
            error_log: Throttle::default(),
            tls,
            http: connection::builder(),
            access_log,
            view: RefCell::default(),
            table_changed: Notify::new(),
            is_stopping: Cell::new(false),
            closing: watch::Sender::new(false),
        });
        runtime.block_on(worker.obey(commands));
    };
    let thread = std::thread::Builder::new().name("worker".into());
    let thread = thread.spawn(run)?;
    started.await.map_err(io::Error::other)??;
    Ok((sender, thread))
}

impl Worker {
    pub(crate) fn limits(&self) -> Limits {
        self.limits.get()
    }

    async fn obey(self: Rc<Self>, mut commands: mpsc::UnboundedReceiver<Command>) {
        while let Some(command) = commands.recv().await {
            match command {
                // An error means that the client has already left.
                Command::Serve(accepted) => drop(connection::spawn(&self, accepted)),
                Command::Use(routing, done) => {
                    let front = &routing.table.settings.front;
                    self.limits.set(self.default_limits.with(front));
                    self.view.replace(self.next_view(routing));
                    self.table_changed.notify_waiters();
                    let _ = done.send(());
                }
                Command::Count(reply) => drop(reply.send(self.counters())),
                Command::Stop => self.is_stopping.set(true),
                Command::Close => drop(self.closing.send_replace(true)),
            }
        }
    }

    fn counters(&self) -> Vec<(String, Counters)> {
        let used = |site: &Rc<Site>| {
            let mut counters = site.state.counters.borrow().clone();
            counters.failures = site.state.failures.recent(Instant::now());
            if site.state.has_lost_failed_backend() {
                counters.errors = None;
            }
            (counters.requests > 0).then(|| (site.rule.id.clone(), counters))
        };
        self.view.borrow().sites.iter().filter_map(used).collect()
    }

    /// Moves the state of remaining routes and backends into a new view, and retires the rest.
    fn next_view(&self, routing: Arc<Routing>) -> View {
        let mut old = self.view.take();
        let states = old.sites.iter().map(|site| (&site.rule.id, &site.state));
        let mut states = HashMap::<_, _>::from_iter(states);
        let mut pools = HashMap::with_capacity(old.pools.len());
        let mut pool = |target: &Target, backend: &Backend| {
            let address = SocketAddr::new(backend.address, target.port);
            let key = (address, target.protocol == Protocol::Https);
            let create = || Pool::new(address, key.1, self.limits().backend_idle);
            let take = || old.pools.remove(&key).unwrap_or_else(create);
            let pool: &Rc<Pool> = pools.entry(key).or_insert_with(take);
            pool.replica.borrow_mut().clone_from(&backend.replica);
            pool.clone()
        };
        let site = |rule: &Arc<Rule>| {
            let state: Rc<RouteState> = states.remove(&rule.id).cloned().unwrap_or_default();
            let targets = match &rule.route.action {
                Action::Forward(targets) => targets.as_slice(),
                Action::Redirect(_) => &[],
            };
            let login = rule.route.auth.as_ref().and_then(login_target);
            state.backends.set(targets, &routing.table, &mut pool);
            state
                .logins
                .set(login.as_slice(), &routing.table, &mut pool);
            state.set_maintenance(routing.table.maintenance_of(&rule.route));
            let page = rule.route.page.as_ref();
            let page = page.and_then(|id| routing.table.pages.get(id)).cloned();
            let rule = rule.clone();
            Rc::new(Site {
                rule,
                state,
                page,
                filled_pages: RefCell::default(),
            })
        };
        let sites = routing.rules.iter().map(site).collect();
        for state in states.into_values() {
            state.is_removed.set(true);
            state.backends.set(&[], &routing.table, &mut pool);
            state.logins.set(&[], &routing.table, &mut pool);
        }
        old.pools.values().for_each(|pool| pool.retire());
        View {
            routing,
            sites,
            pools,
        }
    }
}

fn login_target(auth: &Auth) -> Option<Target> {
    let Auth::Forward { service, port, .. } = auth else {
        return None;
    };
    Some(Target {
        service: service.clone(),
        port: *port,
        protocol: Protocol::Http1,
        share: 1,
    })
}
