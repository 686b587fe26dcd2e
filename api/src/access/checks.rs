//! Checks and confines the requests that a role alone does not make safe, and sets their author to the authenticated name.

use std::collections::BTreeSet;

use cluster::access::{Admitted, Role, Target, Unverified};
use cluster::compose_spec::{self, Project};
use cluster::{
    ApplyStack, DataAction, ResourceAction, ServiceKey, SourceAction, StackName, StackSpec,
    VolumeName, jobs,
};
use tonic::Status;

use super::call::Call;
use super::frames::Incoming;
use crate::convert::{from_json, to_json};
use crate::node::node_client::NodeClient;
use crate::{control, membership, node, sources};

/// The further check of a call.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Check {
    Nothing,
    Apply,
    Resource,
    Source,
    JobsCall,
    Remove,
    OneOff,
    Logs,
    SearchLogs,
    Host,
    BuildLog,
    Pull,
    Resolve,
    Image,
    Context,
    Build,
    Trash,
    Undeletion,
}

impl Call {
    /// Checks the request of a named user who has its role.
    pub(super) async fn check(&self, incoming: &mut Incoming) -> Result<(), Status> {
        match self.rule.check {
            // These four also set the author in the requests of admins.
            Check::Apply => {
                let mut request: control::ApplyStackRequest = incoming.decode()?;
                let put = from_json(&request.apply_stack_json, "the stack")?;
                request.apply_stack_json = to_json(&self.check_stack(put, request.dry_run).await?);
                incoming.replace(&request);
                Ok(())
            }
            Check::Resource => self.check_resource(incoming).await,
            Check::Source => self.set_suspension_author(incoming),
            Check::JobsCall => self.check_jobs_call(incoming).await,
            _ if self.caller.limited().is_none() => Ok(()),
            Check::Nothing => Ok(()),
            Check::Remove => self.check_removal(incoming.decode()?).await,
            Check::OneOff => self.check_one_off(incoming).await,
            Check::Logs => {
                let mut request: node::LogsRequest = incoming.decode()?;
                self.keep_own_logs(&incoming.head, &mut request.tasks)
                    .await?;
                incoming.replace(&request);
                Ok(())
            }
            Check::SearchLogs => {
                let mut request: node::SearchRequest = incoming.decode()?;
                self.keep_own_logs(
                    &incoming.head,
                    &mut request.logs.get_or_insert_default().tasks,
                )
                .await?;
                incoming.replace(&request);
                Ok(())
            }
            Check::Host => {
                // The findings would say which paths and devices the host has.
                let project_json = to_json(&Project::default());
                incoming.replace(&membership::CheckHostRequest { project_json });
                Ok(())
            }
            Check::BuildLog => self.check_build_log(incoming.decode()?).await,
            Check::Pull => self.check_pull(incoming).await,
            Check::Resolve => self.check_resolve(incoming).await,
            Check::Image => self.check_image_request(incoming).await,
            Check::Context => self.separate_context(incoming),
            Check::Build => self.check_build(incoming).await,
            Check::Trash => self.set_trash_user(incoming).map(drop),
            Check::Undeletion => {
                let request = self.set_trash_user(incoming)?;
                self.check_undeletion(StackName(request.stack), VolumeName(request.volume))
                    .await
            }
        }
    }

    pub(super) async fn check_stack(
        &self,
        mut put: ApplyStack,
        is_dry_run: bool,
    ) -> Result<ApplyStack, Status> {
        put.note.author.clone_from(&self.caller.name);
        let Some(user) = self.caller.limited().cloned() else {
            return Ok(put);
        };
        let admitted = self.decide(move |state, caller| {
            let admitted = state.admit_stack(caller, &user, &mut put)?;
            Ok((put, admitted))
        });
        let (mut put, mut admitted) = admitted.await?;
        if is_dry_run {
            // Nothing was uploaded, pulled or built for it, and nothing will run.
            admitted.change = None;
            admitted.unverified = Unverified {
                services: admitted.unverified.services,
                ..Unverified::default()
            };
        }
        self.complete_admission(put.spec.clone(), admitted).await?;
        self.keep_real_bases(&mut put.spec).await?;
        Ok(put)
    }

    async fn check_one_off(&self, incoming: &mut Incoming) -> Result<(), Status> {
        let mut request: control::CreateOneOffRequest = incoming.decode()?;
        let spec = from_json(&request.service_spec_json, "the service")?;
        let key = ServiceKey::new(&StackName(request.stack.clone()), &request.service);
        let user = self.caller.limited().cloned().unwrap_or_default();
        let admitted =
            self.decide(move |state, caller| state.admit_one_off(caller, &user, &key, spec));
        let (alone, admitted) = admitted.await?;
        request.service_spec_json = to_json(&alone.services[&request.service]);
        incoming.replace(&request);
        self.complete_admission(alone, admitted).await
    }

    /// Checks what the state could not, and then gives the stack its rights.
    async fn complete_admission(&self, spec: StackSpec, admitted: Admitted) -> Result<(), Status> {
        let Admitted {
            unverified, change, ..
        } = admitted;
        let target = match self.guard.read(|state| state.cluster.is_some()).await? {
            true => compose_spec::Target::Cluster,
            false => compose_spec::Target::Node,
        };
        let changed = unverified.services;
        let checked = tokio::task::spawn_blocking(move || spec.check_well_formed(&changed, target));
        checked
            .await
            .map_err(std::io::Error::from)?
            .map_err(Status::invalid_argument)?;
        unverified
            .digests
            .iter()
            .try_for_each(|digest| self.check_uploaded(digest))?;
        for name in &unverified.images {
            self.check_image(name).await?;
        }
        for (id, name) in &unverified.image_ids {
            self.check_image_id(id, name).await?;
        }
        if let Some(change) = change {
            self.guard.change(change).await?;
        }
        Ok(())
    }

    fn check_uploaded(&self, digest: &str) -> Result<(), Status> {
        match self.memory.has_uploaded(digest) {
            true => Ok(()),
            false => Err(crate::refusal::status(
                tonic::Code::PermissionDenied,
                &format!(
                    "user `{}` has not sent the content of a secret, config or mounted file",
                    self.caller.name
                ),
                Some("the engine may have restarted; run the command again"),
            )),
        }
    }

    /// `down -v` can name any volume that its file declares, even if another stack created it.
    async fn check_removal(&self, request: control::RemoveStackRequest) -> Result<(), Status> {
        self.decide(move |state, caller| {
            let volumes = request.volumes.into_iter().map(VolumeName);
            let mut existing = volumes.filter(|name| state.volumes.contains_key(name));
            existing
                .try_for_each(|name| state.authorize(caller, Role::Deploy, &Target::Volume(name)))
        })
        .await
    }

    /// The node knows which users could reach each entry of its trash.
    fn set_trash_user(&self, incoming: &mut Incoming) -> Result<node::TrashRequest, Status> {
        let mut request: node::TrashRequest = incoming.decode()?;
        request.user = Some(self.caller.name.clone());
        incoming.replace(&request);
        Ok(request)
    }

    async fn check_undeletion(&self, stack: StackName, volume: VolumeName) -> Result<(), Status> {
        self.decide(move |state, caller| state.check_undeletion(caller, &stack, &volume))
            .await
    }

    async fn check_resource(&self, incoming: &mut Incoming) -> Result<(), Status> {
        let mut request: control::SetResourceRequest = incoming.decode()?;
        let mut action = from_json(&request.action_json, "the action")?;
        if let ResourceAction::UpdateFile { author, .. } = &mut action {
            author.clone_from(&self.caller.name);
        }
        match &mut action {
            _ if self.caller.limited().is_none() => {}
            ResourceAction::CreateFile { file, .. } | ResourceAction::UpdateFile { file, .. } => {
                self.check_uploaded(&file.digest)?;
            }
            ResourceAction::Data(DataAction::Undelete(undeleted)) => {
                // A label could make the volume pass for the working directory of a source.
                undeleted.labels.clear();
                self.check_undeletion(undeleted.stack.clone(), undeleted.volume.clone())
                    .await?;
            }
            ResourceAction::Jobs(action) => {
                if let jobs::Action::Start(key, jobs::Cause::Restore(snapshot, _)) = &mut **action {
                    self.check_restore(&key.service, snapshot).await?;
                }
            }
            _ => {}
        }
        request.action_json = to_json(&action);
        incoming.replace(&request);
        Ok(())
    }

    fn set_suspension_author(&self, incoming: &mut Incoming) -> Result<(), Status> {
        let mut request: sources::ChangeRequest = incoming.decode()?;
        let mut action = from_json(&request.action_json, "the action")?;
        if let SourceAction::Suspend(_, suspension) = &mut action {
            suspension.by.clone_from(&self.caller.name);
            request.action_json = to_json(&action);
            incoming.replace(&request);
        }
        Ok(())
    }

    /// Refuses the containers of other stacks. Drops removed containers, unless their node keeps their logs for one of
    /// the caller's stacks.
    async fn keep_own_logs(
        &self,
        head: &http::request::Parts,
        tasks: &mut Vec<String>,
    ) -> Result<(), Status> {
        let asked = tasks.clone();
        let decided = self.decide(move |state, caller| {
            let mut removed = BTreeSet::new();
            for id in asked {
                match state.task_with_id(&id) {
                    Some(_) => state.authorize(caller, Role::Read, &Target::Task(id))?,
                    None => _ = removed.insert(id),
                }
            }
            let stacks = state.histories.keys().filter(|stack| caller.sees(stack));
            Ok((removed, Vec::from_iter(stacks.cloned())))
        });
        let (mut unknown, stacks) = decided.await?;
        for stack in stacks {
            if unknown.is_empty() {
                break;
            }
            let mut request = tonic::Request::new(node::StackRequest { stack: stack.0 });
            *request.metadata_mut() =
                tonic::metadata::MetadataMap::from_headers(head.headers.clone());
            let kept = NodeClient::new(self.services.clone())
                .kept_logs(request)
                .await?;
            for log in kept.into_inner().logs {
                unknown.remove(&log.task);
            }
        }
        tasks.retain(|id| !unknown.contains(id));
        Ok(())
    }
}
