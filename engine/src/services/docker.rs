//! Serves Docker's API on the socket of the host, and on those of containers. The dashboard's container gets orc's own API.

use agent::TaskSocket;
use api::Router;
use api::access::{Entrance, Peers};
use api::clients::Clients;
use client::Client;
use client::engine::dirs::Dirs;
use cluster::access::DOCKER_CLIENT;
use docker_api::{Config, Server};
use tokio::net::UnixListener;
use tokio::sync::mpsc::UnboundedReceiver;
use tokio::task::JoinSet;

use super::Services;
use super::start::in_process;

impl Services {
    pub(super) fn serve_docker_api(&mut self, dirs: &Dirs, host: UnixListener) -> Server {
        let agent = self.agent.node_service();
        let server = Server::new(Config {
            insecure_registries: || agent::insecure_registries(agent::DOCKER_DAEMON.as_ref()),
            client: Client::over(
                in_process(
                    self.guarded_router(Entrance::Owner(DOCKER_CLIENT)),
                    &mut self.tasks,
                ),
                dirs,
            ),
            dirs: dirs.clone(),
            engine_id: self.membership.engine_id.clone(),
            node: self.membership.node,
            is_worker: self.manager.is_none(),
            on_refusal: Box::new(move |task, request| agent.note_refusal(task, request)),
        });
        self.tasks.spawn(server.clone().follow());
        self.tasks.spawn(server.clone().serve_host(host));
        if let Some(sockets) = self.task_sockets.take() {
            self.tasks.spawn(serve_tasks(
                server.clone(),
                self.guarded_router(Entrance::Users),
                sockets,
            ));
        }
        server
    }
}

async fn serve_tasks(
    server: Server,
    for_dashboard: Router,
    mut sockets: UnboundedReceiver<TaskSocket>,
) {
    let mut served = JoinSet::new();
    while let Some(TaskSocket {
        task,
        is_dashboard,
        listener,
        exited,
    }) = sockets.recv().await
    {
        while served.try_join_next().is_some() {}
        let (server, for_dashboard) = (server.clone(), for_dashboard.clone());
        served.spawn(async move {
            match listener
                .set_nonblocking(true)
                .and_then(|()| UnixListener::from_std(listener))
            {
                Ok(listener) if is_dashboard => {
                    let (peers, exited) = ((Peers::Dashboard, Clients::default()), async {
                        drop(exited.await)
                    });
                    let _ = api::access::serve(listener, for_dashboard, peers, exited).await;
                }
                Ok(listener) => tokio::select! {
                    () = server.serve_task(listener, task) => {}
                    _ = exited => {}
                },
                Err(error) => tracing::warn!(%task, "cannot serve Docker's API: {error}"),
            }
        });
    }
}
