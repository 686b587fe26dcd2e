//! Volumes.

use std::collections::BTreeMap;
use std::path::PathBuf;

use cluster::{Access, ResourceAction, Volume, VolumeName};
use serde_json::{Value, json};

use crate::call::{Call, created, no_content, ok};
use crate::compose_file::{ComposeFile, check_name};
use crate::error::{Answer, Error, Result};
use crate::json::time;
use crate::model::{Container, View, ids};

/// Docker's label for the volumes that `prune` removes by default.
pub(crate) const ANONYMOUS_LABEL: &str = "com.docker.volume.anonymous";

/// Returns the ids of the containers that use a volume.
fn users(view: &View, name: &VolumeName) -> Vec<String> {
    let uses = |task: &cluster::Task| {
        task.spec
            .volumes
            .values()
            .chain(&task.status.volumes)
            .any(|own| own == name)
    };
    view.containers(None)
        .filter(|found| uses(&found.view.task) && !found.service.removing)
        .map(Container::id)
        .collect()
}

fn labels(volume: &Volume) -> BTreeMap<String, String> {
    let mut labels = client::docker::labels(&volume.spec.compose.labels, &volume.stack);
    if let Some(key) = crate::network::key_in_file(&volume.spec.name.0, &volume.stack) {
        labels.insert("com.docker.compose.volume".to_owned(), key.to_owned());
    }
    labels
}

impl Call {
    pub(crate) fn mount_point(&self, name: &VolumeName) -> PathBuf {
        self.api
            .config
            .dirs
            .data
            .join("volumes")
            .join(&name.0)
            .join("_data")
    }

    /// Returns the volumes of the caller's node, and those that have no node yet.
    fn volumes<'v>(&self, view: &'v View) -> impl Iterator<Item = &'v Volume> {
        let is_near = |volume: &Volume| {
            self.node
                .is_none_or(|node| volume.node.is_none() || volume.is_on(node))
        };
        view.volumes
            .values()
            .filter(move |volume| !volume.removing && is_near(volume))
    }

    fn describe_volume(&self, volume: &Volume) -> Value {
        let spec = &volume.spec;
        let options = Some(&spec.compose.driver_opts)
            .filter(|options| self.access == Access::Full && !options.is_empty());
        json!({
            "Name": spec.name, "Driver": "local", "Scope": "local", "Mountpoint": self.mount_point(&spec.name),
            "CreatedAt": time(volume.created_at), "Labels": labels(volume), "Options": options,
        })
    }

    fn volume(&self, name: &str) -> Result<Value> {
        let view = self.view();
        let found = view
            .volumes
            .get(&VolumeName(name.to_owned()))
            .filter(|volume| !volume.removing);
        found
            .map(|volume| self.describe_volume(volume))
            .ok_or_else(|| Error::not_found(format!("get {name}: no such volume")))
    }

    pub(crate) async fn remove_volume(&self, name: &VolumeName) -> Result {
        self.volume(&name.0)?;
        let users = users(&self.view(), name);
        if !users.is_empty() {
            return Err(Error::conflict(format!(
                "remove {name}: volume is in use - [{}]",
                users.join(", ")
            )));
        }
        self.remove_idle_users(|spec| spec.volumes.values().any(|own| own == name))
            .await?;
        self.change(&ResourceAction::RemoveVolume(name.clone()))
            .await?;
        self.soon(|view| {
            view.volumes
                .get(name)
                .is_none_or(|volume| !volume.removing)
                .then_some(Ok(()))
        })
        .await
    }
}

/// Returns the space that a volume takes on this node.
async fn size(call: &Call, volume: &cluster::VolumeSpec) -> u64 {
    if volume.is_remote() {
        return 0;
    }
    let directory = call.mount_point(&volume.name);
    host_ops::task::spawn_blocking(move || host_ops::file::disk_usage(&directory))
        .await
        .unwrap_or(0)
}

/// Returns the volumes with their size and the number of their users.
pub(crate) async fn usage(call: &Call) -> Vec<Value> {
    let volumes = Vec::from_iter(call.volumes(&call.view()).cloned());
    let mut all = Vec::new();
    for volume in volumes {
        let (mut described, size) = (
            call.describe_volume(&volume),
            size(call, &volume.spec).await,
        );
        described["UsageData"] =
            json!({"Size": size, "RefCount": users(&call.view(), &volume.spec.name).len()});
        all.push(described);
    }
    all
}

pub(crate) async fn list(call: Call) -> Answer {
    let filters = call.filters(&["dangling", "driver", "label", "name"])?;
    let (has_name, dangling, view) = (
        filters.pattern("name"),
        filters.flag("dangling")?,
        call.view(),
    );
    let matching = call.volumes(&view).filter(|volume| {
        has_name(&volume.spec.name.0)
            && filters.is("driver", "local")
            && filters.labels(&labels(volume))
            // `docker volume rm $(docker volume ls -qf dangling=true)` must not delete the data of a stack that is down.
            && dangling.is_none_or(|dangling| dangling == is_dangling(&view, volume))
    });
    ok(
        json!({"Volumes": Vec::from_iter(matching.map(|volume| call.describe_volume(volume))), "Warnings": null}),
    )
}

/// Returns whether a volume is unused, and has never been part of a stack or a source.
fn is_dangling(view: &View, volume: &Volume) -> bool {
    let is_own = volume.stack.is_standalone()
        && !volume.tracking.is_undeclared
        && !volume.tracking.serves_stacks
        && !volume.spec.is_working_directory();
    is_own && users(view, &volume.spec.name).is_empty()
}

pub(crate) async fn inspect(call: Call) -> Answer {
    ok(call.volume(&call.name)?)
}

pub(crate) async fn create(call: Call) -> Answer {
    let mut fields = call.fields().await?;
    let (mut name, mut labels): (_, BTreeMap<String, String>) =
        (fields.text("Name")?, fields.get("Labels")?);
    if name.is_empty() {
        name = ids::random()?;
        labels.insert(ANONYMOUS_LABEL.to_owned(), String::new());
    }
    check_name("volume", &name)?;
    let mut file = ComposeFile::new();
    file.begin("volumes", &name);
    file.set(
        "DriverOpts".to_owned(),
        "driver_opts",
        fields.take("DriverOpts"),
    );
    fields.only("Driver", &["local"])?;
    fields.finish()?;
    for mut spec in file
        .load(call.site())?
        .volumes
        .into_values()
        .filter(|_| call.volume(&name).is_err())
    {
        spec.compose.labels = labels.clone();
        spec.device().map_err(Error::invalid)?;
        call.change(&ResourceAction::CreateVolume(Box::new(spec)))
            .await?;
    }
    created(&call.volume(&name)?)
}

pub(crate) async fn remove(call: Call) -> Answer {
    match call.remove_volume(&VolumeName(call.name.clone())).await {
        Err(error) if !(error.is_not_found() && call.flag("force")) => Err(error),
        _ => no_content(),
    }
}

pub(crate) async fn prune(call: Call) -> Answer {
    let filters = call.filters(&["all", "label", "label!"])?;
    let takes_named = filters.flag("all")?.unwrap_or(call.minor < 42);
    let unused = {
        let view = call.view();
        let is_selected = |volume: &&Volume| {
            let is_of_replica = volume.tracking.owner.is_some();
            let is_anonymous =
                is_of_replica || volume.spec.compose.labels.contains_key(ANONYMOUS_LABEL);
            let is_requested = is_of_replica
                || filters.names_project(&volume.stack) && !volume.spec.is_working_directory();
            let is_unused = match is_requested {
                true => users(&view, &volume.spec.name).is_empty(),
                false => is_dangling(&view, volume),
            };
            (takes_named || is_anonymous) && is_unused && filters.labels(&labels(volume))
        };
        let selected = call.volumes(&view).filter(is_selected);
        Vec::from_iter(selected.map(|volume| volume.spec.clone()))
    };
    let mut deleted = Vec::new();
    for volume in unused {
        if call.remove_volume(&volume.name).await.is_ok() {
            deleted.push(volume.name);
        }
    }
    // The files are in the trash, which frees their space only when something needs it.
    ok(json!({"VolumesDeleted": deleted, "SpaceReclaimed": 0}))
}
