//! Tests of the Compose format, rule by rule, through the public interface.
#![allow(
    clippy::unwrap_used,
    clippy::disallowed_methods,
    clippy::disallowed_types,
    clippy::print_stdout,
    reason = "these are tests"
)]

mod bounds;
mod consistency;
mod diagnostics;
mod fixpoint;
mod forms;
mod graph;
mod hostile;
mod inherit;
mod interpolation;
mod loading;
mod merging;
mod pitfalls;
mod preflight;
mod proofs;
mod support;
mod unsupported;
