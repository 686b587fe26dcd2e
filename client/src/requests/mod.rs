//! The requests to the engine, by topic. Each is a method of [`crate::Client`].

pub mod access;
pub mod certificates;
pub(crate) mod image_names;
mod images;
mod jobs;
pub mod logins;
pub mod membership;
pub mod monitor;
mod node;
mod recovery;
pub(crate) mod refusal;
