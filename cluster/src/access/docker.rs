//! The access of services to Docker's API, and the parts of others that they may see.

use std::path::Path;

use compose_spec::{Mount, MountKind};
use serde::{Deserialize, Serialize};

use crate::view::{ServiceView, TaskView};
use crate::{OneOff, ServiceKey, ServiceSpec, StackName, Standalone, State, Volume};

/// The paths at which a mount means Docker's socket if the node has one, and otherwise that of orc.
pub const DOCKER_SOCKETS: [&str; 2] = ["/var/run/docker.sock", "/run/docker.sock"];
/// The path at which a mount always means the socket of orc.
pub const OWN_SOCKET: &str = "/run/orc/docker.sock";

/// Stands for a message that a reader must not see.
pub const HIDDEN_TEXT: &str = "see `orc why`";

/// The rights of a client of Docker's API.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Access {
    /// Lists, descriptions without the values of variables, events, logs and statistics.
    Read,
    /// Everything, which equals root on the node.
    Full,
}

/// A container's use of the socket of orc.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct ApiUse {
    /// The first request that needed [`Access::Full`] in vain, such as `POST /containers/create`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub refused: Option<String>,
}

/// Returns whether a path of the host stands for the socket of Docker's API.
#[must_use]
pub fn is_api_socket(path: &Path) -> bool {
    DOCKER_SOCKETS
        .iter()
        .chain([&OWN_SOCKET])
        .any(|known| path == Path::new(known))
}

/// Returns whether a mount asks for the socket of Docker's API.
#[must_use]
pub fn mounts_api_socket(mount: &Mount) -> bool {
    mount.kind == MountKind::Bind
        && mount
            .source
            .as_ref()
            .is_some_and(|path| is_api_socket(path.as_ref()))
}

impl ServiceSpec {
    /// Returns whether the containers ask for Docker's API.
    #[must_use]
    pub fn uses_docker_api(&self) -> bool {
        self.compose.use_api_socket || self.compose.volumes.iter().any(mounts_api_socket)
    }

    /// Returns the parts that [`Access::Read`] may see. A new attribute stays hidden until it is named here.
    #[must_use]
    pub fn for_readers(&self) -> Self {
        let own = self.compose.clone();
        let compose = compose_spec::Service {
            environment: own
                .environment
                .into_keys()
                .map(|name| (name, Some(String::new())))
                .collect(),
            command: own.command,
            container_name: own.container_name,
            depends_on: own.depends_on,
            deploy: own.deploy,
            domainname: own.domainname,
            entrypoint: own.entrypoint,
            expose: own.expose,
            external_links: own.external_links,
            healthcheck: own.healthcheck,
            hostname: own.hostname,
            image: own.image,
            labels: own.labels,
            mem_limit: own.mem_limit,
            network_mode: own.network_mode,
            ports: own.ports,
            privileged: own.privileged,
            profiles: own.profiles,
            read_only: own.read_only,
            restart: own.restart,
            stdin_open: own.stdin_open,
            tty: own.tty,
            use_api_socket: own.use_api_socket,
            user: own.user,
            volumes: own.volumes,
            working_dir: own.working_dir,
            ..Default::default()
        };
        let one_off = self.one_off.clone().map(|one_off| OneOff {
            standalone: one_off
                .standalone
                .map(|request| Box::new(request.for_readers())),
            ..one_off
        });
        Self {
            compose,
            networks: self.networks.clone(),
            volumes: self.volumes.clone(),
            one_off,
            ..Self::default()
        }
    }
}

impl Standalone {
    fn for_readers(mut self) -> Self {
        self.config.remove("Env");
        // The options of log drivers can hold tokens, and those of volumes passwords.
        self.host_config.remove("LogConfig");
        self.host_config.remove("Mounts");
        self
    }
}

impl TaskView {
    /// Removes what other nodes must not learn. A node that knows the id of an image can download it.
    pub fn reduce(&mut self) {
        self.task.spec = self.task.spec.for_readers().into();
        if let Some(container) = &mut self.task.status.container {
            container.image.clear();
        }
        self.hide_texts();
    }

    /// Replaces the texts of errors and checks. They can quote anything that a container or its settings contain.
    pub fn hide_texts(&mut self) {
        self.task.status.warnings = Default::default();
        let reason = self.waits.iter_mut().map(|wait| &mut wait.reason);
        for text in self.task.status.texts_mut().chain(reason) {
            HIDDEN_TEXT.clone_into(text);
        }
    }
}

impl ServiceView {
    /// Does the same as [`TaskView::reduce`] for a service and its tasks.
    pub fn reduce(&mut self) {
        self.spec = self.spec.for_readers().into();
        self.tasks.values_mut().for_each(TaskView::reduce);
        self.pending.clear();
    }
}

impl Volume {
    /// Removes the options, which can hold the password of a file server.
    pub fn reduce(&mut self) {
        self.spec.compose.driver_opts.clear();
    }
}

impl State {
    /// Returns the level of a service that asks for Docker's API. Only a caller with full access can create a standalone
    /// container, so there `:ro` decides.
    pub(crate) fn docker_access(&self, key: &ServiceKey, spec: &ServiceSpec) -> Option<Access> {
        let is_granted = || {
            let stack = self.stacks.get(&StackName::standalone());
            stack.is_some_and(|stack| stack.docker_grants.contains(key))
        };
        let is_writable = |mount: &Mount| mounts_api_socket(mount) && !mount.read_only;
        let is_own_choice =
            spec.standalone().is_some() && spec.compose.volumes.iter().any(is_writable);
        spec.uses_docker_api().then(|| {
            match spec.compose.use_api_socket || is_own_choice || is_granted() {
                true => Access::Full,
                false => Access::Read,
            }
        })
    }
}
