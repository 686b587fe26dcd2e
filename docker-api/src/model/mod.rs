//! The objects of orc as Docker shows them. This module does not know requests or their handlers.

pub(crate) mod config;
mod container;
pub(crate) mod execs;
pub(crate) mod ids;
pub(crate) mod journal;
pub(crate) mod networks;
pub(crate) mod recreate;
mod view;

pub(crate) use container::Container;
pub(crate) use view::View;
