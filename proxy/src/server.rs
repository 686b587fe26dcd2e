//! Starts the workers, gives them connections and tables, and stops them.

use std::collections::BTreeMap;
use std::convert::Infallible;
use std::io;
use std::net::{IpAddr, SocketAddr, TcpStream};
use std::pin::pin;
use std::sync::Arc;
use std::thread::JoinHandle;

use tokio::net::TcpListener;
use tokio::sync::{Notify, OwnedSemaphorePermit, Semaphore, mpsc, oneshot, watch};
use tokio::task::spawn_blocking;
use tokio::time::timeout;

use crate::access_log::AccessLog;
use crate::limits::{ACCEPT_PAUSE, BACKLOG, Limits};
use crate::routing::Routing;
use crate::worker::{self, Command};
use crate::{Config, Counters, Problem, Table, link, tls};

pub(crate) struct Server {
    limits: Limits,
    workers: Vec<Handle>,
    routing: watch::Sender<Arc<Routing>>,
    /// Has a permit for each further connection.
    room: Arc<Semaphore>,
    has_table: Notify,
}

struct Handle {
    commands: mpsc::UnboundedSender<Command>,
    /// Has one more reference for each connection of the worker.
    load: Arc<()>,
}

/// A new connection on its way to a worker.
pub(crate) struct Accepted {
    pub(crate) stream: TcpStream,
    pub(crate) address: IpAddr,
    pub(crate) port: Port,
    pub(crate) slot: Slot,
}

/// The listener at which a connection has arrived.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Port {
    Http,
    Https,
    Health,
}

/// Counts a connection until it is dropped.
pub(crate) struct Slot {
    _permit: OwnedSemaphorePermit,
    _load: Arc<()>,
}

fn listen(socket: std::net::TcpListener) -> io::Result<TcpListener> {
    socket.set_nonblocking(true)?;
    rustix::net::listen(&socket, BACKLOG)?;
    TcpListener::from_std(socket)
}

/// Runs a proxy until `stop` completes and the open requests have finished.
pub(crate) async fn serve(config: Config, limits: Limits, stop: impl Future) -> io::Result<()> {
    let (access_log, log_thread) = AccessLog::start(config.access_log)?;
    let mut threads = vec![log_thread];
    let mut server = Server {
        limits,
        workers: Vec::new(),
        routing: watch::Sender::default(),
        room: Arc::new(Semaphore::new(limits.connections as usize)),
        has_table: Notify::new(),
    };
    let tls = tls::acceptor(server.routing.subscribe())?;
    for access_log in std::iter::repeat_n(access_log, limits.workers) {
        let (commands, thread) = worker::start(limits, tls.clone(), access_log).await?;
        let load = Arc::default();
        server.workers.push(Handle { commands, load });
        threads.push(thread);
    }
    let serve = async {
        let mut stop = pin!(stop);
        tokio::select! {
            () = server.has_table.notified() => {}
            _ = &mut stop => return io::Result::Ok(()),
        }
        // The container's own health check asks for HTTP, so that port opens last.
        let (health, https) = (listen(config.health)?, listen(config.https)?);
        let http = listen(config.http)?;
        tokio::select! {
            never = server.accept(&http, &https, &health) => match never {},
            _ = stop => {}
        }
        drop(health);
        server.drain(http, https).await;
        Ok(())
    };
    // The link stays during the drain, because waiting requests need new tables.
    tokio::select! {
        never = link::follow(&config.engine_socket, &server) => match never {},
        result = serve => result?,
    }
    drop(server);
    let join = || threads.into_iter().try_for_each(JoinHandle::join);
    let joined = spawn_blocking(join).await?;
    joined.map_err(|_| io::Error::other("a thread has panicked"))
}

impl Server {
    /// Derives a table from the current one, and waits until all workers use it.
    pub(crate) async fn update(
        &self,
        next: impl FnOnce(&Table) -> Table,
    ) -> io::Result<Vec<Problem>> {
        let old = self.routing.borrow().clone();
        let table = next(&old.table);
        // Parsing many keys must not delay new connections.
        let new = Arc::new(spawn_blocking(move || old.next(table)).await?);
        self.routing.send_replace(new.clone());
        self.ask(|done| Command::Use(new.clone(), done)).await;
        self.has_table.notify_one();
        Ok(new.problems.clone())
    }

    pub(crate) async fn counters(&self) -> BTreeMap<String, Counters> {
        let mut sums = BTreeMap::<_, Counters>::new();
        for (id, counters) in self.ask(Command::Count).await.into_iter().flatten() {
            sums.entry(id).or_default().add(&counters);
        }
        sums
    }

    fn send_all(&self, mut command: impl FnMut() -> Command) {
        for worker in &self.workers {
            // Workers run until the server is dropped.
            let _ = worker.commands.send(command());
        }
    }

    async fn ask<T>(&self, command: impl Fn(oneshot::Sender<T>) -> Command) -> Vec<T> {
        let (mut pending, mut answers) = (Vec::new(), Vec::new());
        self.send_all(|| {
            let (sender, receiver) = oneshot::channel();
            pending.push(receiver);
            command(sender)
        });
        for receiver in pending {
            answers.extend(receiver.await);
        }
        answers
    }

    async fn accept(
        &self,
        http: &TcpListener,
        https: &TcpListener,
        health: &TcpListener,
    ) -> Infallible {
        loop {
            let permit = self.room.clone().acquire_owned().await;
            let permit = permit.expect("the semaphore is never closed");
            let (accepted, port) = tokio::select! {
                accepted = http.accept() => (accepted, Port::Http),
                accepted = https.accept() => (accepted, Port::Https),
                accepted = health.accept() => (accepted, Port::Health),
            };
            match accepted.and_then(|(stream, peer)| Ok((stream.into_std()?, peer))) {
                Ok(connection) => self.assign(connection, port, permit),
                Err(error) if error.kind() == io::ErrorKind::ConnectionAborted => {}
                Err(error) => {
                    tracing::warn!("cannot accept a connection: {error}");
                    // The listener stays readable, and no event says that a descriptor is free again.
                    tokio::time::sleep(ACCEPT_PAUSE).await;
                }
            }
        }
    }

    /// Gives a connection to the worker that has the fewest. The kernel's own choice would be uneven for few clients.
    fn assign(
        &self,
        (stream, peer): (TcpStream, SocketAddr),
        port: Port,
        permit: OwnedSemaphorePermit,
    ) {
        let load = |worker: &&Handle| Arc::strong_count(&worker.load);
        let worker = self.workers.iter().min_by_key(load).expect("a worker");
        let _ = worker.commands.send(Command::Serve(Accepted {
            stream,
            address: peer.ip(),
            port,
            slot: Slot {
                _permit: permit,
                _load: worker.load.clone(),
            },
        }));
    }

    /// Closes a listener. The kernel would reset the connections in its queue, so the workers get those first.
    fn close(&self, listener: TcpListener, port: Port) -> io::Result<()> {
        let listener = listener.into_std()?;
        let permits = std::iter::from_fn(|| self.room.clone().try_acquire_owned().ok());
        for permit in permits.take(BACKLOG as usize) {
            let (stream, peer) = listener.accept()?;
            stream.set_nonblocking(true)?;
            self.assign((stream, peer), port, permit);
        }
        Ok(())
    }

    async fn drain(&self, http: TcpListener, https: TcpListener) {
        self.send_all(|| Command::Stop);
        // An empty queue is an error, too.
        let _ = (self.close(http, Port::Http), self.close(https, Port::Https));
        let mut all_closed = pin!(self.room.acquire_many(self.limits.connections));
        // A busy client may have sent its next request already. It learns from that response that the connection ends.
        if timeout(self.limits.linger, &mut all_closed).await.is_err() {
            self.send_all(|| Command::Close);
            let _ = timeout(self.limits.stop, all_closed).await;
        }
    }
}
