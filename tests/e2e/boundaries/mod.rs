//! Workers, restricted sources and readers get only what a list allows, and containers stay within their confinement.

mod profiles;
mod readers;
mod restricted;
mod signed_images;
mod signers;
mod user_namespaces;
mod workers;
