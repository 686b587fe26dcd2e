//! Decides which services users, workers, managers and other hosts can use.

use api::access::{AccessService, Entrance};
use api::relay::{Request, Response};
use api::tls::{Members, Routers};
use api::{Router, control_server, membership_server, node_server, recovery_server};
use manager::{Group, Manager};
use tokio::sync::watch;
use tonic::Status;

use super::Services;
use super::start::version;
use crate::forward::Forward;
use crate::uplink::Uplink;
use crate::worker::WorkerControl;

impl Services {
    /// Returns the services of [`Services::user_router`] behind the checks and the audit log for one kind of client.
    pub(super) fn guarded_router(&self, entrance: Entrance) -> Router {
        self.guard.protect(self.user_router(), entrance)
    }

    /// Returns the services for users of this machine.
    pub(super) fn user_router(&self) -> Router {
        let membership = &self.membership;
        let router = Router::new()
            .with(membership_server(membership.clone()))
            .with(recovery_server(membership.clone()));
        let node = node_server(self.agent.node_service());
        let Some(manager) = &self.manager else {
            let control = WorkerControl {
                has_lost_state: membership
                    .file
                    .as_ref()
                    .is_some_and(|file| file.roster.number.is_some()),
                agent: self.agent.node_service(),
                leader: membership.manager.clone(),
                version: version(&membership.engine_id),
                name: membership
                    .file
                    .as_ref()
                    .map(|f| f.name.clone())
                    .unwrap_or_default(),
            };
            return router.with(control_server(control)).with(node);
        };
        let control = Router::new()
            .with(manager.control_service())
            .with(api::access_server(AccessService(self.guard.clone())));
        let (Some(group), Some(identity)) = (manager.group(), self.identity.clone()) else {
            return router
                .with_all(&control)
                .with_all(&self.of_leader())
                .with(node);
        };
        let forward = Forward {
            identity,
            manager: membership.manager.clone(),
        };
        let any_node = Router::new()
            .with(node)
            .behind(move |request, local| forward.clone().answer(request, local));
        router
            .with_all(&group.up_to_date(control))
            .with_all(&group.on_leader(self.of_leader()))
            .with_all(&any_node)
    }

    /// Returns the services for other hosts.
    pub(super) fn node_routers(&self, uplink: Uplink) -> Routers {
        let node = node_server(self.agent.node_service());
        let mut routers = Routers {
            unknown: Router::new(),
            strangers: Router::new(),
            workers: Router::new().with(node.clone()).behind(only_read_images),
            managers: Router::new().with(node).with(api::epoch_server(uplink)),
        };
        if let (Some(manager), Some(group)) = (&self.manager, &self.membership.group) {
            routers.strangers = group.on_leader(Router::new().with(manager.admission_service()));
            let for_nodes = group
                .on_leader(for_nodes(manager, group))
                .with_all(&routers.strangers);
            routers.strangers = routers.strangers.with_all(&group.renewal_service());
            routers.unknown = group.for_unknown_nodes();
            routers.workers = routers.workers.with_all(&for_nodes);
            routers.managers = (routers.managers.with_all(&for_nodes))
                .with_all(&group.on_leader(self.of_leader()))
                .with_all(&group.replication_service())
                .with(manager.control_service());
        }
        routers
    }

    /// Returns the nodes that may connect. A manager that is behind learns of new ones from its agent.
    pub(super) fn members(&mut self) -> Members {
        let mut of_agent = self.agent.members();
        let Some(mut of_manager) = self.manager.as_ref().map(Manager::members) else {
            return of_agent;
        };
        let (union, members) = watch::channel(of_manager.borrow().clone());
        self.tasks.spawn(async move {
            loop {
                let known =
                    [&mut of_agent, &mut of_manager].map(|one| one.borrow_and_update().clone());
                union.send_replace(known.into_iter().flatten().reduce(|a, b| &a | &b));
                tokio::select! {
                    Ok(()) = of_agent.changed() => {}
                    Ok(()) = of_manager.changed() => {}
                    else => return,
                }
            }
        });
        members
    }

    /// Returns the services for users that only the leader can provide.
    fn of_leader(&self) -> Router {
        match &self.controllers {
            Some(controllers) => controllers.services(),
            None => Router::new(),
        }
    }
}

/// Returns the services that every node needs from the leader.
pub(super) fn for_nodes(manager: &Manager, group: &Group) -> Router {
    group.roster_service().with(manager.dispatch_service())
}

/// Limits the Node service to the functions that other workers may call.
async fn only_read_images(request: Request, node: Router) -> Result<Response, Status> {
    let function = request.uri().path().rsplit('/').next().unwrap_or_default();
    if !["ImageList", "ImageSave"].contains(&function) {
        return Err(Status::permission_denied(
            "workers can only read images of other nodes",
        ));
    }
    Ok(node.answer(request).await)
}
