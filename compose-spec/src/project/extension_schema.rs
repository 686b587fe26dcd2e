//! Lists orc's own attributes (`x-...`), with the JSON schema of each.

use std::collections::BTreeMap;

use schemars::JsonSchema;
use schemars::generate::SchemaSettings;
use serde_json::{Map, Value};

use super::fields::{Either, Flag, Keyword};
use super::jobs::{BackupFields, JobFields};
use super::load_rules::{AutoscaleFields, BalanceFields};
use super::probe::{OnUnhealthyKeyword, ProbeFields};
use super::routes::RouteFields;
use super::update::UpdateFields;

#[derive(JsonSchema)]
#[schemars(rename_all = "kebab-case")]
#[expect(dead_code, reason = "it only describes attributes")]
struct ProjectExtensions<'a> {
    /// Scheduled checks for newer images of all services. A service can override single keys, or set `x-update: false`.
    x_update: UpdateFields<'a>,
    /// The config with the HTML page that the stack's routes show in maintenance mode, and for errors of the reverse proxy. orc fills in `{{status}}`, `{{title}}` and `{{message}}`.
    x_error_page: String,
}

#[derive(JsonSchema)]
#[schemars(rename_all = "kebab-case")]
#[expect(dead_code, reason = "it only describes attributes")]
struct ServiceExtensions<'a> {
    /// Hostnames and paths that orc's reverse proxy routes to this service, with automatic HTTPS. The short syntax is `HOST[:PORT][/PATH]`, such as `shop.example.org:8000`.
    x_routes: Vec<Either<String, RouteFields<'a>>>,
    /// Scheduled jobs, by name. Each runs a command with the image and settings of this service.
    x_jobs: BTreeMap<String, JobFields<'a>>,
    /// Scheduled backups of the volumes and bind mounts of this service.
    x_backup: BackupFields<'a>,
    /// Scheduled checks for newer images of this service and of its build, which orc reports or deploys. `false` excludes it from the stack's checks.
    x_update: Either<Flag, UpdateFields<'a>>,
    /// A health check that orc sends from outside the container, so the image needs no tool for it. Set exactly one key.
    x_probe: ProbeFields<'a>,
    /// What to do with an unhealthy container that has a restart policy. By default, only `deploy.restart_policy` restarts it.
    x_on_unhealthy: Keyword<OnUnhealthyKeyword>,
    /// Whether a rollback runs the restored version of this run-once service, or its `pre_start` steps, again. By default, it runs only services that produce files for others.
    x_on_rollback: Keyword<super::OnRollback>,
    /// Whether the service is a server, a periodic command or a one-time command. A server that exits with code 0 has failed. By default, orc infers this from the other settings.
    x_workload: Keyword<super::Workload>,
}

#[derive(JsonSchema)]
#[schemars(rename_all = "kebab-case")]
#[expect(dead_code, reason = "it only describes attributes")]
struct DeployExtensions<'a> {
    /// Autoscaling: adjusts the number of replicas to keep the average of a metric near a target.
    x_autoscale: AutoscaleFields<'a>,
    /// Load balancing by a metric: replicas with a lower value get more new connections.
    x_balance: BalanceFields<'a>,
}

/// Returns the schemas of orc's attributes in an object of the Compose format, by attribute name.
pub(crate) fn extension_schemas(object: &str) -> Map<String, Value> {
    let mut schema = match object {
        "project" => inline_schema::<ProjectExtensions<'_>>(),
        "service" => inline_schema::<ServiceExtensions<'_>>(),
        "deploy" => inline_schema::<DeployExtensions<'_>>(),
        _ => return Map::new(),
    };
    match schema["properties"].take() {
        Value::Object(properties) => properties,
        _ => Map::new(),
    }
}

/// Returns the schema of a type without references, so that its parts can be copied into another schema.
pub(crate) fn inline_schema<T: JsonSchema>() -> Value {
    let settings =
        SchemaSettings::draft2020_12().with(|settings| settings.inline_subschemas = true);
    settings
        .into_generator()
        .into_root_schema_for::<T>()
        .to_value()
}
