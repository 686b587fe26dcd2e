//! Limits a user to the backups of the user's own stacks.

use cluster::access::Role;
use cluster::jobs::{Call as JobsCall, RepositoryName, Snapshot};
use cluster::{ServiceKey, StackName};
use tonic::Status;

use super::call::Call;
use super::frames::Incoming;
use crate::control::{self, jobs_client::JobsClient};
use crate::convert::{from_json, to_json};

/// The action that lists the repositories of a backup target.
pub(super) const CATALOG: &str = "backup ls --all";

impl Call {
    pub(super) async fn check_jobs_call(&self, incoming: &mut Incoming) -> Result<(), Status> {
        let mut request: control::JobsCall = incoming.decode()?;
        let mut call = from_json(&request.call_json, "the call")?;
        if let JobsCall::RollBack { plan } = &mut call {
            let expected = plan.request.expected;
            plan.request = self.check_stack(plan.request.clone(), false).await?;
            // The rollback itself changes the stack several times.
            plan.request.expected = expected;
        }
        match &mut call {
            _ if self.caller.limited().is_none() => {}
            JobsCall::Check(targets) => {
                for target in targets.iter() {
                    self.check_target(target.clone()).await?;
                }
            }
            JobsCall::Catalog { target } => self.check_target(target.clone()).await?,
            JobsCall::PlanRestore { service, snapshot } => {
                self.check_restore(service, snapshot).await?;
            }
            JobsCall::ListRepository { repository } => {
                self.check_target(repository.target.clone()).await?
            }
            JobsCall::Read {
                repository,
                snapshot,
                ..
            }
            | JobsCall::ListFiles {
                repository,
                snapshot,
                ..
            } => {
                **snapshot = self.find_in_repository(repository, &snapshot.id).await?;
            }
            JobsCall::RollBack { plan } => {
                for (service, snapshot) in &mut plan.backups {
                    self.check_restore(
                        &ServiceKey::new(&plan.request.spec.name, service),
                        snapshot,
                    )
                    .await?;
                }
            }
            _ => {}
        }
        request.call_json = to_json(&call);
        incoming.replace(&request);
        Ok(())
    }

    /// Replaces the client's description of a backup with the real one, because nodes pass its fields to `restic`.
    pub(super) async fn check_restore(
        &self,
        service: &ServiceKey,
        snapshot: &mut Snapshot,
    ) -> Result<(), Status> {
        self.check_data_access(&service.stack).await?;
        let stack = service.stack.clone();
        // Everyone who can push to its branch gets the data.
        if self
            .guard
            .read(move |state| state.is_preview(&stack))
            .await?
        {
            let message = "only an admin can load a backup into a preview";
            return Err(crate::refusal::status(
                tonic::Code::PermissionDenied,
                message,
                None,
            ));
        }
        let repository = snapshot.repository();
        *snapshot = match &repository {
            Some(repository) => self.find_in_repository(repository, &snapshot.id).await?,
            None => self.find_of_service(service, &snapshot.id).await?,
        };
        snapshot.set_repository(repository.as_ref());
        Ok(())
    }

    /// The data of a privileged service can be any file of its node.
    async fn check_data_access(&self, stack: &StackName) -> Result<(), Status> {
        let stack = stack.clone();
        self.decide(move |state, caller| {
            caller.require(Role::Deploy, Some(&stack))?;
            state.check_stack_unprivileged(caller, &stack)
        })
        .await
    }

    async fn find_of_service(&self, service: &ServiceKey, id: &str) -> Result<Snapshot, Status> {
        self.check_data_access(&service.stack).await?;
        self.find_backup(JobsCall::List(service.clone()), id).await
    }

    async fn check_target(&self, target: String) -> Result<(), Status> {
        self.decide(move |state, caller| state.check_backup_target(caller, &target))
            .await
    }

    async fn find_in_repository(
        &self,
        repository: &RepositoryName,
        id: &str,
    ) -> Result<Snapshot, Status> {
        let service = repository
            .service()
            .ok_or_else(|| Status::invalid_argument("the repository is invalid"))?;
        self.check_data_access(&service.stack).await?;
        self.check_target(repository.target.clone()).await?;
        let repository = repository.clone();
        self.find_backup(JobsCall::ListRepository { repository }, id)
            .await
    }

    async fn find_backup(&self, listing: JobsCall, id: &str) -> Result<Snapshot, Status> {
        let request = control::JobsCall {
            call_json: to_json(&listing),
        };
        let mut parts = JobsClient::new(self.services.clone())
            .call(request)
            .await?
            .into_inner();
        let mut json = Vec::new();
        while let Some(part) = parts.message().await? {
            json.extend(part.data);
        }
        let backups: Vec<Snapshot> = from_json(&json, "the backups")?;
        let found = backups.into_iter().find(|backup| backup.id == id);
        found.ok_or_else(|| Status::not_found("there is no such backup"))
    }
}
