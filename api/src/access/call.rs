//! Takes one call through its checks, and ends it when its caller loses the right to it.

use std::sync::Arc;

use cluster::access::{AuditEntry, AuditResult, Caller, Credential, Role, Target};
use cluster::{Refusal, StackName, State};
use futures_util::FutureExt;
use prost::bytes::Bytes;
use tokio::time::{sleep, timeout};
use tonic::{Code, Status};

use super::demand::Demand;
use super::filters::Audience;
use super::frames::{self, End, Incoming};
use super::rules::Rule;
use super::{Guard, Memory, denied};
use crate::limits::{ACCESS_CHECK_INTERVAL, ACCESS_CHECK_PAUSE};
use crate::refusal::Details;
use crate::relay::{Request, Response};
use crate::{Router, refusal};

/// A call whose caller is known.
pub(super) struct Call {
    pub(super) guard: Guard,
    /// The services behind the guard. Checks use them for their own questions, too.
    pub(super) services: Router,
    pub(super) caller: Caller,
    /// Set for a named user.
    pub(super) credential: Option<Credential>,
    pub(super) memory: Arc<Memory>,
    pub(super) rule: Rule,
}

impl Call {
    pub(super) async fn run(self, request: Request) -> Result<Response, Status> {
        let mut incoming = Incoming::new(request, self.rule.demand.is_some()).await?;
        let demand = self.rule.demand_of(incoming.message.as_ref())?;
        if let Err(status) = self.admit(&demand, &mut incoming).await {
            self.record_error(&demand, &status).await;
            return Err(status);
        }
        // The use of a container can last long, and leaves no other trace. Only an admin may go on without the log.
        let is_recorded_first =
            demand.role == Role::Deploy && matches!(demand.target, Target::Task(_));
        if is_recorded_first {
            let recorded = self.record(&demand, AuditResult::Accepted, "").await;
            recorded.or_else(|status| self.caller.limited().map_or(Ok(()), |_| Err(status)))?;
        }
        let end = self.end(&demand);
        let audience = Audience::new(&self, &demand);
        incoming.head.extensions.insert(self.caller.clone());
        let response = self
            .services
            .clone()
            .answer(incoming.into_request(end.clone()));
        let response = tokio::select! {
            response = response => response,
            status = end.clone() => status.into_http(),
        };
        let status = Status::from_header_map(response.headers());
        if let Some(status) = status.filter(|status| status.code() != Code::Ok) {
            self.record_error(&demand, &status).await;
            return Err(scrub(&self.caller, &status));
        }
        if demand.is_recorded && !is_recorded_first {
            // The request has had its effect, so its caller must get the answer.
            let _ = self.record(&demand, AuditResult::Accepted, "").await;
        }
        // A response without messages has its status in the headers, which must end the stream.
        if response.headers().contains_key(Status::GRPC_STATUS) {
            return Ok(response);
        }
        // Builds and restores fail long after they were accepted.
        let failed = move |status| async move {
            self.record_error(&demand, &status).await;
            scrub(&self.caller, &status)
        };
        Ok(response.map(|body| frames::outgoing(body, audience, end, failed)))
    }

    async fn admit(&self, demand: &Demand, incoming: &mut Incoming) -> Result<(), Status> {
        if self.credential.is_none() {
            return self.caller.require(demand.role, None).map_err(denied);
        }
        let (role, target) = (demand.role, demand.target.clone());
        self.decide(move |state, caller| state.authorize(caller, role, &target))
            .await?;
        self.check(incoming).await
    }

    /// Asks the state whether the caller may do something.
    pub(super) async fn decide<T: Send + 'static>(
        &self,
        decision: impl FnOnce(&State, &Caller) -> Result<T, Refusal> + Send + 'static,
    ) -> Result<T, Status> {
        let caller = self.caller.clone();
        self.guard
            .read(move |state| decision(state, &caller))
            .await?
            .map_err(denied)
    }

    async fn record_error(&self, demand: &Demand, status: &Status) {
        // Other messages may quote the request, and with it a secret.
        let (result, reason) = match status.code() {
            Code::PermissionDenied if !self.rule.is_probe => {
                (AuditResult::Refused, status.message())
            }
            _ if demand.is_recorded => (AuditResult::Failed, ""),
            _ => return,
        };
        let _turn = self.memory.refusal_turn.lock().await;
        // The caller needs the first error more than this one.
        let _ = self.record(demand, result, reason).await;
    }

    async fn record(
        &self,
        demand: &Demand,
        result: AuditResult,
        reason: &str,
    ) -> Result<(), Status> {
        if self.guard.replica.is_none() {
            return Ok(());
        }
        let (user, demand) = (self.caller.name.clone(), demand.clone());
        let entry = self.guard.read(move |state| {
            let stack = state
                .stack_of_target(&demand.target)
                .filter(|stack| !stack.is_standalone());
            let object = match &demand.target {
                Target::Task(id) => state
                    .task_with_id(id)
                    .map_or(id.clone(), |task| task.container_name()),
                Target::Volume(name) => name.to_string(),
                Target::Network(name) => name.to_string(),
                Target::File(name) | Target::Source(name) | Target::Preview(StackName(name)) => {
                    name.clone()
                }
                Target::Stack(stack)
                    if demand.action == "rollback" && result == AuditResult::Accepted =>
                {
                    let restored = state
                        .histories
                        .get(stack)
                        .and_then(|history| history.restored_revision());
                    restored
                        .map(|number| format!("to r{number}"))
                        .unwrap_or_default()
                }
                Target::Any
                | Target::Cluster
                | Target::Stack(_)
                | Target::StackSettings(_)
                | Target::Image(_) => String::new(),
            };
            let detail = format!("{object} {}", demand.detail);
            AuditEntry::new(&user, demand.action, stack, detail.trim(), result)
        });
        self.guard.record(entry.await?.because(reason)).await
    }

    /// Returns a future that is done when the call must end.
    fn end(&self, demand: &Demand) -> End {
        let Some(credential) = self.credential.clone() else {
            return std::future::pending().boxed().shared();
        };
        let (guard, caller, demand) = (self.guard.clone(), self.caller.clone(), demand.clone());
        // A stream that can cover several stacks was checked or filtered for the old roles.
        let depends_on_all_roles = matches!(demand.target, Target::Any | Target::Image(_));
        let watch = async move {
            // Most calls have ended by then.
            sleep(ACCESS_CHECK_PAUSE).await;
            let mut changes = guard.replica()?.subscribe().await?;
            let mut rights = caller.rights;
            loop {
                let now = guard
                    .find_caller(credential.clone())
                    .await?
                    .map_err(Status::unauthenticated)?;
                if now.rights != rights {
                    let was_role_change = roles(&now.rights) != roles(&rights);
                    rights.clone_from(&now.rights);
                    let demand = demand.clone();
                    let allowed =
                        guard.read(move |state| state.authorize(&now, demand.role, &demand.target));
                    allowed.await?.map_err(denied)?;
                    if was_role_change && depends_on_all_roles {
                        return Err(refusal::status(
                            Code::Unavailable,
                            "your roles have changed",
                            Some("try again"),
                        ));
                    }
                }
                // A session also expires without any change.
                let _ = timeout(ACCESS_CHECK_INTERVAL, changes.changed()).await;
                // One check covers all changes of this time.
                sleep(ACCESS_CHECK_PAUSE).await;
            }
        };
        let reason = watch.map(|ended: Result<std::convert::Infallible, Status>| {
            let Err(status) = ended;
            status
        });
        reason.boxed().shared()
    }
}

/// Returns an error without the names of other stacks.
fn scrub(caller: &Caller, status: &Status) -> Status {
    let Details {
        hint,
        refusal: _,
        excerpts,
    } = Details::of(status);
    let (mut message, mut new_hint) = (status.message().to_owned(), hint.clone());
    new_hint
        .iter_mut()
        .chain([&mut message])
        .for_each(|text| caller.scrub(text));
    if message == status.message() && new_hint == hint && excerpts.is_none() {
        return Status::with_details(
            status.code(),
            message,
            Bytes::copy_from_slice(status.details()),
        );
    }
    // Advice about another stack is of no use.
    let hint = hint.filter(|hint| Some(hint) == new_hint.as_ref());
    match status.code() {
        Code::FailedPrecondition => refusal::to_status(&Refusal::Conflict { message, hint }),
        code => refusal::status(code, &message, hint.as_deref()),
    }
}

/// Returns the part of the rights that builds do not change.
fn roles(rights: &cluster::access::Rights) -> Option<&std::collections::BTreeMap<String, Role>> {
    match rights {
        cluster::access::Rights::Limited(user) => Some(&user.roles),
        cluster::access::Rights::Full | cluster::access::Rights::ReadOnlyKey => None,
    }
}
