//! Makes this engine a node of a cluster, or a single machine again. Served on the engine's own socket.
//!
//! The file `node.json` decides what the engine is. Each function writes or removes it as the last step, so that a crash
//! leaves either the old or the new state. Then the engine restarts its services; containers keep running.

mod address;
mod create;
mod follow;
pub(crate) mod import;
mod join;
mod leave;
mod pending_key;
mod recovery;
mod rejoin;
pub(crate) mod renew;
mod subnet;

use std::path::PathBuf;
use std::sync::Arc;

use api::membership::membership_server::Membership;
use api::membership::{
    CheckHostReply, CheckHostRequest, CreateRequest, DescribeRequest, DiagnoseReply,
    DiagnoseRequest, EngineLogReply, EngineLogRequest, JoinRequest, LeaveReply, LeaveRequest,
    MembershipReply, NodeOptions,
};
use api::refusal;
use cluster::{NodeDescription, NodeId};
use tokio::sync::{Mutex, watch};
use tonic::transport::Channel;
use tonic::{Code, Request, Response, Status};

use crate::node_file::NodeFile;

/// See `api/proto/membership.proto`.
#[derive(Clone)]
pub(crate) struct MembershipService {
    pub(crate) data: PathBuf,
    pub(crate) engine_id: String,
    pub(crate) node: NodeId,
    pub(crate) is_root: bool,
    /// The engine's membership in a cluster; `None` for a single machine.
    pub(crate) file: Option<Arc<NodeFile>>,
    /// Leads to the leader's services for nodes, and to the Control service of this engine's manager.
    pub(crate) manager: Channel,
    /// The state of this engine's manager; `None` on a worker.
    pub(crate) state: Option<manager::WholeState>,
    /// The group of this engine's manager; `None` on a worker and on a single machine.
    pub(crate) group: Option<manager::Group>,
    /// Checks the way to other nodes.
    pub(crate) agent: agent::NodeService,
    /// Set to restart the engine's services.
    pub(crate) restart: watch::Sender<bool>,
    /// Held by the request that changes the membership.
    pub(crate) busy: Arc<Mutex<()>>,
}

/// The reason why a request failed, with a hint.
#[derive(Debug)]
struct Refused {
    reason: String,
    hint: Option<String>,
}

impl Refused {
    fn new(reason: impl Into<String>, hint: &str) -> Self {
        Self {
            reason: reason.into(),
            hint: Some(hint.to_owned()),
        }
    }

    /// Creates the error for the user: `cannot join 10.0.0.11: the token expired 12 minutes ago`.
    fn status(self, doing: &str) -> Status {
        let message = format!("{doing}: {}", self.reason);
        refusal::status(Code::FailedPrecondition, &message, self.hint.as_deref())
    }
}

impl From<String> for Refused {
    fn from(reason: String) -> Self {
        Self { reason, hint: None }
    }
}

impl From<Status> for Refused {
    /// Keeps the text and the hint of another engine's refusal.
    fn from(status: Status) -> Self {
        Self {
            reason: status.message().to_owned(),
            hint: refusal::Details::of(&status).hint,
        }
    }
}

impl From<client::failure::Failure> for Refused {
    fn from(failure: client::failure::Failure) -> Self {
        failure.in_one_line().into()
    }
}

impl MembershipService {
    /// Refuses a request that only a single machine can fulfil.
    fn check_single(&self) -> Result<(), Refused> {
        if !self.is_root {
            return Err(Refused::new(
                "a cluster node needs root to set up the network between nodes",
                "run the command on that host with `sudo`; root has its own engine, without this user's stacks and volumes",
            ));
        }
        let Some(file) = &self.file else {
            return Ok(());
        };
        let (name, cluster) = (&file.name, file.cluster());
        Err(Refused::new(
            format!("this host is already node {name} of cluster {cluster}"),
            "`orc leave` leaves that cluster",
        ))
    }

    /// Returns a warning for each node whose containers cannot be reached from this node.
    async fn warnings(&self, file: &NodeFile) -> Vec<String> {
        let problems = self.agent.path_problems().await.into_iter();
        problems
            .map(|problem| format!("{} {problem}", file.name))
            .collect()
    }

    fn manager_directory(&self) -> PathBuf {
        self.data.join("manager")
    }

    /// Removes the log and the secrets of this engine's manager.
    fn remove_manager(&self) -> Result<(), Refused> {
        Ok(import::remove_directory(&self.manager_directory())?)
    }

    fn describe_machine(&self) -> NodeDescription {
        agent::describe_machine(&self.engine_id)
    }

    /// Writes the file that makes this engine a node, and restarts the services.
    fn become_node(&self, file: &NodeFile) -> Result<(), Refused> {
        file.write(&self.data)?;
        self.restart.send_replace(true);
        Ok(())
    }
}

/// Returns the name of a node: the chosen one, or its host name.
fn name_of(options: &NodeOptions, machine: &NodeDescription) -> Result<String, Refused> {
    let name = match options.name.as_str() {
        "" => machine.name.split('.').next().unwrap_or_default(),
        name => name,
    };
    let is_valid = !name.is_empty()
        && name.len() <= 63
        && !name.starts_with('-')
        && name
            .chars()
            .all(|c| c.is_ascii_alphanumeric() || "-_.".contains(c));
    if is_valid {
        return Ok(name.to_owned());
    }
    Err(Refused::new(
        format!("`{name}` is not a name for a node"),
        "use letters, digits, `-`, `_` and `.`, at most 63: `--name n1`",
    ))
}

/// Returns the answer to a request that has chosen the node's addresses.
fn reply_with_addresses(file: &NodeFile, mut warnings: Vec<String>) -> Response<MembershipReply> {
    warnings.extend(file.translated.iter().map(|ip| {
        format!("this host does not have the address {ip}; a router must forward it (NAT), with all ports unchanged")
    }));
    reply(file, warnings)
}

fn reply(file: &NodeFile, warnings: Vec<String>) -> Response<MembershipReply> {
    Response::new(MembershipReply {
        cluster: file.cluster().to_owned(),
        name: file.name.clone(),
        role: file.identity.role.to_string(),
        address: file.control.to_string(),
        managers: file.managers.iter().map(ToString::to_string).collect(),
        warnings,
        manager_names: Vec::new(),
        node_timeout_ms: 0,
    })
}

#[tonic::async_trait]
impl Membership for MembershipService {
    async fn create(
        &self,
        request: Request<CreateRequest>,
    ) -> Result<Response<MembershipReply>, Status> {
        let _busy = self.busy.lock().await;
        let created = self.create_cluster(request.into_inner()).await;
        created.map_err(|refused| refused.status("cannot create a cluster"))
    }

    async fn join(
        &self,
        request: Request<JoinRequest>,
    ) -> Result<Response<MembershipReply>, Status> {
        let _busy = self.busy.lock().await;
        let request = request.into_inner();
        let doing = format!("cannot join {}", request.addresses.join(", "));
        let joined = self.join_cluster(request).await;
        joined.map_err(|refused| refused.status(&doing))
    }

    async fn leave(&self, request: Request<LeaveRequest>) -> Result<Response<LeaveReply>, Status> {
        let _busy = self.busy.lock().await;
        let Some(file) = &self.file else {
            return Err(refusal::status(
                Code::FailedPrecondition,
                "this machine does not belong to a cluster",
                None,
            ));
        };
        let left = self.leave_cluster(file, request.into_inner().force).await;
        left.map_err(|refused| refused.status(&format!("cannot leave cluster {}", file.cluster())))
    }

    async fn check_host(
        &self,
        request: Request<CheckHostRequest>,
    ) -> Result<Response<CheckHostReply>, Status> {
        let project = api::convert::from_json(&request.get_ref().project_json, "the project")?;
        let findings_json =
            tokio::task::block_in_place(|| client::remote::check_for_client(&project));
        Ok(Response::new(CheckHostReply { findings_json }))
    }

    async fn diagnose(
        &self,
        request: Request<DiagnoseRequest>,
    ) -> Result<Response<DiagnoseReply>, Status> {
        let scope = api::convert::from_json(&request.get_ref().scope_json, "the scope")?;
        let dirs = client::engine::dirs::Dirs::new(Some(&self.data))
            .map_err(|failure| Status::internal(failure.in_one_line()))?;
        let mut checks = crate::doctor::check_here(&dirs, scope).await;
        if scope == crate::doctor::Scope::All {
            checks.extend(crate::doctor::data_disks(&self.agent).await);
            checks.extend(crate::doctor::firewall(&self.agent).await);
        }
        let checks_json = api::convert::to_json(&checks);
        Ok(Response::new(DiagnoseReply { checks_json }))
    }

    async fn engine_log(
        &self,
        _: Request<EngineLogRequest>,
    ) -> Result<Response<EngineLogReply>, Status> {
        let read = || crate::log::tail(&client::engine::dirs::Dirs::new(Some(&self.data))?);
        let text = tokio::task::block_in_place(read)
            .map_err(|failure| Status::internal(failure.in_one_line()))?;
        Ok(Response::new(EngineLogReply { text }))
    }

    async fn describe(
        &self,
        request: Request<DescribeRequest>,
    ) -> Result<Response<MembershipReply>, Status> {
        if *self.restart.borrow() {
            return Err(Status::unavailable("the engine is restarting its services"));
        }
        Ok(match &self.file {
            Some(file) if request.get_ref().check_links => reply(file, self.warnings(file).await),
            Some(file) => {
                let mut reply = reply(file, Vec::new());
                reply.get_mut().manager_names = self.agent.names_of(&file.managers);
                let timeout = self.group.as_ref().map(manager::Group::node_timeout);
                reply.get_mut().node_timeout_ms = timeout.map_or(0, |timeout| timeout.0);
                reply
            }
            None => Response::new(MembershipReply::default()),
        })
    }
}
