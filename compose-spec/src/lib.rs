//! Turns Compose files into one resolved, validated project, or into precise diagnostics.
//!
//! # Loading
//!
//! [`load`] takes a [`LoadRequest`], which contains the options of `docker compose`, and reads files through [`Files`].
//! It returns [`Loaded`]: a [`Project`] if there are no errors, and all errors and warnings together.
//!
//! ```
//! use std::path::Path;
//! use compose_spec::{LoadRequest, MemoryFiles, load, render};
//!
//! let files = MemoryFiles::fixture(Path::new("/shop"), "
//! services:
//!   web:
//!     image: nginx
//!     ports: ['8080:80']
//!     depends_on: [databse]
//!   database:
//!     image: postgres
//! ");
//! let request = LoadRequest { working_dir: "/shop".into(), ..LoadRequest::default() };
//! let loaded = load(&request, &files);
//!
//! assert!(loaded.project.is_none());
//! assert_eq!(
//!     render(&loaded.diagnostics, &loaded.sources, false),
//!     "\
//! error: service `web` depends on `databse`, which is not defined
//!   --> compose.yaml:6:18
//!    |
//!  6 |     depends_on: [databse]
//!    |                  ^^^^^^^
//! hint: defined services are `database`; did you mean `database`?
//! "
//! );
//! ```
//!
//! A project is typed and complete: it uses the long syntax, variables are replaced, defaults are added, paths are
//! absolute, and environment files are merged. Its serde form is the canonical JSON that
//! `docker compose config --format json` prints, and it reads back to an equal value:
//!
//! ```
//! # use std::path::Path;
//! # use compose_spec::{LoadRequest, MemoryFiles, Project, load};
//! # let files = MemoryFiles::fixture(Path::new("/shop"), "services: {web: {image: nginx, ports: ['8080:80']}}");
//! # let request = LoadRequest { working_dir: "/shop".into(), ..LoadRequest::default() };
//! let project = load(&request, &files).project.expect("nothing is wrong with it");
//! let web = &project.services["web"];
//! assert_eq!(web.image.as_deref(), Some("nginx"));
//! assert_eq!((web.ports[0].target, web.ports[0].published.as_deref()), (80, Some("8080")));
//!
//! let json = serde_json::to_string(&project).expect("a project is always JSON");
//! assert_eq!(serde_json::from_str::<Project>(&json).expect("and reads back"), project);
//! ```
//!
//! # Other functions
//!
//! - [`DependencyGraph`]: the start order of services, cycles, and graphs as text, dot and Mermaid.
//! - [`Project::service_hash`]: whether a service's containers must be replaced.
//! - [`check_support`]: errors for attributes that the engine does not support on the request's [`Target`], a single
//!   node or a cluster; [`support`] for one path, [`support_markdown`] for all [`attributes`].
//! - [`json_schema`]: the JSON schema of the format, for editors.
//! - [`manifest`]: reads `orc.yaml`, which lists the stacks of a repository.
//! - [`render`]: diagnostics as text, with excerpts, for terminals of 80 columns.
//! - [`Loaded::to_yaml_text`] and [`Loaded::to_json_text`]: what `config` prints. The output can be loaded again.
//!
//! A graph, for example:
//!
//! ```
//! # use std::path::Path;
//! # use compose_spec::{DependencyGraph, LoadRequest, MemoryFiles, load};
//! let files = MemoryFiles::fixture(Path::new("/shop"), "
//! services:
//!   web: {image: nginx, depends_on: {api: {condition: service_healthy}}}
//!   api: {image: api, network_mode: 'service:vpn'}
//!   vpn: {image: vpn}
//! ");
//! let request = LoadRequest { working_dir: "/shop".into(), ..LoadRequest::default() };
//! let project = load(&request, &files).project.expect("nothing is wrong with it");
//! let graph = DependencyGraph::new(&project);
//! assert_eq!(graph.start_order().expect("no cycle"), ["vpn", "api", "web"]);
//! assert_eq!(graph.tree(), "web\n└─ api (healthy)\n   └─ vpn (started, restart)\n");
//! ```
//!
//! # Files, variables and several files
//!
//! [`MemoryFiles`] holds files in memory. To read files from a disk, implement the three short methods of [`Files`], as
//! in `examples/config.rs`. Variables come from [`LoadRequest::env`] and from environment files, which [`load`] finds
//! like docker compose. It reads the files in [`LoadRequest::files`] or searches for them, and follows `extends` and
//! `include`.
//!
//! ```
//! # use compose_spec::{LoadRequest, MemoryFiles, load};
//! let mut files = MemoryFiles::new();
//! files.insert("/shop/compose.yaml", "services: {web: {image: 'nginx:${TAG:-latest}', ports: ['80']}}");
//! files.insert("/shop/more.yaml", "services: {web: {ports: ['443'], labels: ['tier=${TIER}']}}");
//! files.insert("/shop/.env", "TAG=1.27");
//! let request = LoadRequest {
//!     working_dir: "/shop".into(),
//!     files: vec!["compose.yaml".into(), "more.yaml".into()],
//!     env: [("TIER".to_owned(), "front".to_owned())].into(),
//!     ..LoadRequest::default()
//! };
//! let project = load(&request, &files).project.expect("nothing is wrong with it");
//! let web = &project.services["web"];
//! assert_eq!(web.image.as_deref(), Some("nginx:1.27"));
//! assert_eq!(web.ports.len(), 2);
//! assert_eq!(web.labels["tier"], "front");
//! ```
//!
//! # How it works
//!
//! The result depends only on the arguments: [`load`] reads through [`Files`], takes the environment from the request,
//! and uses neither a clock nor random numbers. Input can be hostile: files, values, nesting, chains and diagnostics have
//! limits, and every rejection is a [`Diagnostic`] with a location.
//!
//! A file is parsed into a tree in which every value has a line and column. Each phase changes that tree, using one
//! table that contains the type, cast, merge rule, identity and canonical form of each attribute. The last phase
//! converts the tree to a [`Project`].
//!
//! YAML is read with `saphyr-parser`, because it reports source locations. `serde_yaml`, in its maintained fork
//! `yaml_serde`, is used only in this crate's tests, and by `runtime` for CDI device files.

#[cfg(test)]
mod attribute_tests;
mod canonical;
mod check;
mod diagnostic;
mod format;
#[cfg(test)]
#[path = "../../tests/fuzz/inputs.rs"]
mod fuzz;
mod limits;
mod load;
pub mod manifest;
mod merge;
pub mod project;
mod read;
mod request;
mod support;
mod yaml;

pub use canonical::short_syntax::clean_path;
pub use check::lint::is_engine_socket;
pub use check::preflight::cpu_numbers;
pub use diagnostic::render::{render, render_unwrapped};
pub use diagnostic::source::{FileId, Sources, Span};
pub use diagnostic::suggest::{nearest, unknown_name_hint};
pub use diagnostic::{Code, Diagnostic, Severity};
pub use format::json_schema::json_schema;
pub use limits::ERROR_PAGE_BYTES;
pub use load::{declared_name, load};
pub use project::device_name::is_device_name;
pub use project::graph::{Cycle, DependencyGraph};
pub use project::signal::signal_number;
pub use project::*;
pub use read::discover::{NAME_HINT, default_files, is_project_name};
pub use read::files::{FileAccess, Files, MemoryFiles};
pub use request::{LoadRequest, Loaded, Unset, Variable};
pub use support::{
    Requirement, Support, Target, attributes, check_support, support, support_markdown,
};
pub use yaml::print::print as to_yaml;
