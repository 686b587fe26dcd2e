//! `POST /containers/ID/update`: changes the limits and the restart policy of a standalone container.

use api::node::LimitsRequest;
use cluster::ContainerAction;
use cluster::view::TaskView;
use serde_json::{Value, json};

use super::life::restart_policy;
use crate::call::{Call, ok};
use crate::compose_file::{ComposeFile, SERVICE};
use crate::error::{Answer, Error, Result};
use crate::fields::is_zero;
use crate::json::Object;

/// The fields of `HostConfig` that can change, with their attributes.
const LIMITS: [(&str, &str); 9] = [
    ("CpuPeriod", "cpu_period"),
    ("CpuQuota", "cpu_quota"),
    ("CpuShares", "cpu_shares"),
    ("CpusetCpus", "cpuset"),
    ("Memory", "mem_limit"),
    ("MemoryReservation", "mem_reservation"),
    ("MemorySwap", "memswap_limit"),
    ("NanoCpus", "cpus"),
    ("PidsLimit", "pids_limit"),
];

pub(crate) async fn update(call: Call) -> Answer {
    let (view, mut fields) = (call.task()?, call.fields().await?);
    let one_off = view.task.spec.one_off.as_ref();
    let policy = restart_policy(&mut fields, one_off.is_some_and(|own| own.auto_remove))?;
    let changed = LIMITS
        .iter()
        .map(|(field, _)| ((*field).to_owned(), fields.take(field)));
    // As in Docker, a zero keeps the old value.
    let changed = Object::from_iter(changed.filter(|(_, value)| !is_zero(value)));
    fields.finish().map_err(|error| {
        Error::invalid(format!(
            "{} in an update; create the container again",
            error.message
        ))
    })?;
    if !changed.is_empty() {
        set_limits(&call, &view, changed).await?;
    }
    if let Some(policy) = policy {
        call.change_container(&view, ContainerAction::SetRestart(policy), "`restart`")
            .await?;
    }
    call.record(view.task.id, "update", &[]);
    ok(json!({"Warnings": []}))
}

/// Asks the node before the state changes, because the kernel may refuse a limit.
async fn set_limits(call: &Call, view: &TaskView, changed: Object) -> Result {
    let old = &view.task.spec;
    let Some(request) = old.standalone() else {
        // This explains the refusal.
        let action = ContainerAction::SetLimits(Box::default(), changed);
        return call.change_container(view, action, "the limits").await;
    };
    let value = |field: &str| changed.get(field).or(request.host_config.get(field));
    let number = |field| {
        value(field)
            .and_then(Value::as_i64)
            .filter(|number| *number > 0)
    };
    if number("NanoCpus")
        .and(number("CpuQuota").or(number("CpuPeriod")))
        .is_some()
    {
        return Err(Error::conflict(
            "Conflicting options: NanoCpus cannot be combined with CpuPeriod or CpuQuota",
        ));
    } else if number("MemorySwap").is_some_and(|sum| Some(sum) < number("Memory")) {
        return Err(Error::conflict(
            "Memory must not exceed MemorySwap; update both at the same time",
        ));
    }
    let mut file = ComposeFile::new();
    for (field, attribute) in LIMITS {
        let value = value(field).cloned().unwrap_or_default();
        let cpus = value.as_f64().filter(|_| attribute == "cpus");
        file.set(
            field.to_owned(),
            attribute,
            cpus.map_or(value, |nanos| json!(nanos / 1e9)),
        );
    }
    let loaded = file
        .load(call.site())?
        .services
        .remove(SERVICE)
        .unwrap_or_default();
    let (limits, own) = (&loaded.compose, old.compose.clone());
    let new = compose_spec::Service {
        cpu_period: limits.cpu_period,
        cpu_quota: limits.cpu_quota,
        cpu_shares: limits.cpu_shares,
        cpuset: limits.cpuset.clone(),
        mem_limit: limits.mem_limit,
        mem_reservation: limits.mem_reservation,
        memswap_limit: limits.memswap_limit,
        cpus: limits.cpus,
        pids_limit: limits.pids_limit,
        ..own
    };
    let mut client = call.client_at(view).await?;
    let request = |service: &compose_spec::Service| LimitsRequest {
        task: view.task.id.to_string(),
        service_json: api::convert::to_json(service),
    };
    client.node.limits(client.request(request(&new))).await?;
    let action = ContainerAction::SetLimits(Box::new(limits.clone()), changed);
    let stored = call.change_container(view, action, "the limits").await;
    if stored.is_err() {
        // The caller needs the first error.
        let _ = client
            .node
            .limits(client.request(request(&old.compose)))
            .await;
    }
    stored
}
