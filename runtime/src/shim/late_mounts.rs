//! Mounts that are attached from inside the container, just before its program runs. libcontainer creates device nodes
//! after all mounts, which fails if a mount covers them, and leaves cgroup v2 hierarchies writable.

use std::fs::{self, File};
use std::io;
use std::os::fd::{AsFd, OwnedFd};
use std::os::unix::fs::symlink;
use std::path::Path;

use libcontainer::syscall::linux::{self, MountAttr};
use libcontainer::syscall::syscall::SyscallType;
use rustix::fs::{Mode, OFlags};
use rustix::mount::MountPropagationFlags;
use serde_json::Value;

use crate::bundle::Failure;
use crate::config::ContainerConfig;
use crate::detached_mount;
use crate::spec::mounts::{CGROUPS, DEVICES, covers, has_writable_cgroups};

/// The container's own mounts that stay visible if the service mounts the host's `/dev`.
const OWN_DEVICES: [&str; 4] = ["/dev/console", "/dev/mqueue", "/dev/pts", "/dev/shm"];

/// Links that programs expect. They are missing in `/dev` of a host without udev.
const LINKS: [(&str, &str); 4] = [
    ("/dev/fd", "/proc/self/fd"),
    ("/dev/stdin", "/proc/self/fd/0"),
    ("/dev/stdout", "/proc/self/fd/1"),
    ("/dev/stderr", "/proc/self/fd/2"),
];

/// The mounts to attach, and the cgroups to protect.
#[derive(Default)]
pub(super) struct LateMounts {
    mounts: Vec<LateMount>,
    /// The targets of the service's own mounts, whose cgroups stay writable. `None` leaves all cgroups writable.
    protect_cgroups: Option<Vec<String>>,
}

/// A detached copy of a mount, and the path to attach it to.
struct LateMount {
    tree: OwnedFd,
    target: String,
}

impl LateMounts {
    /// Removes the bind mounts at and below `/dev` from a container's OCI configuration, and prepares them.
    pub(super) fn take(config: &ContainerConfig, spec: &mut Value) -> Result<LateMounts, Failure> {
        check_kernel()?;
        let all = spec["mounts"]
            .as_array_mut()
            .map(std::mem::take)
            .unwrap_or_default();
        let (late, early): (Vec<Value>, Vec<Value>) = all.into_iter().partition(|mount| {
            mount["type"] == "bind" && covers(DEVICES, text(mount, "destination"))
        });
        spec["mounts"] = early.into();
        let prepare = |mount: &Value| {
            LateMount::of(mount).map_err(|error| {
                let (source, target) = (text(mount, "source"), text(mount, "destination"));
                Failure::new(format!("cannot mount `{source}` at `{target}`: {error}"))
            })
        };
        // Mounts of the service itself may be writable.
        let service_targets = || {
            config
                .mounts
                .iter()
                .map(|mount| mount.target.clone())
                .collect()
        };
        Ok(LateMounts {
            mounts: late.iter().map(prepare).collect::<Result<_, _>>()?,
            protect_cgroups: (!has_writable_cgroups(config)).then(service_targets),
        })
    }

    /// Attaches the mounts. Must run in the container, with all capabilities.
    pub(super) fn attach_all(&self) -> Result<(), Failure> {
        for mount in &self.mounts {
            let attached = if mount.target == DEVICES {
                mount.replace_devices()
            } else {
                mount.attach()
            };
            attached.map_err(|error| {
                Failure::new(format!("cannot mount to `{}`: {error}", mount.target))
            })?;
        }
        let Some(service_targets) = &self.protect_cgroups else {
            return Ok(());
        };
        protect_cgroups(service_targets).map_err(|error| {
            Failure::new(format!(
                "cannot make the container's cgroups read-only: {error}"
            ))
        })
    }
}

impl LateMount {
    fn of(mount: &Value) -> io::Result<LateMount> {
        let has = |option: &str| {
            mount["options"]
                .as_array()
                .into_iter()
                .flatten()
                .any(|value| value == option)
        };
        let tree = detached_mount::clone(Path::new(text(mount, "source")), has("rbind"))?;
        if has("ro") {
            set_attributes(
                &tree,
                has("rro"),
                linux::MOUNT_ATTR_RDONLY,
                MountPropagationFlags::empty(),
            )?;
        }
        if has("private") || has("rprivate") {
            set_attributes(&tree, true, 0, MountPropagationFlags::PRIVATE)?;
        }
        Ok(LateMount {
            tree,
            target: text(mount, "destination").to_owned(),
        })
    }

    fn attach(&self) -> io::Result<()> {
        let target = Path::new(&self.target);
        if fs::symlink_metadata(target).is_err_and(|error| error.kind() == io::ErrorKind::NotFound)
        {
            fs::create_dir_all(target.parent().unwrap_or(target))?;
            match File::from(self.tree.try_clone()?).metadata()?.is_dir() {
                true => fs::create_dir(target)?,
                false => drop(File::create_new(target)?),
            }
        }
        detached_mount::attach(&self.tree, target)
    }

    /// Covers the container's `/dev`, except for its terminals, shared memory and message queues.
    fn replace_devices(&self) -> io::Result<()> {
        let points = mount_points()?;
        let kept = OWN_DEVICES
            .into_iter()
            .filter(|path| points.iter().any(|(point, _)| point == path));
        let kept =
            kept.map(|path| detached_mount::clone(Path::new(path), false).map(|tree| (path, tree)));
        let kept = kept.collect::<io::Result<Vec<_>>>()?;
        self.attach()?;
        for (path, tree) in kept.iter().filter(|(path, _)| Path::new(path).exists()) {
            detached_mount::attach(tree, Path::new(path))?;
        }
        let mounted = mount_points()?
            .into_iter()
            .rfind(|(point, _)| point == DEVICES);
        if mounted.is_some_and(|(_, kind)| kind == "devtmpfs") {
            // Most hosts have these links already.
            LINKS
                .iter()
                .for_each(|(path, leads_to)| drop(symlink(leads_to, path)));
        }
        Ok(())
    }
}

/// Names the call that every mount needs, because libcontainer's error for it does not.
fn check_kernel() -> Result<(), Failure> {
    let nothing =
        |root: File| set_attributes(&root.into(), false, 0, MountPropagationFlags::empty());
    match File::open("/").and_then(nothing) {
        Err(error) if error.kind() == io::ErrorKind::Unsupported => {
            Err(Failure::new(error.to_string()))
        }
        _ => Ok(()),
    }
}

/// Makes every cgroup hierarchy read-only, unless the service has mounted it itself.
fn protect_cgroups(service_targets: &[String]) -> io::Result<()> {
    for (point, kind) in mount_points()? {
        let is_cgroup = kind.starts_with("cgroup") || point == CGROUPS;
        if is_cgroup && !service_targets.iter().any(|target| covers(target, &point)) {
            let mount =
                match rustix::fs::open(&point, OFlags::PATH | OFlags::CLOEXEC, Mode::empty()) {
                    // Another mount covers it.
                    Err(rustix::io::Errno::NOENT) => continue,
                    mount => mount?,
                };
            set_attributes(
                &mount,
                false,
                linux::MOUNT_ATTR_RDONLY,
                MountPropagationFlags::empty(),
            )?;
        }
    }
    Ok(())
}

/// Returns all mount points with their filesystem type, from proc_pid_mountinfo(5).
fn mount_points() -> io::Result<Vec<(String, String)>> {
    Ok(host_ops::mounts::list()?
        .map(|mount| (mount.mount_point.display().to_string(), mount.fs_type))
        .collect())
}

fn set_attributes(
    mount: &OwnedFd,
    recursive: bool,
    set: u64,
    propagation: MountPropagationFlags,
) -> io::Result<()> {
    let attributes = MountAttr {
        attr_set: set,
        attr_clr: 0,
        propagation: propagation.bits().into(),
        userns_fd: 0,
    };
    let flags = linux::AT_EMPTY_PATH | if recursive { linux::AT_RECURSIVE } else { 0 };
    let size = size_of::<MountAttr>();
    let kernel = SyscallType::Linux.create_syscall();
    kernel
        .mount_setattr(mount.as_fd(), Path::new(""), flags, &attributes, size)
        .map_err(|error| match error {
            libcontainer::syscall::SyscallError::Nix(own) if own as i32 == libc::ENOSYS => {
                io::Error::new(
                    io::ErrorKind::Unsupported,
                    "this kernel lacks `mount_setattr`; orc needs Linux 5.12 or later",
                )
            }
            error => io::Error::other(error),
        })
}

fn text<'a>(mount: &'a Value, name: &str) -> &'a str {
    mount[name].as_str().unwrap_or_default()
}
