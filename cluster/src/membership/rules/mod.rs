//! The changes of nodes, managers, tokens and certificates.

mod certificates;
mod detection;
mod import;
mod joining;
mod lost_node;
mod managers;
mod node;
mod token;
