//! The connection to the engine. Each request is a function; each error names the failed operation.

use std::collections::BTreeSet;
use std::path::Path;

use api::control::control_client::ControlClient;
use api::control::{self, Accepted, ApplyStackReply, BlobChunk, VersionReply, WatchEvent};
use api::convert;
use api::membership::membership_client::MembershipClient;
use api::node::node_client::NodeClient;
use cluster::view::{Resources, StackView};
use cluster::{
    ApplyStack, NodeId, ResourceAction, RunAction, ServiceSpec, StopOptions, VolumeName,
};
use tonic::transport::Channel;
use tonic::{Status, Streaming};

use crate::engine::dirs::Dirs;
use crate::engine::service::Service;
use crate::engine::{identity, start};
use crate::failure::Outcome;
use crate::report::Report;
pub use crate::requests::refusal::{incompatible_reply, refusal};
use crate::{Reply, Site};

/// A connection to an engine. Cloning it is cheap and shares the connection.
#[derive(Clone)]
pub struct Client {
    /// The manager's calls, for front ends that need the [`crate::Kind`] of a refusal.
    pub control: ControlClient<Channel>,
    /// The agent's calls. [`Client::request`] sends them to the right node.
    pub node: NodeClient<Channel>,
    pub(crate) access: api::access_control::access_client::AccessClient<Channel>,
    pub(crate) membership: MembershipClient<Channel>,
    pub(crate) recovery: api::managers::recovery_client::RecoveryClient<Channel>,
    pub(crate) monitor: api::control::monitor_client::MonitorClient<Channel>,
    pub(crate) jobs: api::control::jobs_client::JobsClient<Channel>,
    /// The warning of a manager that answered the last query without a leader.
    pub(crate) stale: Option<String>,
    /// The node that requests about containers and images are for; `None` means the engine's own.
    pub(crate) target: Option<NodeId>,
    pub(crate) site: Site,
    /// The `config.json` with the logins for builds, if it is not the user's.
    pub(crate) logins: Option<String>,
    /// The stack whose stored logins pulls and builds use; empty for none.
    pub(crate) logins_of: String,
    /// Set if builds are those of a restricted source.
    pub(crate) restriction: Option<api::node::Restriction>,
}

impl Client {
    /// Returns the site that this client leads to.
    pub fn site(&self) -> &Site {
        &self.site
    }

    /// Returns the data directory of the engine.
    pub fn data_dir(&self) -> &Path {
        self.site.data_dir()
    }

    /// Creates a client for an engine of this host that is connected already, such as that of this process.
    pub fn over(channel: Channel, dirs: &Dirs) -> Self {
        Self::new(channel, Site::local(dirs.clone()))
    }

    pub(crate) fn new(channel: Channel, site: Site) -> Self {
        Self {
            control: api::control_client(channel.clone()),
            node: api::node_client(channel.clone()),
            access: api::access_client(channel.clone()),
            recovery: api::recovery_client(channel.clone()),
            monitor: api::monitor_client(channel.clone()),
            jobs: api::jobs_client(channel.clone()),
            stale: None,
            membership: api::membership_client(channel),
            target: None,
            logins_of: String::new(),
            logins: None,
            restriction: None,
            site,
        }
    }

    /// Fails if this program must not replace the engine: that is newer, or a cluster node would skip a release.
    pub async fn check_replaceable(&mut self) -> Outcome {
        // An engine that does not answer fails the caller's own request, with a better message.
        let Ok(engine) = self.version().await else {
            return Ok(());
        };
        match self.site.is_node() {
            true => identity::check_engine(&engine.program),
            false => identity::refuse_newer(&engine.program),
        }
    }

    /// Restarts the engine if it is another build. Containers keep running.
    pub async fn restart_if_outdated(&mut self, output: &dyn Report) -> Outcome {
        // The program of another host is not ours to replace.
        let site = self.site.clone();
        let Some(dirs) = site.dirs() else {
            return Ok(());
        };
        let version = self.version().await?;
        if version.build_id == identity::build_id() && version.protocol == api::PROTOCOL {
            return Ok(());
        }
        if Service::installed(dirs).is_some_and(|service| service.has_other_program()) {
            output.note("the engine's service runs another build of orc; run `orc engine install` to replace it");
            return Ok(());
        }

        output.note(&format!(
            "restarting the engine, which is another version (orc {})",
            version.program
        ));
        start::replace_outdated(dirs)?;
        *self = site
            .running()
            .await?
            .ok_or_else(|| start::exited_early(dirs))?;
        Ok(())
    }

    /// Returns the version of the engine.
    pub async fn version(&mut self) -> Outcome<VersionReply> {
        let reply = self.control.version(control::VersionRequest {}).await;
        reply.or_refused("cannot get the version of the engine")
    }

    /// Stores the content of a secret or config, and returns its digest.
    pub async fn put_blob(&mut self, content: &[u8]) -> Outcome<String> {
        let chunks: Vec<BlobChunk> = content
            .chunks(api::limits::CHUNK_BYTES)
            .map(|data| BlobChunk {
                data: data.to_vec(),
            })
            // Empty content needs a chunk, too.
            .chain(content.is_empty().then(BlobChunk::default))
            .collect();
        let reply = self.control.put_blob(tokio_stream::iter(chunks)).await;
        reply
            .map(|reply| reply.into_inner().digest)
            .map_err(|status| refusal("cannot store a secret or config", &status))
    }

    /// Applies a stack.
    pub async fn apply(&mut self, put: &ApplyStack, dry_run: bool) -> Outcome<ApplyStackReply> {
        let reply = self.send_stack(put, dry_run).await;
        reply.or_refused(&format!("cannot apply stack `{}`", put.spec.name))
    }

    pub(crate) async fn send_stack(
        &mut self,
        put: &ApplyStack,
        dry_run: bool,
    ) -> Result<tonic::Response<ApplyStackReply>, Status> {
        let request = control::ApplyStackRequest {
            apply_stack_json: convert::to_json(put),
            dry_run,
        };
        self.control.apply_stack(request).await
    }

    /// Removes a stack and some of its volumes, and its history if `all_data` is set. Returns the version at which that is visible, or `None` if the stack does
    /// not exist.
    pub async fn remove_stack(
        &mut self,
        stack: &str,
        volumes: &[VolumeName],
        all_data: bool,
        how: StopOptions,
    ) -> Outcome<Option<u64>> {
        let names = volumes.iter().map(|volume| volume.0.clone()).collect();
        let request = control::RemoveStackRequest {
            stack: stack.to_owned(),
            volumes: names,
            history: all_data,
            stop_options: Some(how.into()),
        };
        match self.control.remove_stack(request).await {
            Ok(reply) => Ok(Some(reply.into_inner().version)),
            Err(status) if status.code() == tonic::Code::NotFound => Ok(None),
            Err(status) => Err(refusal(&format!("cannot remove stack `{stack}`"), &status)),
        }
    }

    /// Creates a one-off container. If it is `held`, it does not start until [`Client::set_run`].
    pub async fn create_one_off(
        &mut self,
        stack: &str,
        service: &str,
        spec: &ServiceSpec,
        held: bool,
    ) -> Outcome<u64> {
        let request = control::CreateOneOffRequest {
            stack: stack.to_owned(),
            service: service.to_owned(),
            service_spec_json: convert::to_json(spec),
            held,
        };
        let reply = self.control.create_one_off(request).await;
        Ok(reply
            .or_refused(&format!("cannot run `{service}`"))?
            .version)
    }

    /// Keeps a one-off container while the returned stream is open, see `api/proto/control.proto`.
    pub async fn hold_one_off(
        &mut self,
        stack: &str,
        service: &str,
    ) -> Outcome<Streaming<Accepted>> {
        let request = control::HoldOneOffRequest {
            stack: stack.to_owned(),
            service: service.to_owned(),
        };
        let reply = self.control.hold_one_off(request).await;
        reply.or_refused(&format!("cannot run `{service}`"))
    }

    /// Starts, stops, restarts or removes services; all services of the stack if none is named.
    pub async fn set_run(
        &mut self,
        stack: &str,
        services: &[String],
        action: &RunAction,
    ) -> Outcome<u64> {
        let (action, how) = convert::run_action_to(action.clone());
        let request = control::SetRunRequest {
            stack: stack.to_owned(),
            services: services.to_vec(),
            action: action.into(),
            stop_options: how,
            replicas: Vec::new(),
        };
        self.send_set_run(request).await
    }

    /// Starts, stops, restarts or removes single replicas.
    pub async fn set_replica_run(
        &mut self,
        stack: &str,
        replicas: &BTreeSet<(String, u32)>,
        action: &RunAction,
    ) -> Outcome<u64> {
        let (action, how) = convert::run_action_to(action.clone());
        let replicas = replicas.iter().map(|(service, slot)| control::Replica {
            service: service.clone(),
            slot: *slot,
        });
        let request = control::SetRunRequest {
            stack: stack.to_owned(),
            services: Vec::new(),
            action: action.into(),
            stop_options: how,
            replicas: replicas.collect(),
        };
        self.send_set_run(request).await
    }

    async fn send_set_run(&mut self, request: control::SetRunRequest) -> Outcome<u64> {
        let doing = format!("cannot start or stop services of stack `{}`", request.stack);
        let reply = self.control.set_run(request).await;
        Ok(reply.or_refused(&doing)?.version)
    }

    /// Sets the numbers of replicas.
    pub async fn scale(&mut self, stack: &str, replicas: &[(String, u32)]) -> Outcome<u64> {
        let request = control::ScaleRequest {
            stack: stack.to_owned(),
            replicas: replicas.iter().cloned().collect(),
        };
        let reply = self.control.scale(request).await;
        Ok(reply
            .or_refused(&format!("cannot scale stack `{stack}`"))?
            .version)
    }

    /// Returns all stacks, or the one with this name.
    pub async fn list(&mut self, stack: Option<&str>) -> Outcome<Vec<StackView>> {
        let request = control::ListRequest {
            stack: stack.map(ToOwned::to_owned),
        };
        let reply = self
            .control
            .list(request)
            .await
            .map_err(|status| refusal("cannot list stacks", &status))?;
        let stacks = self.unpack(reply).stacks_json;
        let views: Result<Vec<StackView>, Status> =
            stacks.iter().map(|json| api::views::unpack(json)).collect();
        views.map_err(|status| incompatible_reply(&status))
    }

    /// Returns the stack with this name, if it exists.
    pub async fn stack(&mut self, name: &str) -> Outcome<Option<StackView>> {
        Ok(self
            .list(Some(name))
            .await?
            .into_iter()
            .find(|view| view.name.0 == name))
    }

    /// Returns all networks and volumes with their users.
    pub async fn resources(&mut self) -> Outcome<Resources> {
        let reply = self.control.resources(control::ResourcesRequest {}).await;
        let reply = reply.map_err(|status| refusal("cannot list networks and volumes", &status))?;
        let resources =
            convert::from_json(&self.unpack(reply).resources_json, "networks and volumes");
        resources.map_err(|status| incompatible_reply(&status))
    }

    /// Returns the rules for images and tokens.
    pub async fn rules(&mut self) -> Outcome<cluster::view::Rules> {
        let reply = self.control.resources(control::ResourcesRequest {}).await;
        let json = reply.or_refused("cannot list the rules")?.rules_json;
        convert::from_json(&json, "the rules").map_err(|status| incompatible_reply(&status))
    }

    /// Creates or removes a network or volume; returns the version at which that is visible.
    pub async fn set_resource(&mut self, action: &ResourceAction, doing: &str) -> Outcome<u64> {
        let request = control::SetResourceRequest {
            action_json: convert::to_json(action),
        };
        let reply = self.control.set_resource(request).await;
        Ok(reply.or_refused(doing)?.version)
    }

    /// Returns a stream with the current state, then with every change.
    pub async fn watch(&mut self, stack: Option<&str>) -> Outcome<Streaming<WatchEvent>> {
        let request = control::WatchRequest {
            stack: stack.map(ToOwned::to_owned),
            everything: false,
        };
        let reply = self.control.watch(request).await;
        Ok(self.unpack(
            reply.map_err(|status| refusal("cannot watch the engine for changes", &status))?,
        ))
    }
}
