//! The input and the result of loading a project.

use std::collections::{BTreeMap, BTreeSet};
use std::path::{Path, PathBuf};

use serde_json::Value;

use crate::canonical::reloadable;
use crate::diagnostic::Diagnostic;
use crate::diagnostic::source::{Sources, Span};
use crate::project::Project;
use crate::support::{Requirement, Target};
use crate::yaml::node::Node;
use crate::yaml::print;

/// The files to load, and how. The fields are the options of `docker compose` and `docker compose config`.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct LoadRequest {
    /// `-f`: Compose files, merged in order; `-` is standard input. If empty, `COMPOSE_FILE` is used, or a file is
    /// searched for in the working directory and its parents.
    pub files: Vec<PathBuf>,
    /// `-p`: project name.
    pub project_name: Option<String>,
    /// `--project-directory`: base directory of relative paths; default is the directory of the first file.
    pub project_directory: Option<PathBuf>,
    /// The absolute path of the working directory.
    pub working_dir: PathBuf,
    /// The caller's environment, including `COMPOSE_*` settings.
    pub env: BTreeMap<String, String>,
    /// `--env-file`: variables for interpolation. If empty, `COMPOSE_ENV_FILES` or `.env` is used.
    pub env_files: Vec<PathBuf>,
    /// `--profile`: enabled profiles; `*` enables all.
    pub profiles: Vec<String>,
    /// Selected services. Their profiles are enabled, and all services that they do not depend on are removed. Empty
    /// selects all.
    pub services: Vec<String>,
    /// `--all-resources`: keep networks, volumes, secrets and configs that no service uses.
    pub all_resources: bool,
    /// Do not replace variables. The result is then only a [`Loaded::document`].
    pub no_interpolate: bool,
    /// Do not add defaults and implied dependencies.
    pub no_normalize: bool,
    /// Keep relative paths.
    pub no_path_resolution: bool,
    /// Do not check references and conflicting attributes.
    pub no_consistency: bool,
    /// Do not read `env_file`.
    pub no_env_resolution: bool,
    /// `--no-deps`: remove the dependencies of the selected services, see [`Loaded::skipped_dependencies`]. They stay in
    /// `depends_on`, which also stores the start order.
    pub no_deps: bool,
    /// Where the project will run; determines [`Loaded::requirements`].
    pub target: Target,
    /// Do not compute [`Loaded::requirements`].
    pub no_requirements: bool,
}

/// The result of loading a project.
#[derive(Clone, Debug, Default)]
pub struct Loaded {
    /// The project; `None` after an error, or if variables were not replaced.
    pub project: Option<Project>,
    /// With `no_interpolate`: the merged files, without types.
    pub document: Option<Value>,
    /// All errors and warnings, sorted by location.
    pub diagnostics: Vec<Diagnostic>,
    /// The texts of all files, for printing diagnostics.
    pub sources: Sources,
    /// The absolute base directory of relative paths.
    pub project_directory: PathBuf,
    /// The Compose files that were loaded, in order of merging.
    pub files: Vec<PathBuf>,
    /// The files that `--env-file` or `COMPOSE_ENV_FILES` names, as absolute paths.
    pub env_files: Vec<PathBuf>,
    /// Services whose profiles are not enabled.
    pub disabled: BTreeSet<String>,
    /// All services in the files, including disabled and unselected ones.
    pub named: BTreeSet<String>,
    /// The fixed addresses of all those services, by the key of their network.
    pub fixed_addresses: std::collections::BTreeMap<String, BTreeSet<std::net::IpAddr>>,
    /// The profiles of all services.
    pub profiles: BTreeSet<String>,
    /// The variables that the files use.
    pub variables: BTreeMap<String, Variable>,
    /// The variables for interpolation, from the caller and from environment files.
    pub environment: BTreeMap<String, String>,
    /// Attributes of enabled services that are unsupported or have requirements on the target.
    pub requirements: Vec<Requirement>,
    /// Errors that prevent containers from starting, and services that cannot run at the same time.
    pub unstartable: Vec<Diagnostic>,
    /// The values that lack a variable, or an optional environment file.
    pub unset: Vec<Unset>,
    /// The paths of the host that the files give as absolute ones or with `~`. They do not move with the project.
    pub fixed_paths: BTreeSet<PathBuf>,
    /// The dependencies that [`LoadRequest::no_deps`] has removed from the project. Providers stay, and so do services
    /// that a selected one refers to in another way, such as with `volumes_from`.
    pub skipped_dependencies: BTreeSet<String>,
    /// The values that secrets and configs take from `environment`, by section and key.
    pub(crate) content_variables: BTreeMap<(&'static str, String), String>,
    /// The project before services were selected; `None` if no build refers to a service or network.
    pub(crate) unselected: Option<Project>,
    /// The merged files, used only for their locations.
    pub(crate) places: Option<Node>,
    /// Whether defaults were added.
    pub(crate) is_normalized: bool,
}

/// How the files use a variable.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Variable {
    /// Whether `${NAME:?...}` requires it.
    pub required: bool,
    /// The default of `${NAME:-...}`.
    pub default: Option<String>,
    /// The alternative of `${NAME:+...}`.
    pub alternative: Option<String>,
}

/// A value that was computed without a variable, because that is not set.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Unset {
    /// The variable; empty for a missing environment file.
    pub variable: String,
    /// The keys that lead to the value in its file, such as `services`, `db`, `environment`, `PASSWORD`.
    pub keys: Vec<String>,
}

impl Loaded {
    /// Returns the project with all enabled services and their resources. A build may need those that were not selected.
    #[must_use]
    pub fn project_for_builds(&self) -> Option<&Project> {
        let selected = self.project.as_ref()?;
        Some(self.unselected.as_ref().unwrap_or(selected))
    }

    /// Like [`Project::image_name`], but also works for files that were not interpolated.
    #[must_use]
    pub fn image_name(&self, service: &str) -> String {
        let untyped = || self.document.as_ref()?["name"].as_str();
        let name = self.project.as_ref().map(|project| &*project.name);
        let project = Project {
            name: name.or_else(untyped).unwrap_or_default().to_owned(),
            has_underscore_names: self.is_enabled("COMPOSE_COMPATIBILITY"),
            ..Project::default()
        };
        project.image_name(service)
    }

    /// Returns whether a variable such as `COMPOSE_IGNORE_ORPHANS` is set to a true value.
    #[must_use]
    pub fn is_enabled(&self, variable: &str) -> bool {
        let value = self.environment.get(variable);
        let value = value.map(|value| value.trim().to_ascii_lowercase());
        matches!(
            value.as_deref(),
            Some("1" | "t" | "true" | "y" | "yes" | "on")
        )
    }

    /// Returns the value of the variable that a secret names in `environment`. An included file has its own variables.
    #[must_use]
    pub fn secret_variable(&self, key: &str) -> Option<&String> {
        self.content_variables.get(&("secrets", key.to_owned()))
    }

    /// Like [`Loaded::secret_variable`], for a config.
    #[must_use]
    pub fn config_variable(&self, key: &str) -> Option<&String> {
        self.content_variables.get(&("configs", key.to_owned()))
    }

    /// Returns the JSON that `config --format json` prints: the project in canonical form, with each `$` doubled so
    /// that it can be loaded again. Without interpolation, returns the document. Returns `None` after an error.
    ///
    /// Models are omitted, as in docker compose.
    #[must_use]
    pub fn to_json(&self) -> Option<Value> {
        let mut json = self.printed(Keys::Doubled)?;
        if let (None, Some(map)) = (&self.document, json.as_object_mut()) {
            map.remove("models");
        }
        Some(json)
    }

    /// Returns the project with each `$` doubled, or the document.
    fn printed(&self, keys: Keys) -> Option<Value> {
        if let Some(document) = &self.document {
            return Some(document.clone());
        }
        // A project consists of strings, numbers and maps with string keys, so it is always valid JSON.
        let mut json = serde_json::to_value(self.project.as_ref()?).ok()?;
        double_dollars(&mut json, keys);
        Some(json)
    }

    /// Returns the same as text, indented by two spaces. This is much faster for large projects.
    #[must_use]
    pub fn to_json_text(&self) -> Option<String> {
        let Some(project) = self
            .project
            .as_ref()
            .filter(|project| project.models.is_empty())
        else {
            return serde_json::to_string_pretty(&self.to_json()?).ok();
        };
        // In JSON, `$` can only be inside strings.
        let text = serde_json::to_string_pretty(project).ok()?;
        Some(if text.contains('$') {
            text.replace('$', "$$")
        } else {
            text
        })
    }

    /// Returns the YAML that `config` prints, including models. A `$` in a key is not doubled, because keys are not
    /// interpolated.
    #[must_use]
    pub fn to_yaml_text(&self) -> Option<String> {
        let mut file = self.printed(Keys::AsTheyAre)?;
        if self.document.is_none() {
            reloadable::complete(&mut file, self.is_normalized);
        }
        Some(print::print(&file))
    }

    /// Returns the location of an attribute, such as `["services", "web", "ports", "0"]`, or of its nearest parent in
    /// the file.
    #[must_use]
    pub fn place_of(&self, path: &[&str]) -> Option<Span> {
        self.places.as_ref().map(|tree| tree.locate(path))
    }

    /// Returns the files outside the project directory that were read: `extends`, `include` and environment files can
    /// refer to any path.
    pub fn files_outside(&self) -> impl Iterator<Item = &Path> {
        self.sources
            .paths()
            .filter(|path| path.is_absolute() && !path.starts_with(&self.project_directory))
    }

    /// Returns whether there is an error.
    #[must_use]
    pub fn has_errors(&self) -> bool {
        self.diagnostics.iter().any(Diagnostic::is_error)
    }
}

/// How `$` in keys is printed.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Keys {
    /// Doubled, as in the JSON of docker compose.
    Doubled,
    AsTheyAre,
}

fn double_dollars(json: &mut Value, keys: Keys) {
    match json {
        Value::String(text) if text.contains('$') => *text = text.replace('$', "$$"),
        Value::Array(items) => items.iter_mut().for_each(|item| double_dollars(item, keys)),
        Value::Object(map) if keys == Keys::AsTheyAre => {
            map.values_mut()
                .for_each(|value| double_dollars(value, keys));
        }
        Value::Object(map) => {
            let entries = std::mem::take(map).into_iter().map(|(key, mut value)| {
                double_dollars(&mut value, keys);
                (
                    if key.contains('$') {
                        key.replace('$', "$$")
                    } else {
                        key
                    },
                    value,
                )
            });
            *map = entries.collect();
        }
        _ => {}
    }
}
