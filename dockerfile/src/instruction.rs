//! A Dockerfile as it was read, before any variable is expanded.

use std::collections::BTreeSet;

use crate::diagnostic::Location;
use crate::heredoc::Heredoc;

/// A Dockerfile without syntax errors.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Dockerfile {
    pub(crate) escape: char,
    /// The `ARG`s before the first `FROM`.
    pub(crate) global_args: Vec<Instruction>,
    pub(crate) stages: Vec<Stage>,
    pub(crate) checks: Checks,
}

/// The settings of `# check=`.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct Checks {
    pub(crate) skip_all: bool,
    pub(crate) skip: BTreeSet<String>,
    /// A warning fails the build.
    pub(crate) error: bool,
}

/// A `FROM` and the instructions after it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Stage {
    /// Its name in lower case, from `AS`.
    pub name: Option<String>,
    /// The place of the `FROM`.
    pub location: Location,
    /// The image or stage to build on, as written.
    pub(crate) image: String,
    pub(crate) platform: Option<String>,
    pub(crate) instructions: Vec<Instruction>,
}

/// One instruction.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Instruction {
    pub(crate) location: Location,
    /// The whole instruction on one line.
    pub(crate) text: String,
    pub(crate) kind: Kind,
}

/// An instruction with its arguments as written.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum Kind {
    Arg(Vec<(String, Option<String>)>),
    Env(Vec<(String, String)>),
    Label(Vec<(String, String)>),
    Run(RunArguments),
    /// `COPY` and `ADD`.
    Copy(CopyArguments),
    Cmd(Form),
    Entrypoint(Form),
    Shell(Vec<String>),
    User(String),
    Workdir(String),
    Expose(Vec<String>),
    Volume(Vec<String>),
    StopSignal(String),
    /// `None` is `HEALTHCHECK NONE`.
    Healthcheck(Option<HealthcheckArguments>),
    OnBuild(String),
    Maintainer(String),
}

/// A command in one of its two forms.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum Form {
    /// A text for the shell.
    Shell(String),
    /// A JSON array: the program and its arguments.
    Exec(Vec<String>),
}

/// A `--name=value`.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Flag {
    pub(crate) name: String,
    pub(crate) value: Option<String>,
    pub(crate) location: Location,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct RunArguments {
    pub(crate) flags: Vec<Flag>,
    pub(crate) command: Form,
    pub(crate) heredocs: Vec<Heredoc>,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct CopyArguments {
    /// It is an `ADD`.
    pub(crate) add: bool,
    pub(crate) flags: Vec<Flag>,
    pub(crate) sources: Vec<(String, Location)>,
    pub(crate) destination: String,
    pub(crate) heredocs: Vec<Heredoc>,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct HealthcheckArguments {
    pub(crate) flags: Vec<Flag>,
    pub(crate) command: Form,
}

/// Returns the value of a flag. The last one counts.
pub(crate) fn flag<'a>(flags: &'a [Flag], name: &str) -> Option<&'a Flag> {
    flags.iter().rev().find(|flag| flag.name == name)
}

/// Whether a flag without a value, or with `=true`, is set.
pub(crate) fn is_set(flags: &[Flag], name: &str) -> bool {
    flag(flags, name).is_some_and(|flag| flag.value.as_deref().is_none_or(|value| value == "true"))
}
