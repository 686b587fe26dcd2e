//! Replaces relative bind mounts: committed files become bundles, and directories for data become named volumes.

use std::collections::BTreeMap;
use std::io;
use std::path::{Path, PathBuf};

use client::Client;
use client::failure::{Context, Failure, Outcome};
use cluster::Bundle;
use cluster::compose_spec::{Files, Mount, MountKind, Project};
use tokio::sync::mpsc;

use super::Origin;
use super::bundle::{Content, pack};
use crate::files::{CommitFiles, Kind};
use crate::limits::MOUNTED_BYTES;
use crate::sha256;

/// The committed files that a stack mounts.
#[derive(Default)]
pub(super) struct Mounts {
    /// The bundles, each with the name of its service.
    pub(super) bundles: Vec<(String, Bundle)>,
    /// The digests of the parts of each mounted path.
    parts: BTreeMap<Content, Vec<String>>,
    bytes: u64,
    /// Mounted directories with files, by the name of the volume that they were while they had none.
    directories: BTreeMap<String, String>,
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
        for (name, service) in &mut project.services {
            let files = origin.files.commit();
            let is_directory = |mount: &&Mount| {
                path_of(mount).map_or(mount.kind != MountKind::Bind, |path| !files.is_file(&path))
            };
            let targets = service.volumes.iter().filter(is_directory);
            let targets: Vec<_> = targets.map(|mount| PathBuf::from(&mount.target)).collect();
            for (index, mount) in service.volumes.iter_mut().enumerate() {
                let Some(path) = path_of(mount) else {
                    continue;
                };
                origin.files.depend_on(&path);
                let shown = relative(&path, files.root());
                let parts = mounts.add(files, &path, mount, &targets).map_err(|error| {
                    origin.files.note(&error);
                    let message = format!("service `{name}` cannot mount `{shown}`: {error}");
                    origin.error(&["services", name, "volumes", &index.to_string()], message)
                })?;
                let key = volume_key(&relative(&path, &origin.loaded.project_directory));
                (mount.bind, mount.volume) = (None, None);
                if let Some(parts) = parts {
                    (mount.kind, mount.source) = (MountKind::Bind, None);
                    let target = mount.target.clone();
                    mounts
                        .bundles
                        .push((name.clone(), Bundle { target, parts }));
                    let volume = (format!("{}_{key}", project.name), shown);
                    mounts
                        .directories
                        .extend(files.is_dir(&path).then_some(volume));
                } else {
                    if !files.exists(&path) {
                        let place = (name.clone(), mount.target.clone());
                        mounts.missing.insert(place, shown);
                    }
                    (mount.kind, mount.source) = (MountKind::Volume, Some(key.clone()));
                    project.volumes.entry(key).or_default();
                }
            }
        }
        Ok(mounts)
    }

    /// Returns the parts of the bundle for a path, or `None` if the path is meant for data. `targets` are the
    /// directories that the service mounts.
    fn add(
        &mut self,
        files: &CommitFiles,
        path: &Path,
        mount: &Mount,
        targets: &[PathBuf],
    ) -> io::Result<Option<Vec<String>>> {
        if path.iter().any(|part| part == "~") {
            return Err(io::Error::new(
                io::ErrorKind::InvalidInput,
                "`~` leads outside the repository; write an absolute path",
            ));
        }
        let must_exist = mount
            .bind
            .as_ref()
            .is_some_and(|bind| bind.create_host_path == Some(false));
        let (top, entry) = match files.find(path) {
            Err(error) if error.kind() == io::ErrorKind::NotFound && !must_exist => {
                return Ok(None);
            }
            found => found?,
        };
        if !entry.is_file()
            && files
                .below(&top)
                .all(|(path, entry)| entry.kind == Kind::Directory || path.ends_with(".gitkeep"))
        {
            return Ok(None);
        }
        let bytes: u64 = files.below(&top).map(|(_, entry)| entry.size).sum();
        let inner = targets
            .iter()
            .filter_map(|target| target.strip_prefix(&mount.target).ok());
        let missing = inner.filter(|inner| mount.read_only && !files.exists(&path.join(inner)));
        let mount_points = missing.map(Path::to_owned).collect();
        let content = Content { top, mount_points };
        if !self.parts.contains_key(&content) {
            self.bytes += bytes;
            if self.bytes > MOUNTED_BYTES {
                let (size, limit) = (self.bytes.div_ceil(1 << 20), MOUNTED_BYTES >> 20);
                return Err(io::Error::new(
                    io::ErrorKind::FileTooLarge,
                    format!(
                        "with it, the stack mounts {size} MiB of files; the limit is {limit} MiB"
                    ),
                ));
            }
            let digests = self.parts.entry(content.clone()).or_default();
            pack(files, &content, &mut |part| {
                digests.push(sha256(&part));
                Ok(())
            })?;
        }
        Ok(self.parts.get(&content).cloned())
    }

    /// Refuses files that would hide the data in a volume.
    pub(super) async fn check_volumes(&self, client: &mut Client) -> Outcome {
        if self.directories.is_empty() {
            return Ok(());
        }
        for view in client.resources().await?.volumes {
            let name = &view.volume.spec.name.0;
            if let Some(path) = self.directories.get(name).filter(|_| !view.volume.removing) {
                return Err(Failure::new(format!("cannot mount the files in `{path}`: the directory is already the data volume `{name}`"))
                    .hint("remove the files from the repository, or move them to another directory"));
            }
        }
        Ok(())
    }

    /// Refuses an empty volume in the place of files that a running service mounts. They were probably renamed.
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
                .map(|bundle| (name.clone(), bundle.target.clone()));
            if let Some(path) = places.find_map(|place| self.missing.get(&place)) {
                return Err(Failure::new(format!(
                    "service `{name}` cannot mount `{path}`: the commit lacks it"
                ))
                .hint(format!(
                    "correct the path, or commit `{path}/.gitkeep` for an empty volume"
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
            let packing = tokio::task::spawn_blocking(move || pack(&files, &packed, &mut send));
            while let Some(part) = parts.recv().await {
                client.put_blob(&part).await?;
            }
            let doing = || format!("cannot read `{}`", content.top.display());
            packing.await.doing(doing)?.doing(doing)?;
        }
        Ok(())
    }
}

/// Returns the way from a directory to a path: `data`, `../shared`.
pub(super) fn relative(path: &Path, base: &Path) -> String {
    let common = path.iter().zip(base).take_while(|(a, b)| a == b).count();
    let mut way: PathBuf = base.iter().skip(common).map(|_| "..").collect();
    way.extend(path.iter().skip(common));
    match way.as_os_str().is_empty() {
        true => ".".to_owned(),
        false => way.display().to_string(),
    }
}

/// Returns the key of the volume for a directory: `dir.data.db` for `data/db`. Different paths get different keys. Users
/// would lose their data if this function changed.
pub(super) fn volume_key(path: &str) -> String {
    const MAX_CHARS: usize = 64;
    let is_plain = |c: &char| c.is_ascii_alphanumeric() || "-_/".contains(*c);
    let plain: String = path.chars().filter(is_plain).take(MAX_CHARS).collect();
    let name = plain.trim_matches('/').replace('/', ".");
    match plain == path {
        true => format!("dir.{name}"),
        false => format!("dir-{}.{name}", &sha256(path.as_bytes())[..8]),
    }
}
