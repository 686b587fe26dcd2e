//! Volumes.

use std::collections::{BTreeMap, BTreeSet};
use std::path::PathBuf;

use cluster::{Access, ResourceAction, TaskId, Volume, VolumeName};
use host_ops::file::disk_usage_meter;
use serde_json::{Value, json};

use crate::call::{Call, created, no_content, ok, together};
use crate::compose_file::{ComposeFile, check_name};
use crate::error::{Answer, Error, Result};
use crate::json::time;
use crate::model::{View, ids};

/// Docker's label for the volumes that `prune` removes by default.
pub(crate) const ANONYMOUS_LABEL: &str = "com.docker.volume.anonymous";

/// The containers that use each volume.
struct Users<'v>(BTreeMap<&'v VolumeName, BTreeSet<TaskId>>);

impl<'v> Users<'v> {
    fn of(view: &'v View) -> Self {
        Self::of_some(view, |_| true)
    }

    fn of_some(view: &'v View, is_wanted: impl Fn(&VolumeName) -> bool) -> Self {
        let mut users = BTreeMap::<_, BTreeSet<_>>::new();
        for found in view
            .containers(None)
            .filter(|found| !found.service.removing)
        {
            let task = &found.view.task;
            let names = task.spec.volumes.values().chain(&task.status.volumes);
            for name in names.filter(|name| is_wanted(name)) {
                users.entry(name).or_default().insert(task.id);
            }
        }
        Self(users)
    }

    /// Returns the ids of the containers.
    fn of_volume(&self, name: &VolumeName) -> Vec<String> {
        let tasks = self.0.get(name).into_iter().flatten();
        tasks.map(|task| ids::container(*task)).collect()
    }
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
        client::docker::mount_point(&self.api.config.dirs.data, name)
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
        let users = Users::of_some(&self.view(), |volume| volume == name).of_volume(name);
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

/// Returns the volumes with the space that they take on this node, and the number of their users.
pub(crate) async fn usage(call: &Call) -> Vec<Value> {
    let (mut all, mut directories) = (Vec::new(), Vec::new());
    {
        let view = call.view();
        let users = Users::of(&view);
        for volume in call.volumes(&view) {
            let spec = &volume.spec;
            let mut described = call.describe_volume(volume);
            described["UsageData"] =
                json!({"Size": 0, "RefCount": users.of_volume(&spec.name).len()});
            all.push(described);
            directories.push((!spec.is_remote()).then(|| call.mount_point(&spec.name)));
        }
    }
    let sizes = host_ops::task::spawn_blocking(move || {
        let disk_usage = disk_usage_meter();
        let size = |directory: Option<PathBuf>| directory.as_deref().map_or(0, &disk_usage);
        Vec::from_iter(directories.into_iter().map(size))
    });
    for (described, size) in all.iter_mut().zip(sizes.await.unwrap_or_default()) {
        described["UsageData"]["Size"] = json!(size);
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
    let users = Users::of(&view);
    let matching = call.volumes(&view).filter(|volume| {
        has_name(&volume.spec.name.0)
            && filters.is("driver", "local")
            && filters.labels(&labels(volume))
            // `docker volume rm $(docker volume ls -qf dangling=true)` must not delete the data of a stack that is down.
            && dangling.is_none_or(|dangling| dangling == is_dangling(&users, volume))
    });
    ok(
        json!({"Volumes": Vec::from_iter(matching.map(|volume| call.describe_volume(volume))), "Warnings": null}),
    )
}

/// Returns whether a volume is unused, and has never been part of a stack or a source.
fn is_dangling(users: &Users<'_>, volume: &Volume) -> bool {
    let is_own = volume.stack.is_standalone()
        && !volume.tracking.is_undeclared
        && !volume.tracking.serves_stacks
        && !volume.spec.is_working_directory();
    is_own && users.of_volume(&volume.spec.name).is_empty()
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
    let (of_idle_services, others): (Vec<_>, Vec<_>) = {
        let view = call.view();
        let users = Users::of(&view);
        let is_selected = |volume: &&Volume| {
            let is_of_replica = volume.tracking.owner.is_some();
            let is_anonymous =
                is_of_replica || volume.spec.compose.labels.contains_key(ANONYMOUS_LABEL);
            let is_requested = is_of_replica
                || filters.names_project(&volume.stack) && !volume.spec.is_working_directory();
            let is_unused = match is_requested {
                true => users.of_volume(&volume.spec.name).is_empty(),
                false => is_dangling(&users, volume),
            };
            (takes_named || is_anonymous) && is_unused && filters.labels(&labels(volume))
        };
        let specs = view.services.values().map(|service| &service.spec);
        let declared = BTreeSet::from_iter(specs.flat_map(|spec| spec.volumes.values()));
        let selected = call.volumes(&view).filter(is_selected);
        let names = selected.map(|volume| volume.spec.name.clone());
        names.partition(|name| declared.contains(name))
    };
    let mut deleted = Vec::new();
    // Each of these changes its stack, based on what the previous one has left.
    for name in of_idle_services {
        if call.remove_volume(&name).await.is_ok() {
            deleted.push(name);
        }
    }
    let removals = Vec::from_iter(others.iter().map(|name| call.remove_volume(name)));
    let results = together(removals).await;
    let removed = others
        .into_iter()
        .zip(results)
        .filter(|(_, result)| result.is_ok());
    deleted.extend(removed.map(|(name, _)| name));
    // The files are in the trash, which frees their space only when something needs it.
    ok(json!({"VolumesDeleted": deleted, "SpaceReclaimed": 0}))
}
