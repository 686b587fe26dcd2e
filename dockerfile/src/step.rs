//! The steps of a stage, with all variables expanded: the input of a builder.

use std::collections::BTreeMap;

use crate::config::ImageConfig;
use crate::diagnostic::{Diagnostic, Location};
use crate::mode::Mode;
use crate::pattern::Pattern;

/// A stage whose variables are expanded.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Evaluated {
    /// One step per instruction.
    pub steps: Vec<Step>,
    /// The configuration of the result.
    pub config: ImageConfig,
    /// The `ARG`s that stages on top of this one inherit.
    pub args: BTreeMap<String, String>,
    /// Warnings that only the expanded values show.
    pub warnings: Vec<Diagnostic>,
}

/// One instruction as the builder runs it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Step {
    /// The instruction's place in the Dockerfile.
    pub location: Location,
    /// The instruction as written, on one line.
    pub text: String,
    /// The entry in the image's history. Secrets are masked.
    pub history: String,
    /// The work.
    pub operation: Operation,
}

impl Step {
    /// Where the step takes files from.
    pub fn sources(&self) -> impl Iterator<Item = &Source> {
        let (copied, mounts): (Option<&Source>, &[Mount]) = match &self.operation {
            Operation::Copy(copy) => (Some(&copy.source), &[]),
            Operation::Run(run) => (None, &run.mounts),
            Operation::Configure | Operation::Workdir { .. } => (None, &[]),
        };
        let mounted = mounts.iter().filter_map(|mount| match &mount.kind {
            MountKind::Bind { source, .. } => Some(source),
            MountKind::Cache { source, .. } => source.as_ref().map(|(source, _)| source),
            _ => None,
        });
        copied.into_iter().chain(mounted)
    }
}

/// The work of a step.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Operation {
    /// Only the configuration changes.
    Configure,
    /// Creates the working directory if it does not exist, with mode 0755, for the step's user.
    Workdir {
        /// An absolute path.
        path: String,
        /// The owner; empty means root.
        user: String,
    },
    /// Runs a command in a container.
    Run(Run),
    /// Copies files.
    Copy(Copy),
}

impl Operation {
    /// Returns a text that differs for different work. Locations and proxies do not count. The text may change with a new
    /// version of this crate, which only costs a rebuild.
    #[must_use]
    pub fn cache_text(&self) -> String {
        let mut work = self.clone();
        match &mut work {
            Operation::Run(run) => {
                run.proxies.clear();
                for mount in &mut run.mounts {
                    mount.location = Location::default();
                    if let MountKind::Bind { source, .. } = &mut mount.kind {
                        *source = Source::Context;
                    }
                }
            }
            Operation::Copy(copy) => {
                // The content of a source counts, not its name or position.
                copy.source = Source::Context;
                for (_, location) in &mut copy.paths {
                    *location = Location::default();
                }
            }
            Operation::Configure | Operation::Workdir { .. } => {}
        }
        format!("{work:?}")
    }
}

/// A `RUN`.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Run {
    /// The program.
    pub command: Command,
    /// All variables of the process, except for the proxies.
    pub env: Vec<(String, String)>,
    /// Proxy variables. They must not reach the cache key, the image or its history.
    pub proxies: BTreeMap<String, String>,
    /// The user; empty means root.
    pub user: String,
    /// The working directory; an absolute path.
    pub working_dir: String,
    /// Further files that the command sees.
    pub mounts: Vec<Mount>,
    /// The network.
    pub network: Network,
    /// `--security=insecure`: the command gets all privileges.
    pub insecure: bool,
}

/// The program of a `RUN`.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Command {
    /// A program with its arguments.
    Arguments(Vec<String>),
    /// A heredoc that begins with `#!`: the builder runs it as a file.
    Script(String),
}

/// `--network`.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Network {
    /// The network of the build.
    #[default]
    Default,
    /// Only `lo`.
    None,
    /// The host's network.
    Host,
}

/// A `--mount`.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Mount {
    /// The absolute path in the container.
    pub target: String,
    /// Writes fail.
    pub read_only: bool,
    /// The content of the mount.
    pub kind: MountKind,
    /// Its place in the Dockerfile.
    pub location: Location,
}

/// The content of a mount.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum MountKind {
    /// Files of the context, a stage or an image. Changes are discarded.
    Bind {
        /// Where they come from.
        source: Source,
        /// The path in the source.
        path: String,
    },
    /// A directory that outlives the build.
    Cache {
        /// Builds with the same id share it.
        id: String,
        /// The initial content.
        source: Option<(Source, String)>,
        /// `shared`, `private` or `locked`.
        sharing: String,
        /// The mode of the directory, if given.
        mode: Option<u32>,
        /// The owner of the directory, if given.
        uid: Option<u32>,
        /// Its group, if given.
        gid: Option<u32>,
    },
    /// An empty directory in memory.
    Tmpfs {
        /// Its size in bytes; 0 means no limit.
        size: u64,
    },
    /// A secret as a file, a variable or both.
    Secret {
        /// The name of the secret.
        id: String,
        /// The variable that holds it.
        env: Option<String>,
        /// Whether the secret appears as a file at the mount's target.
        file: bool,
        /// The build fails without it.
        required: bool,
        /// Mode of the file.
        mode: u32,
        /// Owner of the file.
        uid: u32,
        /// Group of the file.
        gid: u32,
    },
    /// The socket of an SSH agent.
    Ssh {
        /// The name of the agent.
        id: String,
        /// The build fails without it.
        required: bool,
        /// Mode of the socket.
        mode: u32,
        /// Owner of the socket.
        uid: u32,
        /// Group of the socket.
        gid: u32,
    },
}

/// Where files come from.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Source {
    /// The context of the build.
    Context,
    /// A context that was given by name.
    NamedContext(String),
    /// An earlier stage, by its position.
    Stage(usize),
    /// An image.
    Image(String),
}

/// A `COPY` or `ADD`.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Copy {
    /// It is an `ADD`: sources may be archives, URLs and Git repositories.
    pub add: bool,
    /// Where the files come from.
    pub source: Source,
    /// Paths or patterns in the source, with their places.
    pub paths: Vec<(String, Location)>,
    /// Files from heredocs.
    pub inline: Vec<InlineFile>,
    /// An absolute path.
    pub destination: String,
    /// The destination ends with a slash: it is a directory, even if it does not exist yet.
    pub into_directory: bool,
    /// `--chown`.
    pub owner: Option<Owner>,
    /// `--chmod`, octal or symbolic.
    pub mode: Option<Mode>,
    /// `--link`: the layer does not depend on the ones below.
    pub link: bool,
    /// `--parents`: the directories of the source are kept.
    pub parents: bool,
    /// `--exclude`.
    pub exclude: Vec<Pattern>,
    /// `--unpack`: overrides whether archives are unpacked.
    pub unpack: Option<bool>,
    /// `--checksum`.
    pub checksum: Option<String>,
    /// `--keep-git-dir`.
    pub keep_git_directory: bool,
}

/// The owner of copied files: names or numbers.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Owner {
    /// The user.
    pub user: String,
    /// The group; `None` means the user's, or the same number.
    pub group: Option<String>,
}

/// A file whose content is in the Dockerfile.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct InlineFile {
    /// Its name, if the destination is a directory.
    pub name: String,
    /// Its content.
    pub content: String,
}
