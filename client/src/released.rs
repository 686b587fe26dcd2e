//! The entry points of release 0.2 that have no [`Site`]. They guess it from state of the process, as that release did.
//!
//! They exist only for programs that were written against it. `clippy.toml` keeps our own code from calling them, so orc
//! itself never sets that state.

#![allow(
    clippy::disallowed_methods,
    reason = "these entry points use each other"
)]

use std::sync::{Arc, OnceLock};

use cluster::{RevisionNote, RevisionOrigin};
use compose_spec::{Diagnostic, Files, LoadRequest, Loaded, Target};

use crate::engine::dirs::Dirs;
use crate::failure::Outcome;
use crate::ops::up::{Options, Up};
use crate::remote::{Address, FindLogins, Remote};
use crate::report::Report;
use crate::site::Engine;
use crate::source::Sources;
use crate::stack_request::StackRequest;
use crate::{Client, Site};

static CURRENT: OnceLock<Arc<Remote>> = OnceLock::new();

/// The entry in the environment of a request with which [`for_engine`] marks the Docker back end. No shell can set this name.
const DOCKER_BACKEND: &str = "=docker";

impl Site {
    /// Returns the engine that [`connect`] has reached, or else `own`.
    fn current_or(own: Self) -> Self {
        let remote = CURRENT.get().cloned().map(Engine::Remote);
        remote.map_or(own, Self::new)
    }

    /// Returns the site of a released function that takes directories.
    pub(crate) fn of_dirs(dirs: &Dirs) -> Self {
        Self::current_or(Self::local(dirs.clone()))
    }

    /// Returns the site of a released function that takes the result of [`for_engine`].
    pub(crate) fn of_request(request: &LoadRequest) -> Self {
        Self::current_or(Self::new(Engine::Assumed {
            target: request.target,
            has_docker: request.env.contains_key(DOCKER_BACKEND),
        }))
    }

    /// Returns the site of a released function that only needs to know whether the engine is on another host.
    pub(crate) fn of_process() -> Self {
        Self::current_or(Self::assumed(Target::Node))
    }
}

/// For programs written against 0.2; see [`Site::host`]. Returns the engine that [`connect`] has reached.
#[must_use]
pub fn current() -> Option<&'static Remote> {
    CURRENT.get().map(Arc::as_ref)
}

/// For programs written against 0.2; see [`Site::over_ssh`]. Afterwards, every function without a site uses that engine. A
/// second call does nothing.
pub fn connect(address: &Address, find_logins: FindLogins) -> Outcome<&'static Remote> {
    if let Some(remote) = current() {
        return Ok(remote);
    }
    let remote = Remote::open(address, find_logins)?;
    Ok(CURRENT.get_or_init(|| Arc::new(remote)))
}

/// For programs written against 0.2; see [`Site::load_runnable`]. Adapts a request to the engine that will run the project.
pub fn for_engine(mut request: LoadRequest, dirs: &Dirs) -> Outcome<LoadRequest> {
    let site = Site::of_dirs(dirs);
    request.target = site.target();
    if site.has_docker() {
        request.env.insert(DOCKER_BACKEND.to_owned(), String::new());
    }
    Ok(request)
}

/// For programs written against 0.2; see [`Site::load_runnable`].
pub fn load_runnable(
    request: &LoadRequest,
    files: &dyn Files,
    shown: &[Diagnostic],
    output: &dyn Report,
) -> Outcome<(Loaded, Vec<Diagnostic>)> {
    Site::of_request(request).load_runnable(request, files, shown, output)
}

/// For programs written against 0.2; see [`Site::note`].
pub fn note(origin: RevisionOrigin, message: Option<&str>) -> RevisionNote {
    Site::of_process().note(origin, message)
}

/// For programs written against 0.2; see [`Site::user_name`].
pub fn user_name() -> String {
    Site::of_process().user_name()
}

impl Remote {
    /// For programs written against 0.2. Returns the directories for [`Client::connect`], which are not on this host.
    #[must_use]
    pub fn dirs(&self) -> Dirs {
        Dirs {
            data: self.data.clone(),
            run: format!("ssh://{}", self.host).into(),
        }
    }
}

impl Dirs {
    /// For programs written against 0.2; see [`Site::is_node`].
    pub fn is_node(&self) -> bool {
        Site::of_dirs(self).is_node()
    }
}

impl Client {
    /// For programs written against 0.2; see [`Site::connect`].
    pub async fn connect(dirs: &Dirs) -> Outcome<Self> {
        Site::of_dirs(dirs).connect().await
    }

    /// For programs written against 0.2; see [`Site::running`].
    pub async fn running(dirs: &Dirs) -> Outcome<Option<Self>> {
        Site::of_dirs(dirs).running().await
    }
}

impl Sources {
    /// For programs written against 0.2; see [`Site::sources`].
    pub async fn connect(dirs: &Dirs) -> Outcome<Self> {
        Site::of_dirs(dirs).sources().await
    }
}

impl Up {
    /// For programs written against 0.2; see [`Up::prepare_at`].
    pub async fn prepare(
        dirs: &Dirs,
        request: &mut StackRequest,
        loaded: &Loaded,
        options: &Options,
        output: &dyn Report,
    ) -> Outcome<Self> {
        Self::prepare_at(&Site::of_dirs(dirs), request, loaded, options, output).await
    }
}
