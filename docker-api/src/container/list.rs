//! `GET /containers/json`.

use std::cmp::Reverse;
use std::collections::BTreeMap;
use std::sync::Arc;

use cluster::{TaskId, Timestamp};
use serde_json::{Value, json};

use super::describe::{mounts, networks, ports};
use crate::call::{Call, ok};
use crate::error::{Answer, Error, Result};
use crate::filters::Filters;
use crate::json::{Object, texts};
use crate::model::config::{command, config, network_mode, with_protocol};
use crate::model::{Container, View, ids};

const FILTERS: [&str; 14] = [
    "ancestor", "before", "exited", "expose", "health", "id", "is-task", "label", "name",
    "network", "publish", "since", "status", "volume",
];

pub(crate) async fn list(call: Call) -> Answer {
    let filters = call.filters(&FILTERS)?;
    filters.check(
        "status",
        &[
            "created",
            "restarting",
            "running",
            "removing",
            "paused",
            "exited",
            "dead",
        ],
    )?;
    filters.check("health", &["starting", "healthy", "unhealthy", "none"])?;
    if let Some(code) = filters
        .values("exited")
        .iter()
        .find(|code| code.parse::<i32>().is_err())
    {
        return Err(Error::invalid(format!("invalid filter 'exited={code}'")));
    }
    let limit = call
        .parsed::<i64>("limit")?
        .and_then(|limit| usize::try_from(limit).ok())
        .filter(|limit| *limit > 0);
    let all = call.flag("all") || limit.is_some() || !filters.values("status").is_empty();
    let mut rows = rows(&call, &filters, all).await?;
    rows.truncate(limit.unwrap_or(usize::MAX));
    if call.flag("size") {
        call.add_sizes(&mut rows).await;
    }
    ok(rows)
}

/// Returns the containers that match, the newest first. Only with `all` are there stopped ones.
pub(crate) async fn rows(call: &Call, filters: &Filters, all: bool) -> Result<Vec<Value>> {
    let images = image_configs(call).await;
    let mut ancestors = Vec::new();
    for name in filters.values("ancestor") {
        ancestors.extend(call.image(name).await.ok().map(|image| image.id));
    }
    let view = call.view();
    let age = |container: Container<'_>| (container.view.task.created_at, container.view.task.id);
    let bound = |name| {
        let named = filters
            .values(name)
            .first()
            .map(String::as_str)
            .or(call.text(name));
        named
            .map(|text| call.find(&view, text).map(age))
            .transpose()
    };
    let (before, since): (Option<(Timestamp, TaskId)>, _) = (bound("before")?, bound("since")?);
    let (has_name, is_task) = (filters.pattern("name"), filters.flag("is-task")?);
    let mut found = Vec::from_iter(view.containers(call.node).filter(|container| {
        (all || container.is_running())
            && before.is_none_or(|before| age(*container) < before)
            && since.is_none_or(|since| age(*container) > since)
            && (has_name(container.name()) || has_name(&format!("/{}", container.name())))
            && is_task.is_none_or(|is_task| is_task == container.view.task.spec.one_off.is_none())
            && filters.any("id", |prefix| container.id().starts_with(prefix))
            && filters.is("status", container.state())
            && filters.is("health", container.health())
            && filters.any("exited", |code| {
                container.state() == "exited" && code.parse() == Ok(container.exit_code())
            })
            && filters.any("ancestor", |name| {
                name == container.image() || ancestors.contains(&container.status.image)
            })
    }));
    found.sort_by_key(|container| Reverse(age(*container)));
    let rows = found.into_iter().map(|container| {
        row(
            call,
            &view,
            container,
            images.get(&container.status.image).map(|image| &**image),
        )
    });
    Ok(rows.filter(|row| matches(row, filters)).collect())
}

/// Returns the `config` of the images that the containers of stacks run, by their ids.
pub(crate) async fn image_configs(call: &Call) -> BTreeMap<String, Arc<Object>> {
    let ids = std::collections::BTreeSet::from_iter(
        call.view()
            .containers(call.node)
            .filter(|found| !found.is_standalone())
            .map(|found| found.status.image.clone()),
    );
    let mut configs = BTreeMap::new();
    for id in ids {
        if let Some(config) = call.image_config(&id).await {
            configs.insert(id, config);
        }
    }
    configs
}

fn row(call: &Call, view: &View, container: Container<'_>, image: Option<&Object>) -> Value {
    let task = &container.view.task;
    let image = image.filter(|_| !container.is_standalone());
    let config = config(task, image);
    let mut published = Vec::new();
    for (port, hosts) in ports(container, &config) {
        let (number, protocol) = port.split_once('/').unwrap_or_default();
        let number = number.parse::<u16>().unwrap_or(0);
        published.extend(
            hosts
                .is_empty()
                .then(|| json!({"PrivatePort": number, "Type": protocol})),
        );
        published.extend(hosts.iter().map(|(host, public)| json!({"IP": host, "PrivatePort": number, "PublicPort": public, "Type": protocol})));
    }
    let status = match container.state() {
        "removing" => "Removal In Progress".to_owned(),
        "dead" => "Dead".to_owned(),
        _ => client::docker::container::status_text(task, Timestamp(api::now_ms())),
    };
    let quoted = |(index, word): (usize, &str)| {
        if index > 0 && word.contains(' ') {
            format!("'{word}'")
        } else {
            word.to_owned()
        }
    };
    let mut row = json!({
        "Id": container.id(), "Names": [format!("/{}", container.name())], "Image": container.image(), "ImageID": container.status.image,
        "Command": Vec::from_iter(command(&config).into_iter().enumerate().map(quoted)).join(" "), "Created": task.created_at.0 / 1000,
        "State": container.state(), "Status": status, "HostConfig": {"NetworkMode": network_mode(&task.spec)},
        "Labels": container.labels(image, view.files_of(container)), "NetworkSettings": {},
    });
    // `json!` would copy these.
    row["NetworkSettings"]["Networks"] = networks(view, container).into();
    (row["Ports"], row["Mounts"]) = (published.into(), mounts(call, container, &config).into());
    row
}

/// Applies the filters that need the whole row.
fn matches(row: &Value, filters: &Filters) -> bool {
    let items = |name: &str| row[name].as_array().into_iter().flatten();
    let has_port = |field: &str, wanted: &str| {
        let wanted = with_protocol(wanted);
        let (range, protocol) = wanted.split_once('/').unwrap_or_default();
        let is_in = |port: &Value| {
            let number = port[field]
                .as_u64()
                .and_then(|number| u16::try_from(number).ok());
            number
                .zip(cluster::view::host_port_range(range))
                .is_some_and(|(number, (from, to))| (from..=to).contains(&number))
        };
        items("Ports").any(|port| port["Type"] == protocol && is_in(port))
    };
    let networks = || {
        row["NetworkSettings"]["Networks"]
            .as_object()
            .into_iter()
            .flat_map(Object::keys)
    };
    filters.labels(&texts(row.get("Labels")))
        && filters.any("expose", |wanted| has_port("PrivatePort", wanted))
        && filters.any("publish", |wanted| has_port("PublicPort", wanted))
        && filters.any("network", |wanted| {
            networks().any(|name| name == wanted || ids::network(name).starts_with(wanted))
        })
        && filters.any("volume", |wanted| {
            items("Mounts").any(|mount| {
                ["Name", "Source", "Destination"]
                    .iter()
                    .any(|field| mount[field] == wanted)
            })
        })
}
