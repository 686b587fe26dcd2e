//! Replaces relative bind mounts: they become paths in the working directory of the source. Committed files that no
//! container can change need none, and run on any node.

pub(super) use client::project::files::relative;
use std::collections::BTreeMap;
use std::io;
use std::path::{Path, PathBuf};

use client::Client;
use client::failure::{Context, Failure, Outcome};
use client::limits::MOUNTED_BYTES;
use cluster::Bundle;
use cluster::compose_spec::{Files, Mount, MountKind, Project, VolumeOptions};
use tokio::sync::mpsc;

use super::Origin;
use super::bundle::{Content, pack};
use super::layout::{Layout, Location};
use crate::files::CommitFiles;
use crate::sha256;

/// The committed files that a stack mounts.
#[derive(Default)]
pub(super) struct Mounts {
    /// The bundles, each with the name of its service.
    pub(super) bundles: Vec<(String, Bundle)>,
    /// The digests of the parts of each mounted path.
    parts: BTreeMap<Content, Vec<String>>,
    bytes: u64,
    /// The mounted paths, by service and target.
    pub(super) paths: BTreeMap<(String, String), PathBuf>,
    /// Mounted paths that the commit lacks, by service and target.
    missing: BTreeMap<(String, String), String>,
}

impl Mounts {
    /// Replaces all mounts of a project that refer to the repository.
    pub(super) fn replace(origin: Origin<'_>, project: &mut Project) -> Result<Self, String> {
        let relative_sources = std::mem::take(&mut project.relative_sources);
        // `${PWD}/data` is absolute, and still refers to the repository.
        let root = origin.files.commit().root();
        let is_relative =
            |path: &String| relative_sources.contains(path) || Path::new(path).starts_with(root);
        let mut devices = BTreeMap::new();
        project.volumes.retain(|key, volume| {
            let device = volume
                .driver_opts
                .get("device")
                .filter(|device| is_relative(device));
            devices.extend(device.map(|device| (key.clone(), PathBuf::from(device))));
            device.is_none()
        });
        let path_of = |mount: &Mount| match (mount.kind, mount.source.as_ref()?) {
            (MountKind::Bind, source) if is_relative(source) => Some(PathBuf::from(source)),
            (MountKind::Volume, key) => {
                let mut path = devices.get(key)?.clone();
                path.extend(mount.volume.iter().flat_map(|options| &options.subpath));
                Some(path)
            }
            _ => None,
        };
        let mut mounts = Self::default();
        for (name, service) in &project.services {
            mounts.paths.extend(
                service.volumes.iter().filter_map(|mount| {
                    Some(((name.clone(), mount.target.clone()), path_of(mount)?))
                }),
            );
        }
        let (files, layout) = (
            origin.files.commit(),
            Layout::new(origin, project, &mounts.paths),
        );
        for (name, service) in &mut project.services {
            let is_directory = |mount: &&Mount| {
                path_of(mount).map_or(mount.kind != MountKind::Bind, |path| !files.is_file(&path))
            };
            let targets = service.volumes.iter().filter(is_directory);
            let targets: Vec<_> = targets.map(|mount| PathBuf::from(&mount.target)).collect();
            for (index, mount) in service.volumes.iter_mut().enumerate() {
                let Some(path) = path_of(mount) else { continue };
                origin.files.depend_on(&path);
                let replaced = layout.locate(name, mount, &path).and_then(|location| {
                    mounts.replace_one(files, name, mount, location, &targets)
                });
                replaced.map_err(|error| {
                    origin.files.note(&error);
                    let message = format!(
                        "service `{name}` cannot mount `{}`: {error}",
                        relative(&path, root)
                    );
                    origin.error(&["services", name, "volumes", &index.to_string()], message)
                })?;
                match mount.source.clone() {
                    Some(key) if key == Bundle::WORKING_DIRECTORY => drop(
                        project
                            .volumes
                            .insert(key, origin.storage.directory.compose.clone()),
                    ),
                    Some(key) => drop(project.volumes.entry(key).or_default()),
                    None => {}
                }
            }
        }
        Ok(mounts)
    }

    /// Points a mount to its location, and adds its bundle. `targets` are the directories that the service mounts.
    fn replace_one(
        &mut self,
        files: &CommitFiles,
        service: &str,
        mount: &mut Mount,
        location: Location,
        targets: &[PathBuf],
    ) -> io::Result<()> {
        let key = (service.to_owned(), mount.target.clone());
        let path = self.paths[&key].clone();
        if cluster::has_template(&mount.target)
            || mount.read_only && cluster::has_template(&path.to_string_lossy())
        {
            return Err(io::Error::other(
                "templates cannot choose the files of a commit, or their place in the container",
            ));
        }
        (mount.kind, mount.source, mount.bind, mount.volume) = (MountKind::Bind, None, None, None);
        let mut copy = None;
        match location {
            Location::Bundle => {}
            Location::Copy(id) => copy = Some(id),
            Location::Volume(volume) => {
                (mount.kind, mount.source) = (MountKind::Volume, Some(volume));
                return Ok(());
            }
            Location::WorkingDirectory(inner) => {
                let subpath = Some(Path::new(Bundle::ROOT).join(inner).display().to_string());
                (mount.kind, mount.source) = (
                    MountKind::Volume,
                    Some(Bundle::WORKING_DIRECTORY.to_owned()),
                );
                mount.volume = Some(VolumeOptions {
                    nocopy: true,
                    subpath,
                    ..VolumeOptions::default()
                });
            }
        }
        let inner = targets
            .iter()
            .filter_map(|target| target.strip_prefix(&mount.target).ok());
        let mount_points = inner.filter(|inner| {
            (mount.read_only || inner.as_os_str().is_empty()) && !files.exists(&path.join(inner))
        });
        let content = Content {
            top: files.resolve(&path)?,
            mount_points: mount_points.map(Path::to_owned).collect(),
        };
        let is_empty = !files.exists(&path);
        let mut bundle = Bundle {
            target: mount.target.clone(),
            parts: self.add(files, content)?,
            copy: None,
            is_empty,
        };
        bundle.copy = copy.filter(|id| *id != bundle.id());
        self.missing
            .extend(is_empty.then(|| (key, relative(&path, files.root()))));
        self.bundles.push((service.to_owned(), bundle));
        Ok(())
    }

    /// Returns the digests of the parts of a bundle.
    fn add(&mut self, files: &CommitFiles, content: Content) -> io::Result<Vec<String>> {
        if let Some(parts) = self.parts.get(&content) {
            return Ok(parts.clone());
        }
        self.bytes += files
            .below(&content.top)
            .map(|(_, entry)| entry.size)
            .sum::<u64>();
        if self.bytes > MOUNTED_BYTES {
            let (size, limit) = (self.bytes.div_ceil(1 << 20), MOUNTED_BYTES >> 20);
            return Err(io::Error::new(
                io::ErrorKind::FileTooLarge,
                format!("with it, the stack mounts {size} MiB of files; the limit is {limit} MiB"),
            ));
        }
        let digests = self.parts.entry(content.clone()).or_default();
        pack(files, &content, &mut |part| {
            digests.push(sha256(&part));
            Ok(())
        })?;
        Ok(digests.clone())
    }

    /// Refuses an empty directory in the place of files that a running service mounts. They were probably renamed.
    pub(super) async fn check_missing(&self, stack: &str, client: &mut Client) -> Outcome {
        if self.missing.is_empty() {
            return Ok(());
        }
        for (name, service) in client
            .stack(stack)
            .await?
            .into_iter()
            .flat_map(|view| view.services)
        {
            let mut places = service
                .spec
                .bundles
                .iter()
                .filter(|bundle| !bundle.is_empty)
                .map(|bundle| (name.clone(), bundle.target.clone()));
            if let Some(path) = places.find_map(|place| self.missing.get(&place)) {
                return Err(Failure::new(format!(
                    "service `{name}` cannot mount `{path}`: the commit lacks it"
                ))
                .hint(format!(
                    "correct the path, or commit `{path}/.gitkeep` for an empty directory"
                )));
            }
        }
        Ok(())
    }

    /// Stores the bundles. They are packed a second time, so that only a few parts are ever in memory.
    pub(super) async fn upload(&self, files: &CommitFiles, client: &mut Client) -> Outcome {
        for content in self.parts.keys() {
            let (sender, mut parts) = mpsc::channel(1);
            let (files, packed) = (files.clone(), content.clone());
            let mut send = move |part| sender.blocking_send(part).map_err(io::Error::other);
            let packing = host_ops::task::spawn_blocking(move || pack(&files, &packed, &mut send));
            while let Some(part) = parts.recv().await {
                client.put_blob(&part).await?;
            }
            let doing = || format!("cannot read `{}`", content.top.display());
            packing.await.doing(doing)?.doing(doing)?;
        }
        Ok(())
    }
}
