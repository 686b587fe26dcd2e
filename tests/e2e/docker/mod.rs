//! Scenarios with Docker's own programs: as clients of orc, as its back end, and as the place that a project leaves.

mod access;
mod backends;
mod buildkit;
mod clients;
mod containers;
mod import;
mod one_owner;
mod plain_http;
mod traefik;
