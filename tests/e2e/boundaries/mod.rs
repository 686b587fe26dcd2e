//! Workers, restricted sources and readers get only what a list allows.

mod readers;
mod restricted;
mod signers;
mod workers;
