//! Turns a Dockerfile into build steps, or into precise diagnostics.
//!
//! [`parse`] reads the text and finds every mistake in it. [`Dockerfile::plan`] chooses the stages that the target needs.
//! [`Plan::evaluate`] then expands the variables of one stage, as soon as the configuration of its base image is known, and
//! returns the stage's steps and the configuration of its result.
//!
//! The syntax is that of `docker/dockerfile:1.26`.
//!
//! Invariant: pure. Nothing here touches a file, a clock or the environment.

mod config;
mod diagnostic;
mod evaluate;
mod expand;
mod heredoc;
mod ignore;
mod instruction;
pub mod limits;
mod lines;
mod lint;
mod mode;
mod parse;
mod pattern;
mod plan;
mod platform;
mod remote;
mod step;
mod words;

pub use config::{Healthcheck, ImageConfig};
pub use diagnostic::{Diagnostic, Location, Severity, did_you_mean};
pub use expand::expand_word;
pub use ignore::IgnoreFile;
pub use instruction::{Dockerfile, Stage};
pub use mode::Mode;
pub use parse::parse;
pub use pattern::Pattern;
pub use plan::{Base, Options, Plan};
pub use platform::Platform;
pub use remote::Remote;
pub use step::{
    Command, Copy, Evaluated, InlineFile, Mount, MountKind, Network, Operation, Owner, Run, Source,
    Step,
};
