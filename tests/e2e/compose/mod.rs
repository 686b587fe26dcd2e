//! orc in place of `docker compose`: the scripts and tools that call it.

mod ansible;
mod beside_docker;
mod exit_codes;
mod includes;
mod scripts;

use crate::support::{Machine, Outcome};

const STACK: &str = "name: shop
services:
  web: {image: orc/demo, command: demo serve, init: true, volumes: ['data:/data', /cache]}
volumes: {data: }";

/// Runs `orc compose` with the words of a line.
fn compose(machine: &Machine, line: &str) -> Outcome {
    machine.run(&format!("compose {line}"))
}
