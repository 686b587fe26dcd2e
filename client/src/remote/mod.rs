//! An engine on another host, which is reached through the user's `ssh`.
//!
//! [`Site::over_ssh`] connects to it. The files of projects then travel with their requests.
//!
//! The standard input and output of `ssh` carry the same gRPC protocol as the local socket. Bind-mounted files are sent
//! as archives (`bundle`). For a build context, only the differences from the node's copy are sent.

mod address;
mod choice;
pub mod contexts;
pub(crate) mod files;
pub(crate) mod mounts;
mod ssh;
pub(crate) mod upload;

use std::fmt;
use std::future::Future;
use std::path::{Path, PathBuf};
use std::pin::Pin;

use api::convert::{from_json, to_json};
use api::hex::sha256;
use api::membership::{CheckHostRequest, DescribeRequest};
use cluster::access::{Caller, Credential};
use compose_spec::Project;
use serde::{Deserialize, Serialize};
use tokio::io::AsyncWriteExt;
use tokio::runtime::Runtime;
use tokio::sync::watch;
use tonic::transport::Channel;

pub use address::Address;

use self::choice::Choice;
use crate::Site;
use crate::failure::{Context, Outcome};
use crate::host::{self, Findings};
use crate::project::variable;

/// Returns a `config.json` with the user's logins for an image, or for the images that any other text may name.
pub type FindLogins = fn(String) -> Pin<Box<dyn Future<Output = Option<String>> + Send>>;

/// The line that `orc engine connect` prints before it passes bytes on.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub struct Greeting {
    pub data: PathBuf,
    pub is_node: bool,
    /// Whether the engine can change stacks: it is a single machine, or a manager that has a leader.
    pub is_able: bool,
    /// Whether Docker runs its containers.
    pub has_docker: bool,
    /// The ID of the node's cluster. Release 0.5 sends neither this field nor the following ones.
    pub cluster: Option<String>,
    /// The number of that cluster's nodes that do not respond, if the engine is a manager.
    pub silent_nodes: Option<usize>,
    /// Whether the other managers have removed this one, or have recovered the cluster without it.
    #[serde(default)]
    pub is_removed: bool,
}

impl Greeting {
    /// Begins the line. A login script may print others before it.
    pub const MARK: &str = "orc-engine ";
    /// Begins an earlier line, which is not meant for the client.
    pub const USAGE_MARK: &str = "orc-usage ";
}

/// The connection to an engine on another host.
pub struct Remote {
    /// The host that has answered, with its user.
    pub host: String,
    /// The data directory on that host.
    pub(crate) data: PathBuf,
    greeting: watch::Receiver<Greeting>,
    /// The cluster that the host must still belong to when the connection is opened again.
    required_cluster: watch::Sender<Option<String>>,
    channel: Channel,
    find_logins: FindLogins,
    /// Drives the channel. A command may have several runtimes, one after the other.
    runtime: Background,
}

impl fmt::Debug for Remote {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.host)
    }
}

/// A runtime that may be dropped inside another one, where a plain runtime would panic.
struct Background(Option<Runtime>);

impl Drop for Background {
    fn drop(&mut self) {
        self.0
            .take()
            .into_iter()
            .for_each(Runtime::shutdown_background);
    }
}

impl Address {
    /// Lets the next command find out again which cluster the hosts belong to.
    pub fn forget_cluster(&self) {
        if let Some(path) = self.choice_file() {
            let _ = std::fs::remove_file(path);
        }
    }

    fn choice_file(&self) -> Option<PathBuf> {
        cache_file("hosts", self.to_string().as_bytes())
    }
}

impl Remote {
    /// Connects to a host of an address. Several hosts name one cluster, and no host outside of it is used.
    pub(crate) fn open(address: &Address, find_logins: FindLogins) -> Outcome<Self> {
        if let [host] = &address.hosts[..] {
            return Self::open_host(address, host, find_logins);
        }
        let memory = address.choice_file();
        let read = |path| serde_json::from_slice(&std::fs::read(path).ok()?).ok();
        let last: Option<Choice> = memory.as_ref().and_then(read);
        let (choice, remote) = choice::choose(address, last.as_ref(), |host| {
            let remote = Self::open_host(address, host, find_logins)?;
            Ok((remote.greeting_with_cluster(), remote))
        })?;
        if let Some(path) = memory
            && last.as_ref() != Some(&choice)
        {
            remember(&path, &to_json(&choice));
        }
        remote.required_cluster.send_replace(choice.cluster);
        Ok(remote)
    }

    fn open_host(address: &Address, host: &str, find_logins: FindLogins) -> Outcome<Self> {
        let (stream, greeting) = ssh::open(address, host)?;
        let runtime = tokio::runtime::Builder::new_multi_thread()
            .worker_threads(1)
            .enable_all()
            .build();
        let runtime = runtime.doing(|| "cannot start".to_owned())?;
        let data = greeting.data.clone();
        let (greeted, greeting) = watch::channel(greeting);
        let (required_cluster, required) = watch::channel(None::<String>);
        let (address, name) = (address.clone(), host.to_owned());
        // Images and builds are on this host, so the command stays with it.
        let reopen = move || {
            let (address, host, greeted) = (address.clone(), name.clone(), greeted.clone());
            let required = required.borrow().clone();
            let open = move || {
                let (stream, greeting) = ssh::open(&address, &host)?;
                if let Some(cluster) = required {
                    choice::check_member(&host, &greeting, Some(&cluster))?;
                }
                Outcome::Ok((stream, greeting))
            };
            async move {
                let opened = host_ops::task::spawn_blocking(open).await?;
                let (stream, greeting) =
                    opened.map_err(|failure| std::io::Error::other(failure.in_one_line()))?;
                greeted.send_replace(greeting);
                tokio::net::UnixStream::from_std(stream)
            }
        };
        let channel = {
            let _inside = runtime.enter();
            api::unix::connect_over(
                tokio::net::UnixStream::from_std(stream).doing(|| "cannot start".to_owned())?,
                reopen,
            )
        };
        Ok(Self {
            host: host.to_owned(),
            data,
            greeting,
            required_cluster,
            channel,
            find_logins,
            runtime: Background(Some(runtime)),
        })
    }

    /// Connects to the socket in the dashboard's container, as the user behind a credential.
    pub(crate) async fn for_dashboard(
        socket: &Path,
        credential: &Credential,
        host: &str,
    ) -> Outcome<Self> {
        let (socket, line) = (socket.to_owned(), api::access::introduction(credential));
        let open = move || {
            let (socket, line) = (socket.clone(), line.clone());
            async move {
                let mut stream = tokio::net::UnixStream::connect(socket).await?;
                stream.write_all(&line).await.map(|()| stream)
            }
        };
        let first = open()
            .await
            .doing(|| "cannot reach the engine".to_owned())?;
        let channel = api::unix::connect_over(first, open);
        // The caller's own requests report an invalid credential.
        let identity = api::access_client(channel.clone())
            .identify(api::access_control::Empty {})
            .await;
        let greeting = Greeting {
            is_node: identity.is_ok_and(|identity| identity.get_ref().is_node),
            ..Greeting::default()
        };
        Ok(Self {
            host: host.to_owned(),
            data: PathBuf::new(),
            greeting: watch::channel(greeting).1,
            required_cluster: watch::channel(None).0,
            channel,
            find_logins: |_| Box::pin(async { None }),
            runtime: Background(None),
        })
    }

    pub(crate) fn greeting(&self) -> Greeting {
        self.greeting.borrow().clone()
    }

    /// Returns the greeting, and asks a node of release 0.5 for the cluster that it has left out. Blocks.
    fn greeting_with_cluster(&self) -> Greeting {
        let mut greeting = self.greeting();
        if greeting.is_node && greeting.cluster.is_none() {
            let mut client = api::membership_client(self.channel());
            let reply =
                self.block_on(async move { client.describe(DescribeRequest::default()).await });
            greeting.cluster = reply.and_then(|reply| Some(reply.ok()?.into_inner().cluster));
        }
        greeting
    }

    /// Keeps the connection usable when the host leaves its cluster, for the command that makes it leave.
    pub(crate) fn allow_leaving(&self) {
        self.required_cluster.send_replace(None);
    }

    pub(crate) fn channel(&self) -> Channel {
        self.channel.clone()
    }

    pub(crate) fn runtime(&self) -> Option<&Runtime> {
        self.runtime.0.as_ref()
    }

    pub(crate) async fn logins(&self, text: &str) -> Option<String> {
        (self.find_logins)(text.to_owned()).await
    }

    /// Returns what the engine's host lacks for a project. If it does not say, the start of the service will.
    pub(crate) fn check_host(&self, project: &Project, directory: &Path) -> Findings {
        let project_json = to_json(&mounts::without_own(project, directory));
        let mut client = api::membership_client(self.channel());
        let reply = self
            .block_on(async move { client.check_host(CheckHostRequest { project_json }).await });
        let reply = reply.and_then(Result::ok);
        reply
            .and_then(|reply| from_json(&reply.get_ref().findings_json, "findings").ok())
            .unwrap_or_default()
    }

    /// Returns whether the SSH key acts as a user who is not an admin. Blocks.
    pub(crate) fn is_limited(&self) -> bool {
        let mut client = api::access_client(self.channel());
        let reply =
            self.block_on(async move { client.identify(api::access_control::Empty {}).await });
        let caller = reply.and_then(|reply| {
            from_json::<Caller>(&reply.ok()?.get_ref().caller_json, "the caller").ok()
        });
        caller.is_some_and(|caller| caller.limited().is_some())
    }

    /// Waits for a request, also inside another runtime.
    fn block_on<T: Send + 'static>(
        &self,
        request: impl Future<Output = T> + Send + 'static,
    ) -> Option<T> {
        let (answer, answered) = std::sync::mpsc::channel();
        self.runtime()?
            .spawn(async move { answer.send(request.await).is_ok() });
        answered.recv().ok()
    }
}

/// Answers the request of a client on another host to check this one.
#[must_use]
pub fn check_for_client(project: &Project) -> Vec<u8> {
    to_json(&host::check_all(project))
}

/// Replaces the path of the user's `config.json` with the logins that a text needs, if the engine is on another host.
pub(crate) async fn send_logins(
    site: &Site,
    text: &str,
    docker_config: &mut String,
    environment: &mut impl Extend<(String, String)>,
) {
    if let Some(remote) = site.remote() {
        docker_config.clear();
        environment.extend(
            remote
                .logins(text)
                .await
                .map(|logins| (api::SENT_LOGINS.to_owned(), logins)),
        );
    }
}

/// Returns a directory of the user: the value of an XDG variable, or a path in the home directory.
fn user_directory(name: &str, in_home: &str) -> Option<PathBuf> {
    let base = variable(name)
        .map(PathBuf::from)
        .or_else(|| Some(Path::new(&variable("HOME")?).join(in_home)));
    base.map(|base| base.join("orc"))
}

fn cache_file(kind: &str, key: &[u8]) -> Option<PathBuf> {
    Some(
        user_directory("XDG_CACHE_HOME", ".cache")?
            .join(kind)
            .join(sha256(key)),
    )
}

/// Writes a file of the cache. Without it, the next command has to ask the hosts again.
fn remember(path: &Path, content: &[u8]) {
    let _ = path.parent().map(std::fs::create_dir_all);
    let _ = host_ops::file::replace_with(path, content, 0o600, false);
}
