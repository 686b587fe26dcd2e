//! Tests containers through the crate's public interface.
//!
//! The image is the built-in demo image with this crate's test program, so nothing is downloaded.
#![allow(clippy::expect_used, clippy::unwrap_used)]

#[macro_use]
extern crate skip;

mod adopt;
mod confinement;
mod exec;
mod files;
mod lifecycle;
mod sharing;
mod support;
mod terminal;
