//! Mounts of a project's own files, for an engine on another host. Read-only ones travel as bundles, and writable ones are refused.

use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::os::unix::fs::PermissionsExt;
use std::path::Path;
use std::sync::Arc;

use cluster::{Bundle, StackName, StackSpec};
use compose_spec::{Diagnostic, Loaded, Mount, MountKind, Project, Service};
use dockerfile::IgnoreFile;

use super::{files, sha256};
use crate::failure::{Context, Failure, Outcome};
use crate::host::Findings;
use crate::limits::MOUNTED_BYTES;
use crate::project::bundle::Packer;
use crate::{Client, Site};

/// Returns the path on this host that a mount means, if it does. `${PWD}/data` is absolute, and still belongs to the project.
pub(crate) fn own_path<'a>(
    project: &'a Project,
    directory: &Path,
    mount: &'a Mount,
) -> Option<&'a Path> {
    let source = match (mount.kind, mount.source.as_ref()?) {
        (MountKind::Bind, source) => source,
        (MountKind::Volume, key) => project.volumes.get(key)?.driver_opts.get("device")?,
        _ => return None,
    };
    let is_own = project.relative_sources.contains(source)
        || directory.parent().is_some() && Path::new(source).starts_with(directory);
    is_own.then_some(source.as_ref())
}

/// Returns each such mount with the name of its service, its index and its path.
fn own_mounts<'a>(
    project: &'a Project,
    directory: &'a Path,
) -> impl Iterator<Item = (&'a String, usize, &'a Path)> {
    project.services.iter().flat_map(move |(name, service)| {
        let mounts = service.volumes.iter().enumerate();
        mounts.filter_map(move |(index, mount)| {
            Some((name, index, own_path(project, directory, mount)?))
        })
    })
}

/// Returns the project without anything that refers to this host, which would also give its services other hashes elsewhere.
pub(super) fn without_own(project: &Project, directory: &Path) -> Project {
    let mut copy = project.clone();
    copy.relative_sources.clear();
    for (name, index, _) in own_mounts(project, directory) {
        if let Some(service) = copy.services.get_mut(name) {
            (service.volumes[index].source, service.volumes[index].bind) = (None, None);
        }
    }
    for service in copy.services.values_mut() {
        (service.env_file, service.label_file, service.develop) = Default::default();
    }
    copy
}

/// Returns whether a project mounts its own files, and only by relative paths and for reading.
pub(crate) fn can_all_be_sent(project: &Project, directory: &Path) -> bool {
    let can_be_sent = |(name, index, path): (&String, usize, &Path)| {
        let mount = &project.services[name].volumes[index];
        let is_relative = mount
            .source
            .iter()
            .any(|source| project.relative_sources.contains(source));
        mount.kind == MountKind::Bind && mount.read_only && is_relative && path.exists()
    };
    let mut mounts = own_mounts(project, directory).peekable();
    mounts.peek().is_some() && mounts.all(can_be_sent)
}

/// Returns errors for the mounts that cannot travel.
pub(crate) fn check(site: &Site, loaded: &Loaded) -> Vec<Diagnostic> {
    let found = loaded
        .project
        .as_ref()
        .map(|project| problems(site, project, &loaded.project_directory));
    found.unwrap_or_default().place(loaded)
}

fn problems(site: &Site, project: &Project, directory: &Path) -> Findings {
    let mut findings = Findings::default();
    let Some(host) = site.host() else {
        return findings;
    };
    for (name, index, path) in own_mounts(project, directory) {
        let mount = &project.services[name].volumes[index];
        let shown = path
            .strip_prefix(directory)
            .map_or(path.to_owned(), |inner| Path::new(".").join(inner));
        let (problem, hint) = if !mount.read_only || mount.kind != MountKind::Bind {
            (
                format!(
                    "writes to `{}`, which is on this machine and not on {host}",
                    shown.display()
                ),
                "use a named volume or an absolute path of the server for data; with `:ro`, the files are sent",
            )
        } else if !path.exists() {
            (
                format!(
                    "mounts `{}`, which does not exist on this machine",
                    shown.display()
                ),
                "create it, or correct the path",
            )
        } else {
            continue;
        };
        findings.error(
            name,
            &["volumes", &index.to_string(), "source"],
            format!("service `{name}` {problem}"),
            hint,
        );
    }
    findings
}

/// The mounted files of a request.
#[derive(Default)]
pub(crate) struct Packed {
    bundles: Vec<(String, Bundle)>,
    /// The content of each part, by its digest.
    parts: BTreeMap<String, Vec<u8>>,
}

impl Packed {
    /// Replaces the mounts of a project with bundles. An engine on this host needs that only for a confined stack.
    pub(crate) fn take(site: &Site, project: &mut Project, loaded: &Loaded) -> Outcome<Self> {
        let (mut packed, directory) = (Self::default(), &loaded.project_directory);
        if !site.sends_mounts(project, loaded) {
            return Ok(packed);
        }
        // These come from flags, because those of the files were refused before.
        if let Some(problem) = problems(site, project, directory).place(loaded).pop() {
            return Err(problem
                .hint
                .into_iter()
                .fold(Failure::new(problem.message), Failure::hint));
        }
        for (name, index, path) in own_mounts(project, directory) {
            let bundle = packed.pack(&project.services[name], index, path);
            packed.bundles.push((
                name.clone(),
                bundle.doing(|| format!("service `{name}` cannot mount `{}`", path.display()))?,
            ));
        }
        *project = without_own(project, directory);
        Ok(packed)
    }

    fn pack(&mut self, service: &Service, index: usize, path: &Path) -> io::Result<Bundle> {
        let (target, mut parts) = (service.volumes[index].target.clone(), Vec::new());
        let mut bytes: usize = self.parts.values().map(Vec::len).sum();
        let mut keep = |part: Vec<u8>| {
            let digest = sha256(&part);
            bytes += if self.parts.contains_key(&digest) {
                0
            } else {
                part.len()
            };
            parts.push(digest.clone());
            self.parts.insert(digest, part);
            let too_much = || {
                io::Error::other(format!(
                    "the stack mounts more than {} MiB of files; build them into an image",
                    MOUNTED_BYTES >> 20
                ))
            };
            (bytes as u64 <= MOUNTED_BYTES)
                .then_some(())
                .ok_or_else(too_much)
        };
        let mut archive = Packer::new(&mut keep);
        for (inner, metadata) in files::list(path, &IgnoreFile::default())? {
            // The files belong to root there, and a key must stay private.
            let mode = match metadata.is_dir() {
                true => 0o755,
                false => metadata.permissions().mode() & 0o755 | 0o600,
            };
            files::read(path, &inner, &metadata, |content| {
                archive.add(&inner, mode, content)
            })?;
        }
        let inner = service
            .volumes
            .iter()
            .filter_map(|mount| Path::new(&mount.target).strip_prefix(&target).ok());
        archive.finish(&Vec::from_iter(inner.filter(|inner| {
            !inner.as_os_str().is_empty() && !path.join(inner).exists()
        })))?;
        Ok(Bundle {
            target,
            parts,
            is_empty: false,
            copy: None,
        })
    }

    pub(crate) fn add_to(&self, spec: &mut StackSpec) {
        for (name, bundle) in &self.bundles {
            spec.services
                .get_mut(name)
                .into_iter()
                .for_each(|service| Arc::make_mut(service).add_bundle(bundle.clone()));
        }
    }

    /// Stores the parts that the stack does not use yet.
    pub(crate) async fn upload(&self, client: &mut Client, stack: &StackName) -> Outcome {
        if self.parts.is_empty() {
            return Ok(());
        }
        let running = client.stack(&stack.0).await?;
        let services = running.iter().flat_map(|view| view.services.values());
        let stored = BTreeSet::from_iter(services.flat_map(|service| service.spec.digests()));
        for (_, part) in self
            .parts
            .iter()
            .filter(|(digest, _)| !stored.contains(digest.as_str()))
        {
            client.put_blob(part).await?;
        }
        Ok(())
    }
}
