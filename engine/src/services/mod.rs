//! The services of an engine. On a single machine and on a manager, they are a manager and an agent in one process; on a
//! worker, only an agent.

mod docker;
mod routers;
mod signatures;
pub(crate) mod start;

use std::time::Duration;

use agent::Agent;
use api::access::{Entrance, Guard, Peers};
use api::clients::Clients;
use client::Client;
use client::engine::dirs::Dirs;
use client::failure::{Context, Outcome};
use cluster::access::OWNER;
use controllers::Controllers;
use manager::Manager;
use tokio::net::UnixListener;
use tokio::sync::{mpsc, watch};
use tokio::task::{JoinHandle, JoinSet};

use crate::idle::idle_for;
use crate::limits::{FAILURE_NOTICE, LAST_ANSWERS, MANAGER_WAIT};
use crate::membership::MembershipService;
use crate::metrics::Metrics;

/// The running services.
pub(crate) struct Services {
    membership: MembershipService,
    /// `None` on a worker.
    manager: Option<Manager>,
    /// `None` on a worker.
    controllers: Option<Controllers>,
    agent: Agent,
    guard: Guard,
    /// `None` on a single machine.
    identity: Option<api::SharedIdentity>,
    /// The sockets of containers, until they are served.
    task_sockets: Option<mpsc::UnboundedReceiver<agent::TaskSocket>>,
    /// Set when the server for users must stop.
    stop: watch::Sender<bool>,
    /// Work that ends with the services.
    tasks: JoinSet<()>,
}

impl Services {
    /// Waits until the leader knows the status of all containers. A node does not wait long, because its containers and
    /// its users do not need the leader.
    pub(crate) async fn wait_for_statuses(&self) -> Outcome {
        let mut restart = self.membership.restart.subscribe();
        let runs_out_of_space = async {
            self.manager.as_ref()?.runs_out_of_space().await;
            Some(())
        };
        tokio::select! {
            () = self.agent.known() => Ok(()),
            // Users need the engine to free space.
            Some(()) = runs_out_of_space => Ok(()),
            () = tokio::time::sleep(MANAGER_WAIT), if self.membership.file.is_some() => Ok(()),
            _ = restart.wait_for(|restart| *restart) => Ok(()),
            ended = ended(self.manager.as_ref()) => ended,
        }
    }

    /// Serves users until `end` is done or the engine's membership changes. Returns whether the services must start
    /// again. The result of `end` says whether to stop the containers first.
    pub(crate) async fn serve(
        mut self,
        dirs: &Dirs,
        sockets: &[std::os::unix::net::UnixListener; 4],
        idle_limit: Option<Duration>,
        end: impl Future<Output = bool>,
        ready: impl FnOnce(),
    ) -> Outcome<bool> {
        let mut restart = self.membership.restart.subscribe();
        if *restart.borrow() {
            self.shut_down().await;
            return Ok(true);
        }
        let clients = Clients::default();
        let [owner, readers, users, docker] = sockets.each_ref().map(|socket| {
            let listener = socket.try_clone().and_then(UnixListener::from_std);
            listener.doing(|| "cannot use the engine's socket".to_owned())
        });
        let docker = self.serve_docker_api(dirs, docker?);
        let users = self.serve_clients([owner?, readers?, users?], &clients);
        ready();
        tracing::info!("engine {} is ready", self.membership.engine_id);
        let has_metrics = self.serve_metrics(dirs);
        let following = self.manage(dirs);
        // A node of a cluster never exits for lack of work.
        let unused = self
            .manager
            .as_ref()
            .filter(|manager| manager.group().is_none());
        let idle = async {
            match (unused, idle_limit) {
                (Some(manager), Some(limit)) => {
                    let node = self.agent.node_service();
                    let is_needed = || {
                        has_metrics
                            || docker.has_clients()
                            || dirs.docker_api_in_use().exists()
                            || node.is_forwarding_logs()
                    };
                    idle_for(manager.idle(), clients.count(), limit, is_needed).await
                }
                _ => std::future::pending().await,
            }
        };
        let result = tokio::select! {
            biased;
            stops_containers = end => {
                if stops_containers {
                    tracing::info!("stopping all containers");
                    self.agent.stop_containers().await;
                }
                Ok(false)
            }
            () = idle => Ok(false),
            _ = restart.wait_for(|restart| *restart) => Ok(true),
            ended = ended(self.manager.as_ref()) => tell(&clients, ended).await.map(|()| false),
        };
        following.inspect(JoinHandle::abort);
        self.shut_down().await;
        let _ = tokio::time::timeout(LAST_ANSWERS, users).await;
        result
    }

    /// Serves the engine's own API to its owner, to read-only keys and to users with roles.
    fn serve_clients(
        &self,
        [owner, readers, users]: [UnixListener; 3],
        clients: &Clients,
    ) -> JoinHandle<()> {
        let serve = |listener, entrance| {
            api::unix::serve(
                listener,
                self.guarded_router(entrance),
                clients.clone(),
                self.stopped(),
            )
        };
        let (owner, readers) = (
            serve(owner, Entrance::Owner(OWNER)),
            serve(readers, Entrance::ReadOnlyKey),
        );
        let users = api::access::serve(
            users,
            self.guarded_router(Entrance::Users),
            (Peers::Owner, clients.clone()),
            self.stopped(),
        );
        host_ops::task::spawn(async { drop(tokio::join!(owner, readers, users)) })
    }

    /// Starts the work of a manager that needs a client.
    fn manage(&mut self, dirs: &Dirs) -> Option<JoinHandle<()>> {
        let controllers = self.controllers.clone()?;
        let client = Client::over(start::in_process(self.user_router(), &mut self.tasks), dirs);
        Some(host_ops::task::spawn(controllers.run(client)))
    }

    /// Serves `/metrics` if the user has asked for that, and returns whether that is so.
    fn serve_metrics(&mut self, dirs: &Dirs) -> bool {
        let metrics = Metrics {
            dirs: dirs.clone(),
            agent: self.agent.node_service(),
            state: self.manager.as_ref().map(Manager::state),
            group: self.membership.group.clone(),
            identity: self.identity.clone(),
        };
        client::engine::metrics::address(dirs)
            .map(|address| self.tasks.spawn(metrics.serve(address)))
            .is_some()
    }

    /// Waits until the server for users must stop.
    fn stopped(&self) -> impl Future<Output = ()> + use<> {
        let mut stop = self.stop.subscribe();
        // An error means that the services were dropped, which has the same effect.
        async move { drop(stop.wait_for(|stop| *stop).await) }
    }

    /// Stops the services. The agent needs the leader until it has stopped, and a leader needs the other managers.
    async fn shut_down(mut self) {
        self.stop.send_replace(true);
        let is_unused = self.manager.as_ref().is_some_and(|m| m.idle().is());
        match is_unused {
            true => self.agent.shutdown_unused().await,
            false => self.agent.shutdown().await,
        }
        if let Some(manager) = self.manager {
            // Without its address, a leader gets no answers.
            if !self.membership.has_lost_address() {
                manager.hand_over().await;
            }
            manager.shutdown().await;
        }
        self.tasks.shutdown().await;
    }
}

/// Waits until the manager has failed. Never returns on a worker.
async fn ended(manager: Option<&Manager>) -> Outcome {
    match manager {
        Some(manager) => manager.ended().await.doing(manager_failed),
        None => std::future::pending().await,
    }
}

/// Delays a failure, so that commands that have connected learn it from their next request. The log may be unwritable.
async fn tell(clients: &Clients, ended: Outcome) -> Outcome {
    if ended.is_err() {
        let mut count = clients.count();
        let _ = tokio::time::timeout(FAILURE_NOTICE, count.wait_for(|count| *count == 0)).await;
    }
    ended
}

fn manager_failed() -> String {
    "the manager failed".to_owned()
}
