//! Keeps a node connected to the leader, directly or through another manager.
//!
//! A route counts as working while the leader's roster arrives over it. When that stream ends, all calls on the route
//! fail, and the node tries the managers in random order.
//!
//! The roster also carries the cluster version, which the leader raises once every node has reported a binary that
//! supports it. A node refuses a leader whose cluster version it does not know or no longer supports.

use std::hash::{BuildHasher, RandomState};
use std::net::SocketAddr;
use std::time::Duration;

use api::managers::epoch_server::Epoch;
use api::managers::{ManagerAddress, RosterReply, RosterRequest};
use api::relay::{self, EPOCH_HEADER, Request, Response};
use api::tls::{self, Expected};
use api::{Router, SharedIdentity};
use manager::Group;
use tokio::sync::watch;
use tokio::task::JoinSet;
use tokio::time::timeout;
use tonic::transport::Channel;
use tonic::{Code, Status};

use crate::limits::{
    MANAGER_KEEP_ALIVE, ONLY_MANAGER_KEEP_ALIVE, ROUTE_RETRY_LONGEST, ROUTE_RETRY_MS, ROUTE_WAIT,
};
use crate::node_file::{NodeFile, Roster};

/// The connection of a node to the leader. Clones share it.
#[derive(Clone)]
pub(crate) struct Uplink {
    pub(crate) identity: SharedIdentity,
    /// The addresses that the user gave to `orc join`.
    joined_at: Vec<SocketAddr>,
    /// The manager of this engine, and a channel to its services.
    own: Option<(Group, Channel)>,
    /// The working route, or the error of the last one.
    route: watch::Sender<Result<Channel, Status>>,
    /// The newest roster. Each reply of a leader notifies the receivers.
    pub(crate) roster: watch::Sender<Roster>,
}

impl Uplink {
    /// Starts to look for the leader.
    pub(crate) fn start(
        file: &NodeFile,
        identity: SharedIdentity,
        own: Option<(Group, Channel)>,
        tasks: &mut JoinSet<()>,
    ) -> Self {
        let uplink = Self {
            identity,
            joined_at: file.managers.clone(),
            own,
            route: watch::Sender::new(Err(silent())),
            roster: watch::Sender::new(file.roster.clone()),
        };
        tasks.spawn(uplink.clone().keep_connected());
        uplink
    }

    /// Returns the leader's services for nodes.
    pub(crate) fn services(&self) -> Router {
        let names = [
            api::dispatch::dispatch_server::SERVICE_NAME,
            api::managers::roster_server::SERVICE_NAME,
        ];
        names.into_iter().fold(Router::new(), |router, name| {
            let uplink = self.clone();
            router.with_handler(name, move |request| uplink.clone().send(request))
        })
    }

    async fn send(self, request: Request) -> Result<Response, Status> {
        let mut route = self.route.subscribe();
        // An agent has nothing else to do until its session is open.
        let is_session = request.uri().path().ends_with("/Session");
        let is_known = route.wait_for(|route| route.as_ref().err().is_none_or(is_refusal));
        let _ = timeout(
            if is_session {
                Duration::MAX
            } else {
                ROUTE_WAIT
            },
            is_known,
        )
        .await;
        let known_route = route.borrow_and_update().clone();
        if is_session && is_removal(&known_route) {
            // The agent would remove its containers. Only its own request lets the managers check that they have not
            // merely lost the node's arrival.
            let outdated = async move { drop(route.wait_for(|route| !is_removal(route)).await) };
            return relay::send(self.connect_to_any(), request, outdated).await;
        }
        relay::send(
            known_route?,
            request,
            async move { drop(route.changed().await) },
        )
        .await
    }

    async fn keep_connected(self) {
        let mut failures = 0_u32;
        loop {
            let leader = self.own.as_ref().and_then(|(group, _)| group.leader());
            let channel = match (&self.own, leader) {
                (Some((_, own)), Some(leader)) if leader == self.identity.get().node => own.clone(),
                (Some((group, _)), Some(leader)) if failures.is_multiple_of(2) => {
                    group.channel(leader)
                }
                _ => self.connect_to_any(),
            };
            let attempt = async {
                let start = tokio::time::Instant::now();
                let Err(status) = self.follow(channel).await;
                failures = if self.fail(status) { 0 } else { failures + 1 };
                // An attempt that got no answer has waited long enough.
                let waited = if failures > 0 {
                    start.elapsed()
                } else {
                    Duration::ZERO
                };
                tokio::time::sleep(
                    retry_delay(failures, ROUTE_RETRY_LONGEST).saturating_sub(waited),
                )
                .await;
            };
            let Some((group, _)) = &self.own else {
                attempt.await;
                continue;
            };
            tokio::select! {
                () = attempt => {}
                () = group.clone().leader_changes(leader) => {
                    self.fail(silent());
                    failures = 0;
                }
            }
        }
    }

    /// Ends the current route. Returns whether it worked until now.
    fn fail(&self, status: Status) -> bool {
        let status = if is_refusal(&status) {
            status
        } else {
            silent()
        };
        let former = self.route.send_replace(Err(status.clone()));
        if is_refusal(&status) && !former.as_ref().is_err_and(is_refusal) {
            tracing::warn!("the managers refuse this node: {}", status.message());
        }
        former.is_ok()
    }

    /// Waits until no route has worked for this time.
    pub(crate) async fn stays_down(&self, time: Duration) {
        let mut route = self.route.subscribe();
        while route.wait_for(Result::is_err).await.is_ok() {
            if timeout(time, route.wait_for(Result::is_ok)).await.is_err() {
                return;
            }
        }
    }

    /// Returns the addresses of all known managers, in random order.
    pub(crate) fn addresses(&self) -> Vec<SocketAddr> {
        let managers = self.roster.borrow().managers.clone();
        let mut addresses = self.joined_at.clone();
        addresses.extend(
            managers
                .values()
                .filter(|known| !self.joined_at.contains(known)),
        );
        let order = RandomState::new();
        addresses.sort_by_key(|address| order.hash_one(address));
        addresses
    }

    fn connect_to_any(&self) -> Channel {
        let roster = self.roster.borrow().clone();
        let keep_alive = match roster.heartbeat_seconds {
            // A large cluster cannot afford pings between its heartbeats.
            seconds @ 2.. => Duration::from_secs(seconds.into()) + MANAGER_KEEP_ALIVE,
            _ if roster.managers.len() > 1 => MANAGER_KEEP_ALIVE,
            _ => ONLY_MANAGER_KEEP_ALIVE,
        };
        tls::connect_with_keep_alive(
            &self.identity,
            self.addresses(),
            Expected::Manager,
            Duration::from_millis(roster.node_timeout.scale(keep_alive.as_millis() as u64)),
        )
    }

    /// Receives rosters over a channel until that fails. Managers of a lower epoch refuse the call.
    async fn follow(&self, channel: Channel) -> Result<std::convert::Infallible, Status> {
        let mut request = tonic::Request::new(RosterRequest {});
        let epoch = self.roster.borrow().epoch;
        let scale = || self.roster.borrow().node_timeout.scale(100);
        let scale_of_channel = scale();
        request.metadata_mut().insert(EPOCH_HEADER, epoch.into());
        let opened = timeout(
            ROUTE_WAIT,
            api::roster_client(channel.clone()).watch(request),
        )
        .await;
        let mut rosters = opened.map_err(|_| silent())??.into_inner();
        let mut channel = Some(channel);
        loop {
            let roster = Roster::from(rosters.message().await?.ok_or_else(silent)?);
            // The agent must not act on assignments that it could misread.
            let is_supported = roster.cluster_version.check_supported();
            is_supported.map_err(Status::failed_precondition)?;
            if let Some(channel) = channel.take() {
                self.route.send_modify(|route| *route = Ok(channel));
            }
            self.receive(roster);
            // Only a new channel gets another keep-alive time.
            if scale() != scale_of_channel {
                return Err(silent());
            }
        }
    }

    /// Keeps a roster, unless it comes from a former leader.
    fn receive(&self, reply: Roster) {
        self.roster.send_if_modified(|roster| {
            let is_current = (reply.epoch, reply.version) >= (roster.epoch, roster.version);
            if is_current {
                *roster = reply;
            }
            is_current
        });
    }
}

#[tonic::async_trait]
impl Epoch for Uplink {
    async fn get(
        &self,
        _: tonic::Request<RosterRequest>,
    ) -> Result<tonic::Response<RosterReply>, Status> {
        let roster = self.roster.borrow();
        let managers = roster
            .managers
            .iter()
            .map(|(name, address)| ManagerAddress {
                name: name.clone(),
                address: address.to_string(),
            });
        Ok(tonic::Response::new(RosterReply {
            epoch: roster.epoch,
            managers: managers.collect(),
            ..RosterReply::default()
        }))
    }
}

fn silent() -> Status {
    Status::unavailable("no manager responds, or the managers have no leader")
}

fn is_removal(route: &Result<Channel, Status>) -> bool {
    route.as_ref().is_err_and(api::refusal::is_removal)
}

fn is_refusal(status: &Status) -> bool {
    matches!(
        status.code(),
        Code::PermissionDenied | Code::FailedPrecondition
    )
}

/// Returns a random part of a doubling delay, so that many nodes do not connect at once.
pub(crate) fn retry_delay(failures: u32, limit: Duration) -> Duration {
    let backoff = units::Backoff {
        first_ms: ROUTE_RETRY_MS,
        longest_ms: limit.as_millis() as u64,
    };
    let percent = (RandomState::new().hash_one(failures) % 100) as u32;
    backoff.delay(failures) * percent / 100
}
