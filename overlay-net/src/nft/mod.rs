//! nftables without the `nft` program: the tables as values, and their encoding.

mod bridge;
mod chains;
pub(crate) mod container;
mod data;
mod encode;
pub(crate) mod foreign;
pub(crate) mod kernel;
mod mark;
pub(crate) mod names;
mod overlay;
pub(crate) mod rejects;
pub(crate) mod relay;
pub(crate) mod routing;
pub(crate) mod rule;
pub(crate) mod table;
#[cfg(test)]
mod text;
mod transaction;

pub(crate) use data::{Datum, Element, Value};
pub(crate) use names::Names;
pub use names::{bridge_prefix, overlay_device};
pub(crate) use rule::Family;
pub(crate) use transaction::Transaction;
