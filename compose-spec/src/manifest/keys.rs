//! The keys of `orc.yaml`. These types parse the file, and their doc comments are the descriptions in its JSON schema.

use schemars::{JsonSchema, Schema, SchemaGenerator};
use serde::Deserialize;
use serde_json::Value;

use super::ManualCommand;
use super::previews::Previews;
use super::values::{Named, Parse, Text, Timeout, check_keys, keys, keyword};
use crate::diagnostic::report::Report;
use crate::project::extension_schema::inline_schema;
use crate::yaml::node::Node;

keys! {
    /// The stacks that orc deploys from a Git repository.
    pub(super) struct ManifestKeys {
        /// Take down stacks that are removed from this file. Their volumes are kept.
        prune: bool,
        /// A pattern such as `apps/*`. Each matching directory with a Compose file becomes a stack.
        discover: Text,
        /// Default settings for all stacks.
        defaults: Defaults,
        /// The stacks, by name.
        stacks: Named<StackKeys>,
        /// Shared networks to create. Stacks declare them as `external`.
        #[schemars(schema_with = "networks_schema")]
        #[expect(dead_code, reason = "`Shared` reads the section")]
        networks: ComposeSection,
        /// Shared volumes to create. Stacks declare them as `external`.
        #[schemars(schema_with = "volumes_schema")]
        #[expect(dead_code, reason = "`Shared` reads the section")]
        volumes: ComposeSection,
    }
}

keys! {
    pub(super) struct StackKeys {
        /// The stack's directory, relative to this file. Defaults to the stack's name.
        path: Text,
        /// The Compose files, relative to the stack's directory.
        files: Vec<Text>,
        /// The profiles to enable.
        profiles: Vec<Text>,
        /// Files with variables for interpolation in the Compose files. Defaults to `.env`.
        env_files: Vec<Text>,
        /// Variables for interpolation in the Compose files. They take precedence over `env_files`.
        env: Named<Text>,
        /// The stacks to update before this one.
        depends_on: Vec<Text>,
        /// The time in which the stack must become healthy. Defaults to `5m`.
        timeout: Timeout,
        /// Whether to roll back a failed revision (`rollback`, the default) or to `keep` it.
        failure_action: FailureAction,
        /// The commands that users may run on the stack without `--override`.
        allow_manual: Vec<ManualCommand>,
        /// Run a copy of the stack for each matching branch.
        previews: Previews,
    }
}

/// The keys of a stack, except `path`.
#[derive(JsonSchema)]
#[schemars(transparent, transform = remove_path)]
pub(super) struct Defaults(pub(super) StackKeys);

impl Parse for Defaults {
    fn parse(name: &str, node: &Node, report: &mut Report) -> Option<Self> {
        let allowed = StackKeys::KEYS.iter().filter(|key| **key != "path");
        check_keys(name, node, &Vec::from_iter(allowed.copied()), report)?;
        Some(Self(StackKeys::fields(node, report)))
    }
}

fn remove_path(schema: &mut Schema) {
    if let Some(Value::Object(properties)) = schema.get_mut("properties") {
        properties.remove("path");
    }
}

#[derive(Clone, Copy, Deserialize, JsonSchema, PartialEq)]
#[serde(rename_all = "lowercase")]
pub(super) enum FailureAction {
    Rollback,
    Keep,
}

impl Parse for FailureAction {
    fn parse(name: &str, node: &Node, report: &mut Report) -> Option<Self> {
        keyword(name, node, "`rollback` or `keep`", report)
    }
}

impl Parse for ManualCommand {
    fn parse(name: &str, node: &Node, report: &mut Report) -> Option<Self> {
        keyword(name, node, "`scale` or `stop`", report)
    }
}

/// A section with the syntax of a Compose file, which [`super::Shared`] checks and reads.
pub(super) struct ComposeSection;

impl Parse for ComposeSection {
    fn parse(_: &str, _: &Node, _: &mut Report) -> Option<Self> {
        Some(Self)
    }
}

fn networks_schema(_: &mut SchemaGenerator) -> Schema {
    compose_section_schema("networks")
}

fn volumes_schema(_: &mut SchemaGenerator) -> Schema {
    compose_section_schema("volumes")
}

fn compose_section_schema(section: &str) -> Schema {
    let schema = crate::json_schema()["properties"][section].take();
    schema.try_into().unwrap_or_default()
}

/// Returns the JSON Schema of `orc.yaml`, for editors.
#[must_use]
pub fn json_schema() -> Value {
    let mut schema = inline_schema::<Option<ManifestKeys>>();
    schema["title"] = super::FILE_NAME.into();
    schema
}
