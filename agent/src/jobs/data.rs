//! Finds the data of a container, its ids, and the containers that write to it.

use std::collections::BTreeMap;
use std::fs::{self, Metadata};
use std::io;
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};

use backup::{Source, View};
use cluster::compose_spec::Consistency;
use cluster::jobs::{Coverage, Location, Mark, NO_DATA, Save, Saved, Snapshot, Verdict, data_id};
use cluster::{TaskId, VolumeName};
use images::volume::{TRACKED, Volume, directory_id, has_files};
use runtime::{ContainerConfig, Found, FoundState, Mount, MountSource};
use tokio::task::block_in_place;

use super::{Done, Failure, Work, failed};
use crate::NodeService;
use crate::core::missing_disk;
use crate::execute::HostDisk;
use crate::replaced_mounts::{MountPoints, source_of};

/// The data that a backup saves.
pub(super) struct Data {
    /// The mounts that are saved as files.
    pub(super) view: View,
    pub(super) labels: Snapshot,
}

impl Work {
    pub(super) async fn data_of(&self, order: &Save) -> Done<Data> {
        let mut mounts = match order.task {
            Some(task) => self.mounts_of(task, order).await?,
            None => block_in_place(|| self.mounts_at(&order.mounts))?,
        };
        mounts.retain(|mount| mount.metadata.is_dir() || mount.metadata.is_file());
        if mounts.is_empty() {
            return Err(failed("the service has no writable volume or path"));
        }
        let targets = Vec::from_iter(mounts.iter().map(|mount| mount.target.as_str()));
        let mut labels = order.labels.clone();
        let (dumped, emptied) = match self.label_dump(order, &targets, &mut labels).await {
            Some(Coverage::Mounts(mounts)) => (mounts, Vec::new()),
            Some(Coverage::Directory { mount, inner }) => (
                Vec::new(),
                vec![Path::new(&backup::name_of_mount(mount)).join(inner)],
            ),
            Some(Coverage::Unknown) | None => Default::default(),
        };
        let mut sources = Vec::new();
        for Mounted {
            target,
            source,
            metadata,
            lacks_writes,
        } in &mounts
        {
            let is_dumped = dumped.contains(&target.as_str()) && metadata.is_dir();
            // A dump comes from the container, so it has the right data.
            if *lacks_writes && !is_dumped {
                return Err(self.replaced_mount(target, source));
            }
            if !is_dumped {
                self.check_in_place(source)?;
            }
            labels.mounts.push(Saved {
                target: target.clone(),
                empty: is_dumped
                    .then(|| (metadata.uid(), metadata.gid(), metadata.mode() & 0o7777)),
            });
            if let Some(id) = self
                .id_of(source, metadata)?
                .filter(|_| !order.is_replicated)
            {
                labels.set_data_id(target, &id);
            }
            if !is_dumped {
                sources.push(source.clone());
            }
        }
        sources.extend(sources.iter().find_map(|source| self.tracked_files(source)));
        let directory = self.node.data_dir.join("jobs");
        Ok(Data {
            view: View {
                directory,
                sources,
                emptied,
                is_writable: false,
            },
            labels,
        })
    }

    /// Describes the dump in `labels`, and returns what it replaces, if the backup has one.
    async fn label_dump<'a>(
        &self,
        order: &Save,
        targets: &[&'a str],
        labels: &mut Snapshot,
    ) -> Option<Coverage<'a>> {
        let task = order
            .task
            .filter(|_| matches!(order.consistency, Consistency::Dump { .. }))?;
        let coverage = match order.is_replicated {
            true => Coverage::Mounts(order.dump_scope.select(targets)),
            false => order.dump_scope.coverage(targets, order.database.as_ref()),
        };
        labels.mark(match coverage {
            Coverage::Unknown => Mark::UnusedDump,
            _ => Mark::Dump,
        });
        if let Coverage::Directory { mount, .. } = &coverage {
            labels.set_dumped_inside(mount);
        }
        labels.set_scripts(&self.main_scripts(task).await);
        Some(coverage)
    }

    /// Finds the mounts of a service without a container. Those that no container has created yet have no data.
    fn mounts_at(&self, places: &[(String, Location)]) -> Done<Vec<Mounted>> {
        let (mut mounts, mut has_data) = (Vec::new(), false);
        for (target, location) in places {
            let (root, inner) = match location {
                Location::Host(path) => (PathBuf::from(path), PathBuf::new()),
                Location::Volume(name, inner) => match self.node.volumes.get(&name.0)? {
                    Some(volume) => (volume.path, inner.into()),
                    None => continue,
                },
            };
            if let Some(point) = missing_disk(&HostDisk(self.node.volumes.clone()), location) {
                return Err(failed(format!(
                    "the data of `{target}` is on a disk that is not mounted at `{point}`"
                )));
            }
            has_data |= has_files(&root.join(&inner));
            let source = Source {
                name: backup::name_of_mount(target),
                root,
                inner,
            };
            let metadata = match source.metadata() {
                Err(error) if error.kind() == io::ErrorKind::NotFound => continue,
                metadata => metadata?,
            };
            let target = target.trim_end_matches('/').to_owned();
            mounts.push(Mounted {
                target,
                source,
                metadata,
                lacks_writes: false,
            });
        }
        match has_data {
            true => Ok(mounts),
            false => Err(Failure {
                verdict: Verdict::Skipped,
                ..failed(NO_DATA)
            }),
        }
    }

    async fn mounts_of(&self, task: TaskId, order: &Save) -> Done<Vec<Mounted>> {
        let containers = self.node.runtime.list().await?;
        let id = task.to_string();
        let container = containers.iter().find(|found| found.config.id == id);
        let container = container.ok_or_else(|| failed("its container was removed"))?;
        let mut mounts = Vec::new();
        for (mount, source) in written_mounts(&container.config) {
            let target = mount.target.as_str();
            if order
                .skipped
                .iter()
                .any(|path| Path::new(path) == Path::new(target))
            {
                continue;
            }
            let (is_replaced, lacks_writes) = match container.state {
                FoundState::Running(started) => block_in_place(|| {
                    let points = MountPoints::read(started.pid);
                    let parts = points.replaced(mount);
                    let lacks_writes = |part| points.may_lack_writes(part, started.started_at_ms);
                    (!parts.is_empty(), parts.iter().any(lacks_writes))
                }),
                _ => (false, false),
            };
            let metadata = source.metadata().map_err(|error| match is_replaced {
                true => self.replaced_mount(target, &source),
                false => failed(format!("cannot open `{target}`: {error}")),
            })?;
            mounts.push(Mounted {
                target: target.trim_end_matches('/').to_owned(),
                source,
                lacks_writes,
                metadata,
            });
        }
        Ok(mounts)
    }

    /// Refuses to save other files in place of a volume's data, even if its container is stopped.
    fn check_in_place(&self, source: &Source) -> Done<()> {
        let Some((volume, subpath)) = self.volume_of(source) else {
            return Ok(());
        };
        let subpath = subpath.to_string_lossy().into_owned();
        let location = Location::Volume(VolumeName(volume.name), subpath);
        let disk = HostDisk(self.node.volumes.clone());
        block_in_place(|| disk.check_in_place(&location)).map_err(failed)
    }

    fn replaced_mount(&self, target: &str, source: &Source) -> Failure {
        let path = PathBuf::from_iter(source.root.iter().chain(&source.inner));
        failed(format!(
            "the container still uses the files that were at `{}` when it started, so the backup would lack its writes; {}",
            path.display(),
            self.job.service.replaced_mount_hint(target)
        ))
    }

    /// Returns the volume that a source is in, and the path in it.
    fn volume_of(&self, source: &Source) -> Option<(Volume, PathBuf)> {
        let volumes = &self.node.volumes;
        let name = source
            .root
            .strip_prefix(volumes.path())
            .ok()?
            .iter()
            .next()?;
        let volume = volumes.identify(name.to_str()?, None).ok()??;
        let outer = source.root.strip_prefix(&volume.path).ok()?;
        let subpath = outer.iter().chain(&source.inner).collect();
        Some((volume, subpath))
    }

    /// Returns the list of tracked files, if a source is in the working directory of a followed stack.
    fn tracked_files(&self, source: &Source) -> Option<Source> {
        let (volume, subpath) = self.volume_of(source)?;
        let is_checkout = subpath.starts_with(cluster::Bundle::ROOT);
        (is_checkout && volume.path.join(TRACKED).is_file()).then(|| Source {
            name: backup::TRACKED_FILES.to_owned(),
            root: volume.path,
            inner: TRACKED.into(),
        })
    }

    /// A single file has no id, because editors replace it with each change.
    fn id_of(&self, source: &Source, metadata: &Metadata) -> Done<Option<String>> {
        if let Some((volume, subpath)) = self.volume_of(source) {
            return Ok(volume.id.map(|id| data_id(&id, &subpath.to_string_lossy())));
        }
        self.id_of_path(metadata)
    }

    /// Returns the id of the data in a directory of the host.
    pub(super) fn id_of_path(&self, metadata: &Metadata) -> Done<Option<String>> {
        let Some(id) = directory_id(metadata).filter(|_| metadata.is_dir()) else {
            return Ok(None);
        };
        match fs::read_to_string(self.inherited_id_file(&id)) {
            Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(Some(id)),
            inherited => Ok(Some(inherited?)),
        }
    }

    /// Lets a restored directory of the host continue the backups that it has come from.
    pub(super) fn inherit_id(&self, directory: &Path, id: &str) -> io::Result<()> {
        let Some(own_id) = directory_id(&directory.symlink_metadata()?) else {
            return Ok(());
        };
        let file = self.inherited_id_file(&own_id);
        file.parent().map_or(Ok(()), fs::create_dir_all)?;
        host_ops::file::replace(&file, id.as_bytes())
    }

    fn inherited_id_file(&self, directory_id: &str) -> PathBuf {
        self.node.data_dir.join("path-ids").join(directory_id)
    }
}

impl NodeService {
    /// Returns the running containers that can write to the files of a view.
    pub(super) async fn writers(&self, view: &View) -> Done<BTreeMap<String, u32>> {
        let sources = view.sources.iter();
        let places = Vec::from_iter(sources.map(|source| source.root.join(&source.inner)));
        Ok(writers(&self.runtime.list().await?, &places))
    }
}

struct Mounted {
    target: String,
    source: Source,
    metadata: Metadata,
    /// Whether the running container has written to files other than the source's.
    lacks_writes: bool,
}

/// Returns the mounts that a container can write to, with their host paths. Volumes with a device get no backups.
pub(super) fn written_mounts(config: &ContainerConfig) -> impl Iterator<Item = (&Mount, Source)> {
    let mounts = config.mounts.iter().filter(|mount| !mount.read_only);
    mounts.filter_map(|mount| match &mount.source {
        MountSource::Volume {
            device: Some(_), ..
        } => None,
        _ => Some((mount, source_of(mount)?)),
    })
}

/// Returns the running containers that can write to one of these places, with the pids of their main processes.
pub(super) fn writers(all: &[Found], places: &[PathBuf]) -> BTreeMap<String, u32> {
    let real = |path: PathBuf| path.canonicalize().unwrap_or(path);
    let places = Vec::from_iter(places.iter().cloned().map(real));
    let writes = |config: &ContainerConfig| {
        let mut own =
            written_mounts(config).map(|(_, source)| real(source.root.join(source.inner)));
        own.any(|own| {
            places
                .iter()
                .any(|place| own.starts_with(place) || place.starts_with(&own))
        })
    };
    let borrows = |config: &ContainerConfig| {
        let mut lenders = config.volumes_from.iter().filter(|own| !own.read_only);
        lenders.any(|own| {
            all.iter()
                .any(|other| other.config.id == own.container && writes(&other.config))
        })
    };
    let running = all.iter().filter_map(|own| match own.state {
        FoundState::Running(started) if writes(&own.config) || borrows(&own.config) => {
            Some((own.config.id.clone(), started.pid))
        }
        _ => None,
    });
    running.collect()
}
