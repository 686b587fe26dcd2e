//! Checks each call of a user against the user's roles, filters its response, and records it in the audit log.
//!
//! ```text
//! socket ─► authenticate ─► rules: role and target ─► checks ─► service ─► filters ─► client
//!                                     └────────────── audit log ─────┘
//! ```
//!
//! `cluster::access` makes the decisions. Invariant: a call that `rules` does not list is refused to everyone but the
//! engine's owner.

mod backups;
mod call;
mod checks;
mod demand;
mod demands;
mod filters;
mod frames;
mod images;
mod rules;
mod service;
mod socket;

use std::collections::{BTreeMap, VecDeque};
use std::sync::{Arc, Mutex, PoisonError};

use cluster::access::{Action, AuditEntry, Caller, Credential};
use cluster::{ChangeKind, Refusal, State};
use tokio::sync::{oneshot, watch};
use tonic::transport::server::UdsConnectInfo;
use tonic::{Code, Status};

use self::call::Call;
pub use self::service::AccessService;
pub use self::socket::{Peers, introduction, serve};
use crate::control::GetClusterRequest;
use crate::control::control_client::ControlClient;
use crate::limits::{AUDIT_WAIT, REMEMBERED_UPLOADS};
use crate::relay::{Request, Response};
use crate::{Router, refusal};

/// The replicated state, as a manager provides it.
#[tonic::async_trait]
pub trait Replica: Send + Sync {
    /// Calls a function with the state.
    async fn visit(&self, visitor: Box<dyn for<'a> FnOnce(&'a State) + Send>)
    -> Result<(), Status>;
    /// Returns whether the state gets no updates until an upgrade has gone further.
    async fn awaits_upgrade(&self) -> Result<bool, Status>;
    /// Changes the state.
    async fn change(&self, kind: ChangeKind) -> Result<(), Status>;
    /// Returns a channel that is marked after each change.
    async fn subscribe(&self) -> Result<watch::Receiver<()>, Status>;
}

/// The way by which the clients of a router have reached the engine.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Entrance {
    /// They may do everything, and the audit log lists them under this name.
    Owner(&'static str),
    /// They have a read-only SSH key.
    ReadOnlyKey,
    /// Each connection has a [`Credential`], see [`serve`].
    Users,
}

/// The access control of one engine. Clones share what they remember.
#[derive(Clone, Default)]
pub struct Guard {
    /// `None` on a worker.
    replica: Option<Arc<dyn Replica>>,
    memories: Arc<Mutex<BTreeMap<String, Arc<Memory>>>>,
}

/// What the engine remembers of a user between calls.
#[derive(Default)]
struct Memory {
    /// The digests of blobs and the directories of build contexts that the user has sent. Knowing one is not enough to
    /// use it.
    uploads: Mutex<VecDeque<String>>,
    /// Lets one refusal at a time into the log, so that a flood cannot fill the manager's queue.
    refusal_turn: tokio::sync::Mutex<()>,
}

impl Memory {
    fn remember_upload(&self, name: String) {
        let mut uploads = self.uploads.lock().unwrap_or_else(PoisonError::into_inner);
        uploads.push_front(name);
        uploads.truncate(REMEMBERED_UPLOADS);
    }

    fn has_uploaded(&self, name: &str) -> bool {
        let uploads = self.uploads.lock().unwrap_or_else(PoisonError::into_inner);
        uploads.iter().any(|upload| upload == name)
    }
}

impl Guard {
    /// Creates the guard of a manager.
    #[must_use]
    pub fn new(replica: Arc<dyn Replica>) -> Self {
        Self {
            replica: Some(replica),
            ..Self::default()
        }
    }

    /// Returns a router that applies the rules for one entrance before it passes a call on.
    #[must_use]
    pub fn protect(&self, services: Router, entrance: Entrance) -> Router {
        let guard = self.clone();
        services.behind(move |request, services| guard.clone().answer(entrance, request, services))
    }

    async fn answer(
        self,
        entrance: Entrance,
        request: Request,
        services: Router,
    ) -> Result<Response, Status> {
        let path = request.uri().path();
        let rule = rules::of(path);
        let is_unchecked = match entrance {
            // The first grant starts the log, and must be in it.
            Entrance::Owner(_) if path == rules::CHANGE_ACCESS => false,
            Entrance::Owner(_) => {
                !rule.as_ref().is_some_and(|rule| rule.is_recorded)
                    || is_from_engine(&request)
                    || !self.read(State::is_audited).await.unwrap_or(false)
            }
            Entrance::ReadOnlyKey => false,
            Entrance::Users => path == rules::SIGN_IN,
        };
        if is_unchecked {
            return Ok(services.answer(request).await);
        }
        let rule = rule.ok_or_else(|| Status::permission_denied("no role allows this call"))?;
        let credential = request.extensions().get::<Credential>().cloned();
        let caller = match (entrance, &credential) {
            (Entrance::Owner(name), _) => Caller::with_full_rights(name),
            (Entrance::ReadOnlyKey, _) => Caller::read_only_key(),
            (Entrance::Users, Some(credential)) => self.authenticate(credential, &services).await?,
            (Entrance::Users, None) => {
                return Err(Status::unauthenticated("the connection has no user"));
            }
        };
        let call = Call {
            memory: self.memory_of(&caller.name),
            guard: self,
            services,
            caller,
            credential,
            rule,
        };
        match call.rule.is_recorded {
            // A client must not escape the log by cancelling its call.
            true => tokio::spawn(call.run(request))
                .await
                .map_err(std::io::Error::from)?,
            false => call.run(request).await,
        }
    }

    async fn authenticate(
        &self,
        credential: &Credential,
        services: &Router,
    ) -> Result<Caller, Status> {
        let found = self.find_caller(credential.clone()).await?;
        if let Ok(caller) = found
            && caller.can(cluster::access::Role::Read, None)
            && !self.awaits_upgrade().await?
        {
            return Ok(caller);
        }
        // Another manager may have added the user or the session a moment ago. Any query catches up with the leader.
        let _ = ControlClient::new(services.clone())
            .get_cluster(GetClusterRequest {})
            .await;
        if self.awaits_upgrade().await? {
            return Err(crate::refusal::status(
                tonic::Code::Unavailable,
                "this manager waits for the end of an upgrade, so it does not know who has access",
                Some("connect to another manager"),
            ));
        }
        self.find_caller(credential.clone())
            .await?
            .map_err(Status::unauthenticated)
    }

    async fn awaits_upgrade(&self) -> Result<bool, Status> {
        match &self.replica {
            Some(replica) => replica.awaits_upgrade().await,
            None => Ok(false),
        }
    }

    async fn find_caller(&self, credential: Credential) -> Result<Result<Caller, String>, Status> {
        self.read(move |state| state.authenticate(&credential, crate::now()))
            .await
    }

    fn memory_of(&self, user: &str) -> Arc<Memory> {
        let mut memories = self.memories.lock().unwrap_or_else(PoisonError::into_inner);
        memories.entry(user.to_owned()).or_default().clone()
    }

    fn replica(&self) -> Result<&dyn Replica, Status> {
        self.replica.as_deref().ok_or_else(|| {
            let message = "this node is a worker, and only managers know the roles of users";
            refusal::status(
                Code::FailedPrecondition,
                message,
                Some("connect to a manager"),
            )
        })
    }

    /// Returns a part of the state.
    async fn read<T: Send + 'static>(
        &self,
        part: impl FnOnce(&State) -> T + Send + 'static,
    ) -> Result<T, Status> {
        let (answer, answered) = oneshot::channel();
        // Sending fails only if the client has stopped waiting.
        let visitor = move |state: &State| drop(answer.send(part(state)));
        self.replica()?.visit(Box::new(visitor)).await?;
        answered
            .await
            .map_err(|_| Status::unavailable("the manager is stopping"))
    }

    async fn change(&self, action: Action) -> Result<(), Status> {
        self.replica()?
            .change(ChangeKind::Access(Box::new(action)))
            .await
    }

    /// Adds an entry to the audit log, if that is kept.
    async fn record(&self, entry: AuditEntry) -> Result<(), Status> {
        if !self.read(State::is_audited).await? {
            return Ok(());
        }
        let recorded = tokio::time::timeout(AUDIT_WAIT, self.change(Action::Record(entry))).await;
        recorded
            .unwrap_or_else(|_| Err(Status::unavailable("the audit log does not accept entries")))
    }
}

/// Returns whether the engine has called itself. It does so for Git sources, whose deployments the state records.
fn is_from_engine(request: &Request) -> bool {
    let peer = request.extensions().get::<UdsConnectInfo>();
    let pid = peer.and_then(|peer| peer.peer_cred?.pid());
    pid == Some(std::process::id().cast_signed())
}

/// Converts the reason why a caller may not do something.
fn denied(refusal: Refusal) -> Status {
    match &refusal {
        Refusal::Conflict { message, hint } => {
            refusal::status(Code::PermissionDenied, message, hint.as_deref())
        }
        Refusal::Stale { .. } | Refusal::NotFound { .. } => refusal::to_status(&refusal),
    }
}
