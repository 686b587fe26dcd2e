//! The place where a command runs: the way to its engine, and what that engine can do.
//!
//! [`cluster::attributes`] says which kind of site refuses which attribute, and [`Site::findings`] applies all rules to a project.

mod connect;
mod findings;
mod stack_settings;

use std::path::{Path, PathBuf};
use std::sync::{Arc, Mutex, OnceLock};

use cluster::view::StackView;
use cluster::{RevisionNote, RevisionOrigin};
use compose_spec::Target;

pub(crate) use connect::check_socket_owner;

use crate::engine::backend;
use crate::engine::dirs::{Dirs, NODE_FILE};
use crate::failure::{Failure, Outcome};
use crate::remote::{Address, FindLogins, Remote};

/// The engine that a command is for. A front end creates one site, and passes it down. Clones share the connection.
///
/// The role and the back end are looked up for each question, because `orc join` and `orc engine backend` change them.
#[derive(Clone, Debug)]
pub struct Site {
    engine: Engine,
    /// The source that the files come from; `None` for the files of a user.
    source: Option<SourceRights>,
    /// The last answer to [`Site::prepare_stack`].
    stack: Arc<Mutex<cluster::access::StackSettings>>,
    observer: Arc<OnceLock<StackObserver>>,
}

type OnStack = dyn Fn(&str, Option<&StackView>) + Send + Sync;

/// See [`Site::observe`].
struct StackObserver(Box<OnStack>);

impl std::fmt::Debug for StackObserver {
    fn fmt(&self, formatter: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        formatter.write_str("StackObserver")
    }
}

#[derive(Clone, Debug)]
pub(crate) enum Engine {
    Local(Dirs),
    Remote(Arc<Remote>),
    /// An engine that this user could run on this host.
    Assumed {
        target: Target,
        has_docker: bool,
    },
    /// Any engine of this kind, on an unknown host.
    Any(Target),
}

#[derive(Clone, Debug)]
struct SourceRights {
    /// The root of the repository.
    root: PathBuf,
    is_restricted: bool,
}

impl Site {
    /// Returns the engine of this host with these directories. It need not run.
    #[must_use]
    pub fn local(dirs: Dirs) -> Self {
        Self::new(Engine::Local(dirs))
    }

    /// Connects through `ssh` to the only host of an address, or to a member of the cluster that it names. Blocks.
    pub fn over_ssh(address: &Address, find_logins: FindLogins) -> Outcome<Self> {
        let remote = Remote::open(address, find_logins)?;
        Ok(Self::new(Engine::Remote(Arc::new(remote))))
    }

    /// Returns the engine behind the socket of the shared dashboard, for one of its users.
    pub async fn for_dashboard(
        socket: &Path,
        credential: &cluster::access::Credential,
        host: &str,
    ) -> Outcome<Self> {
        let remote = Remote::for_dashboard(socket, credential, host).await?;
        Ok(Self::new(Engine::Remote(Arc::new(remote))))
    }

    /// Returns a site without an engine, which can only check projects. One machine means a host like this one.
    #[must_use]
    pub fn assumed(target: Target) -> Self {
        let has_docker = false;
        Self::new(Engine::Assumed { target, has_docker })
    }

    /// Returns a site that checks only what every engine of a kind refuses.
    #[must_use]
    pub fn any(target: Target) -> Self {
        Self::new(Engine::Any(target))
    }

    /// Returns whether the site means a certain host.
    #[must_use]
    pub fn is_known(&self) -> bool {
        !matches!(self.engine, Engine::Any(_))
    }

    pub(crate) fn new(engine: Engine) -> Self {
        Self {
            engine,
            source: None,
            stack: Arc::default(),
            observer: Arc::default(),
        }
    }

    /// Passes each state of each stack that an operation watches to a function, beginning with the state before the change.
    /// A site has at most one observer.
    pub fn observe(&self, observer: impl Fn(&str, Option<&StackView>) + Send + Sync + 'static) {
        self.observer
            .get_or_init(|| StackObserver(Box::new(observer)));
    }

    pub(crate) fn notify_observer(&self, stack: &str, view: Option<&StackView>) {
        if let Some(StackObserver(observer)) = self.observer.get() {
            observer(stack, view);
        }
    }

    /// Returns whether the files belong to a user of the engine's own host, whose Docker settings apply there.
    pub(crate) fn is_of_local_user(&self) -> bool {
        self.dirs().is_some() && self.source.is_none()
    }

    /// Returns the same engine for the files of a repository, which may do less than those of a user.
    pub(crate) fn for_source(&self, root: &Path, is_restricted: bool) -> Self {
        Self {
            engine: self.engine.clone(),
            stack: Arc::default(),
            observer: Arc::default(),
            source: Some(SourceRights {
                root: root.to_owned(),
                is_restricted,
            }),
        }
    }

    /// Returns the directories of the engine, if it is on this host.
    #[must_use]
    pub fn dirs(&self) -> Option<&Dirs> {
        match &self.engine {
            Engine::Local(dirs) => Some(dirs),
            Engine::Remote(_) | Engine::Assumed { .. } | Engine::Any(_) => None,
        }
    }

    /// Like [`Site::dirs`], for steps that cannot do without them.
    pub(crate) fn own_dirs(&self) -> Outcome<&Dirs> {
        self.dirs()
            .ok_or_else(|| Failure::new("cannot use the engine: it is not on this host"))
    }

    /// Returns the connection to the engine, if it is on another host.
    pub(crate) fn remote(&self) -> Option<&Remote> {
        match &self.engine {
            Engine::Remote(remote) => Some(remote),
            Engine::Local(_) | Engine::Assumed { .. } | Engine::Any(_) => None,
        }
    }

    /// Returns the engine's host with its user, unless it is this host.
    #[must_use]
    pub fn host(&self) -> Option<&str> {
        self.remote().map(|remote| remote.host.as_str())
    }

    /// Returns the runtime that drives the connection. Its tasks exchange messages with the engine without waking another thread.
    #[must_use]
    pub fn runtime(&self) -> tokio::runtime::Handle {
        let own = self.remote().and_then(|remote| remote.runtime());
        own.map_or_else(tokio::runtime::Handle::current, |own| own.handle().clone())
    }

    /// Returns the data directory on the engine's host. It is empty without an engine.
    #[must_use]
    pub fn data_dir(&self) -> &Path {
        match &self.engine {
            Engine::Local(dirs) => &dirs.data,
            Engine::Remote(remote) => &remote.data,
            Engine::Assumed { .. } | Engine::Any(_) => Path::new(""),
        }
    }

    /// Returns whether the engine belongs to a cluster.
    #[must_use]
    pub fn is_node(&self) -> bool {
        match &self.engine {
            Engine::Local(dirs) => dirs.data.join(NODE_FILE).exists(),
            Engine::Remote(remote) => remote.greeting().is_node,
            Engine::Assumed { target, .. } | Engine::Any(target) => *target == Target::Cluster,
        }
    }

    /// Returns the target for the loader.
    #[must_use]
    pub fn target(&self) -> Target {
        match self.is_node() {
            true => Target::Cluster,
            false => Target::Node,
        }
    }

    /// Returns whether Docker runs all containers. In a cluster, each node has its own back end, and refuses for itself.
    pub(crate) fn has_docker(&self) -> bool {
        let is_chosen = match &self.engine {
            // An engine that cannot read its choice does not start, and says why.
            Engine::Local(dirs) => matches!(backend::docker_socket(dirs), Ok(Some(_))),
            Engine::Remote(remote) => remote.greeting().has_docker,
            Engine::Assumed { has_docker, .. } => *has_docker,
            Engine::Any(_) => false,
        };
        is_chosen && !self.is_node()
    }

    /// Returns the note of a revision that the user of this process requests.
    #[must_use]
    pub fn note(&self, origin: RevisionOrigin, message: Option<&str>) -> RevisionNote {
        RevisionNote {
            author: self.user_name(),
            origin,
            message: message.unwrap_or_default().to_owned(),
            failure: None,
        }
    }

    /// Returns the name of the user who runs this process, also below `sudo`. For an engine on another host, it includes this one's.
    #[must_use]
    pub fn user_name(&self) -> String {
        let Some(host) = self.host() else {
            return local_user_name();
        };
        let account = host
            .rsplit_once('@')
            .map(|(account, _)| format!(" as {account}"));
        format!(
            "{}@{}{}",
            local_user_name(),
            rustix::system::uname().nodename().to_string_lossy(),
            account.unwrap_or_default()
        )
    }
}

fn local_user_name() -> String {
    let id = rustix::process::getuid();
    if let Some(user) = crate::project::variable("SUDO_USER").filter(|_| id.is_root()) {
        return user;
    }
    crate::host::user_name(id)
}
