//! Finds the mistakes that would fail a start, from the image and the sources of the mounts. The checks change nothing.
//!
//! A false alarm would block a good update, so everything that cannot be known counts as correct.

use std::fs::{self, File, Metadata};
use std::os::fd::{AsRawFd, OwnedFd};
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};

use images::volume::has_files;
use rustix::fs::{AtFlags, Mode, OFlags, ResolveFlags, openat2, unlinkat};
use rustix::io::Errno;

use crate::bundle::Failure;
use crate::config::{ContainerConfig, MountSource};
use crate::confine::{own_ids, search};
use crate::container_dirs::ContainerDirs;
use crate::interpreter;
use crate::shim::{check_process, path_variable, resolve_links_outside};

/// Directories that the kernel provides while a container runs.
pub(crate) const KERNEL_DIRECTORIES: [&str; 3] = ["/dev", "/proc", "/sys"];

/// The files that a container will have.
pub(crate) struct Preview<'a> {
    config: &'a ContainerConfig,
    root: &'a OwnedFd,
    /// The container's writable layer.
    upper: &'a Path,
    /// In the order in which they are mounted.
    layers: Vec<Layer>,
}

/// A mount.
struct Layer {
    target: String,
    /// The path on the host, if its content is known.
    source: Option<PathBuf>,
    is_directory: Option<bool>,
    is_read_only: bool,
    /// The mounted thing, for messages.
    name: String,
}

enum Entry {
    Found(File, Metadata),
    Missing,
    Unknown,
}

impl<'a> Preview<'a> {
    /// `config` must have the targets without links. `is_final` says that no other program prepares the mounted files.
    pub(crate) fn new(
        config: &'a ContainerConfig,
        root: &'a OwnedFd,
        upper: &'a Path,
        directories: &ContainerDirs,
        is_final: bool,
    ) -> Self {
        let layer = |target: &str, is_directory, name: &str| Layer {
            target: target.to_owned(),
            source: None,
            is_directory,
            is_read_only: false,
            name: name.to_owned(),
        };
        let mut layers = Vec::from(KERNEL_DIRECTORIES.map(|target| layer(target, None, "")));
        layers.extend(config.mounts.iter().map(|mount| match &mount.source {
            MountSource::Bind { path, .. } => {
                let found = fs::metadata(path).map(|found| found.is_dir()).ok();
                // The start creates a missing path as a directory.
                let is_directory = found.or(is_final.then_some(true));
                Layer {
                    source: is_final.then(|| path.clone()),
                    is_read_only: mount.read_only,
                    ..layer(
                        &mount.target,
                        is_directory,
                        &format!("`{}`", path.display()),
                    )
                }
            }
            MountSource::Volume { subpath, path, .. } => {
                let part = subpath.as_deref().map(|part| part.trim_start_matches('/'));
                let found = part.map(|part| fs::symlink_metadata(path.join(part)));
                let is_directory = found.map_or(Some(true), |found| {
                    let found = found.ok().filter(|found| is_final && !found.is_symlink());
                    found.map(|found| found.is_dir())
                });
                layer(&mount.target, is_directory, "a volume")
            }
            MountSource::Image { subpath, .. } => {
                layer(&mount.target, subpath.is_none().then_some(true), "an image")
            }
            MountSource::Tmpfs(_) => layer(&mount.target, Some(true), "a tmpfs"),
        }));
        layers.extend(config.files.iter().enumerate().map(|(index, file)| Layer {
            source: Some(directories.injected(index, file)),
            ..layer(&file.target, Some(false), "a secret or config")
        }));
        layers.sort_by_key(|layer| Path::new(&layer.target).iter().count());
        Self {
            config,
            root,
            upper,
            layers,
        }
    }

    /// Returns whether the target of a mount is only the mount point that an earlier start has created. That says
    /// nothing about what the image expects, so it must not keep a file from replacing a directory, or the reverse.
    fn has_old_mount_point(&self, layer: &Layer) -> bool {
        let path = self.upper.join(layer.target.trim_start_matches('/'));
        let is_empty = path
            .symlink_metadata()
            .is_ok_and(|found| match found.is_dir() {
                true => !has_files(&path),
                false => found.is_file() && found.len() == 0,
            });
        is_empty && layer.source.iter().all(|source| source.exists())
    }

    /// Returns the empty directory in an outer bind mount on which a layer would be mounted.
    fn empty_directory_below(&self, index: usize) -> Option<PathBuf> {
        let target = Path::new(&self.layers[index].target);
        let mut outer = self.layers[..index].iter().rev();
        let (source, rest) = outer
            .find_map(|layer| Some((&layer.source, target.strip_prefix(&layer.target).ok()?)))?;
        Some(source.as_ref()?.join(rest)).filter(|path| !has_files(path))
    }

    /// Removes the old mount points that are of the wrong kind for their mounts, so that the start creates new ones.
    pub(crate) fn remove_unfit_mount_points(&self) {
        for layer in &self.layers {
            let target = Path::new(&layer.target);
            if let Some(is_directory) = layer.is_directory
                && let Some((parent, name)) = target.parent().zip(target.file_name())
                && self.has_old_mount_point(layer)
                && let Entry::Found(parent, _) = self.look_through(&[], parent)
            {
                // The call fails for a mount point of the right kind. The mount reports any other failure.
                let unfit_kind = match is_directory {
                    true => AtFlags::empty(),
                    false => AtFlags::REMOVEDIR,
                };
                let _ = unlinkat(parent, name, unfit_kind);
            }
        }
    }

    /// Checks the mounts, the user, the working directory and the program.
    pub(crate) fn check_all(
        &self,
        abilities: &host_ops::abilities::Abilities,
    ) -> Result<(), Failure> {
        let config = self.config;
        // Other containers and devices bring further mounts.
        if !config.volumes_from.is_empty() || !config.device_names.is_empty() {
            return Ok(());
        }
        self.check_mounts()?;
        let is_unknown = |path: &&str| matches!(self.look(path), Entry::Unknown);
        if ["/etc/passwd", "/etc/group"].iter().any(is_unknown) {
            return Ok(());
        }
        let (uid, _) = own_ids::owner(config, &check_process(config, self.root)?, abilities)?;
        let cwd = config.working_dir.as_deref().unwrap_or("/");
        if matches!(self.look(cwd), Entry::Found(_, found) if !found.is_dir()) {
            return Err(Failure::new(format!("working directory `{cwd}` is a file")));
        }
        let find = |args: &[String]| {
            search::find_with(args, 0, path_variable(config), |path| {
                self.check_executable(path, uid)
            })
        };
        let program = find(&config.args)?;
        let lacks = |name: &str| Failure::new(interpreter::missing(&program, name));
        match self.interpreter(&program).as_slice() {
            [first, ..] if matches!(self.look(first), Entry::Missing) => Err(lacks(first)),
            [env, name] if env.ends_with("/env") && !name.contains(['-', '=']) => {
                find(std::slice::from_ref(name))
                    .map(drop)
                    .map_err(|_| lacks(name))
            }
            _ => Ok(()),
        }
    }

    /// Checks that files are mounted on files, and directories on directories.
    pub(crate) fn check_mounts(&self) -> Result<(), Failure> {
        for (
            index,
            Layer {
                target,
                name,
                is_directory,
                ..
            },
        ) in self.layers.iter().enumerate()
        {
            let Some(is_directory) = *is_directory else {
                continue;
            };
            let mut entries = Path::new(target)
                .ancestors()
                .enumerate()
                .map(|(up, path)| (up, path, self.look_through(&self.layers[..index], path)));
            let is_read_only = |path: &Path| {
                let top = self.layers[..index]
                    .iter()
                    .rfind(|layer| path.starts_with(&layer.target));
                // The start creates missing sources first, perhaps in this mount.
                let mut sources = self.layers.iter().flat_map(|layer| &layer.source);
                top.is_some_and(|layer| layer.is_read_only) && sources.all(|source| source.exists())
            };
            let problem = match entries.find(|(.., entry)| !matches!(entry, Entry::Missing)) {
                Some((0, ..)) if self.has_old_mount_point(&self.layers[index]) => continue,
                Some((0, _, Entry::Found(_, found))) if found.is_dir() && !is_directory => {
                    let advice = match self.empty_directory_below(index) {
                        Some(path) => format!("remove the empty directory `{}`", path.display()),
                        None => "add the file's name to the target".to_owned(),
                    };
                    format!("it is a file, but the container has a directory there; {advice}")
                }
                Some((0, _, Entry::Found(_, found))) if !found.is_dir() && is_directory => {
                    match self.layers[index].source.iter().all(|path| path.exists()) {
                        true => {
                            "it is a directory, but the container has a file there; mount a file"
                        }
                        false => {
                            "it does not exist on the host; put the file back, or correct the path"
                        }
                    }
                    .to_owned()
                }
                Some((1.., path, Entry::Found(_, found))) if !found.is_dir() => {
                    format!("`{}` is a file in the container", path.display())
                }
                Some((1.., path, Entry::Found(..))) if is_read_only(path) => {
                    "it is missing in a read-only mount; create it there first".to_owned()
                }
                _ => continue,
            };
            return Err(Failure::new(format!(
                "cannot mount {name} on `{target}`: {problem}"
            )));
        }
        Ok(())
    }

    fn check_executable(&self, path: &str, uid: u32) -> std::io::Result<()> {
        // The group's bits also limit those of an access control list.
        let bits = |found: &Metadata| match uid {
            0 => 0o111,
            _ if uid == found.uid() => 0o100,
            _ => 0o011,
        };
        match self.look(path) {
            Entry::Missing => Err(Errno::NOENT.into()),
            Entry::Found(_, found) if found.is_dir() => Err(Errno::ISDIR.into()),
            Entry::Found(_, found) if found.mode() & bits(&found) == 0 => Err(Errno::ACCESS.into()),
            Entry::Found(..) | Entry::Unknown => Ok(()),
        }
    }

    /// Returns the loader of a program, or the words after the `#!` of a script.
    fn interpreter(&self, program: &str) -> Vec<String> {
        match self.look(program) {
            Entry::Found(file, found) if found.is_file() => {
                interpreter::of(&format!("/proc/self/fd/{}", file.as_raw_fd()))
            }
            _ => Vec::new(),
        }
    }

    /// Finds a path as the container's program names it.
    fn look(&self, path: &str) -> Entry {
        let cwd = self.config.working_dir.as_deref().unwrap_or("/");
        let path = Path::new(cwd).join(path);
        let is_covered = |path: &Path| {
            self.layers
                .iter()
                .any(|layer| path.starts_with(&layer.target))
        };
        match resolve_links_outside(self.root, &path.to_string_lossy(), is_covered) {
            Ok(path) => self.look_through(&self.layers, Path::new(&path)),
            Err(_) => Entry::Unknown,
        }
    }

    /// Finds a path in the topmost of some layers that has it. Links in mounts are not followed.
    fn look_through(&self, layers: &[Layer], path: &Path) -> Entry {
        let flags = OFlags::PATH | OFlags::CLOEXEC;
        let below = |top: &OwnedFd, rest: &Path| {
            let resolve = ResolveFlags::IN_ROOT | ResolveFlags::NO_SYMLINKS;
            openat2(top, rest, flags, Mode::empty(), resolve)
        };
        let mut layers = layers.iter().rev();
        let top =
            layers.find_map(|layer| Some((&layer.source, path.strip_prefix(&layer.target).ok()?)));
        let opened = match top {
            None => below(self.root, path),
            Some((None, _)) => return Entry::Unknown,
            Some((Some(source), rest)) => match rustix::fs::open(source, flags, Mode::empty()) {
                Ok(top) if !rest.is_empty() => below(&top, rest),
                whole => whole,
            },
        };
        match opened.map(File::from).map(|file| (file.metadata(), file)) {
            Ok((Ok(found), file)) => Entry::Found(file, found),
            Err(Errno::NOENT | Errno::NOTDIR) => Entry::Missing,
            _ => Entry::Unknown,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::config::Mount;

    const FILES: &str = r"
        for layer in image upper; do mkdir -p $layer/old-directory; touch $layer/old-file; done
        mkdir -p image/usr/bin image/etc image/srv host/app; ln -s usr/bin image/bin; cd image
        echo 'app:x:7:7::/:' >etc/passwd; echo >usr/bin/env; echo >usr/bin/sh; echo >usr/bin/own; cd ../host
        printf '#!/bin/sh\r\n' >app/windows; echo '#!/usr/bin/env bash' >app/bash; echo '#! /bin/sh -e' >app/good
        chmod +x app/* ../image/usr/bin/*; chmod 700 ../image/usr/bin/own; echo >app/plain; ln -s /nowhere app/link
        mkdir app/stale";

    /// `line` has the user, the command, and mounts from `host`. A `?` after that says that their files are not final.
    fn check(line: &str, expect: &str) {
        let top = tempfile::tempdir().unwrap();
        let mut shell = std::process::Command::new("sh");
        assert!(
            shell
                .args(["-ec", FILES])
                .current_dir(&top)
                .status()
                .unwrap()
                .success()
        );
        let words: Vec<_> = line.split([' ', ':']).collect();
        let mounts = words[2..].as_chunks::<2>().0.iter().map(|mount| Mount {
            source: MountSource::Bind {
                path: top.path().join("host").join(mount[0]),
                create: true,
                propagation: Default::default(),
                recursive: Default::default(),
            },
            target: mount[1].to_owned(),
            read_only: false,
        });
        let config = ContainerConfig {
            user: Some(words[0].to_owned()),
            args: vec![words[1].to_owned()],
            working_dir: Some("/srv".to_owned()),
            mounts: Vec::from_iter(mounts),
            ..ContainerConfig::default()
        };
        let root = File::open(top.path().join("image")).unwrap().into();
        let directories = ContainerDirs {
            durable: top.path().into(),
            run: top.path().into(),
        };
        let upper = top.path().join("upper");
        let result = Preview::new(&config, &root, &upper, &directories, !line.ends_with('?'))
            .check_all(&Default::default());
        let found = result.map_or_else(|failure| failure.reason, |()| "passes".to_owned());
        assert!(found.contains(expect), "{line}: {found}");
    }

    #[test]
    fn certain_mistakes_are_found() {
        check("0 shh", "command `shh` is not in the image");
        check("ap sh", "user `ap` is not in");
        check("app own", "not executable");
        check("0 /bin/sh app:/usr", "is not in the image");
        check("0 ./plain app:/srv", "not executable");
        check(
            "0 ./windows app:/srv",
            "needs `/bin/sh\\r`, which is not in the image; the script has Windows",
        );
        check("0 ./bash app:/srv", "needs `bash`");
        check(
            "0 sh app/plain:/etc",
            "on `/etc`: it is a file, but the container has a directory",
        );
        check("0 sh missing:/etc/passwd", "does not exist on the host");
        check("0 sh missing:/old-file", "does not exist on the host");
        check("0 sh app/plain:/srv", "the container has a directory");
        check("0 sh app:/srv app/plain:/srv/stale", "/host/app/stale`");
        check("0 sh .:/srv app/plain:/srv/app", "add the file's name");
        check("0 sh app:/etc/passwd", "the container has a file there");
        check("0 sh app:/etc/passwd/x", "`/etc/passwd` is a file");
    }

    #[test]
    fn files_that_may_work_pass() {
        for line in [
            "app /bin/sh",
            "0 own",
            "0 sh app:/old-file",
            "0 sh app/plain:/old-directory",
            "0 ./good app:/srv",
            "0 good app/good:/usr/local/bin/good",
            "0 ./link app:/srv",
            "0 ./built app:/srv ?",
            "0 sh missing:/etc/passwd ?",
            "new sh app:/etc ?",
        ] {
            check(line, "passes");
        }
    }
}
