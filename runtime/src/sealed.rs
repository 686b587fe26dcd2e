//! Protects the executable of orc from containers (CVE-2019-5736).
//!
//! A container can make the runtime execute itself (`#!/proc/self/exe`) and then write through `/proc/<pid>/exe`. So
//! shims, and the init process in containers, run from an overlay mount without a writable layer, which not even root
//! can write to or remount. It has the same pages as the original file, so all shims and the engine share their code
//! in memory. Kernels that cannot do that get a sealed copy in memory.

use std::fs::File;
use std::io;
use std::os::fd::{AsRawFd, OwnedFd};
use std::os::unix::fs::{PermissionsExt, symlink};
use std::path::{Path, PathBuf};

use rustix::fs::{
    AtFlags, CWD, MemfdFlags, Mode, OFlags, SealFlags, StatxAttributes, StatxFlags,
    fcntl_add_seals, memfd_create, statx,
};
use rustix::mount::{
    FsMountFlags, FsOpenFlags, MountAttrFlags, fsconfig_create, fsconfig_set_string, fsmount,
    fsopen,
};

use crate::detached_mount::attach;

/// A descriptor of an executable that nobody can modify through it.
#[derive(Debug)]
pub(crate) struct Sealed(OwnedFd);

impl Sealed {
    /// Protects `program`. `scratch` is any writable directory of the engine.
    pub(crate) fn of(program: &Path, scratch: &Path) -> io::Result<Sealed> {
        overlay(program, scratch)
            .or_else(|_| copy(program))
            .map(Sealed)
    }

    /// Returns a path to the executable, valid in this process as long as `self` lives.
    pub(crate) fn path(&self) -> PathBuf {
        by_descriptor(&self.0).into()
    }
}

fn overlay(program: &Path, scratch: &Path) -> io::Result<OwnedFd> {
    let mounted = mount_directory(program, scratch)?;
    let name = program
        .file_name()
        .ok_or_else(|| io::Error::other("the executable has no name"))?;
    Ok(rustix::fs::openat(
        &mounted,
        name,
        OFlags::RDONLY | OFlags::CLOEXEC,
        Mode::empty(),
    )?)
}

/// Makes a file available at `target`, where changes cannot reach the original. The caller must have its own mount
/// namespace.
pub(crate) fn provide(file: &Path, target: &Path, scratch: &Path) -> io::Result<()> {
    let (file, directory) = (file.canonicalize()?, target.with_extension("d"));
    std::fs::create_dir_all(&directory)?;
    match mount_directory(&file, scratch).and_then(|mounted| attach(&mounted, &directory)) {
        Ok(()) => symlink(directory.join(file.file_name().unwrap_or_default()), target),
        // The file is a mount point, or this kernel does not allow an overlay mount on an overlay.
        Err(_) => {
            std::fs::copy(&file, target)?;
            std::fs::set_permissions(target, PermissionsExt::from_mode(0o555))
        }
    }
}

/// Creates a detached, read-only mount of the directory that contains `program`.
fn mount_directory(program: &Path, scratch: &Path) -> io::Result<OwnedFd> {
    let directory = program
        .parent()
        .ok_or_else(|| io::Error::other("the executable has no directory"))?;
    // An overlay leaves out the mounts in its layers, so it would show the file underneath.
    let found = statx(CWD, program, AtFlags::empty(), StatxFlags::empty())?;
    if found.stx_attributes.contains(StatxAttributes::MOUNT_ROOT) {
        return Err(io::Error::other("the executable is a mount point"));
    }
    // overlayfs without a writable layer needs two lower layers, so the second one is empty.
    let empty = scratch.join("empty");
    std::fs::create_dir_all(&empty)?;
    let open = |path: &Path| {
        rustix::fs::open(
            path,
            OFlags::PATH | OFlags::DIRECTORY | OFlags::CLOEXEC,
            Mode::empty(),
        )
    };
    let (directory, empty) = (open(directory)?, open(&empty)?);
    let context = fsopen("overlay", FsOpenFlags::FSOPEN_CLOEXEC)?;
    fsconfig_set_string(&context, "source", "orc")?;
    // Uses descriptors, because paths may be long or contain a colon.
    fsconfig_set_string(
        &context,
        "lowerdir",
        format!("{}:{}", by_descriptor(&directory), by_descriptor(&empty)),
    )?;
    fsconfig_create(&context)?;
    let attributes = MountAttrFlags::MOUNT_ATTR_RDONLY | MountAttrFlags::MOUNT_ATTR_NOSUID;
    Ok(fsmount(
        &context,
        FsMountFlags::FSMOUNT_CLOEXEC,
        attributes,
    )?)
}

fn copy(program: &Path) -> io::Result<OwnedFd> {
    let mut from = File::open(program)?;
    let flags = MemfdFlags::CLOEXEC | MemfdFlags::ALLOW_SEALING | MemfdFlags::EXEC;
    let memory = memfd_create(c"orc", flags)
        // Linux before 6.3 does not know the flag, and makes every such file executable.
        .or_else(|_| memfd_create(c"orc", MemfdFlags::CLOEXEC | MemfdFlags::ALLOW_SEALING))?;
    let mut to = File::from(memory);
    io::copy(&mut from, &mut to)?;
    fcntl_add_seals(
        &to,
        SealFlags::WRITE | SealFlags::GROW | SealFlags::SHRINK | SealFlags::SEAL,
    )?;
    // Opens the file again for reading, because the kernel does not execute files that are open for writing (ETXTBSY).
    let read = rustix::fs::open(
        by_descriptor(&to),
        OFlags::RDONLY | OFlags::CLOEXEC,
        Mode::empty(),
    )?;
    Ok(read)
}

fn by_descriptor(fd: &impl AsRawFd) -> String {
    format!("/proc/self/fd/{}", fd.as_raw_fd())
}

#[cfg(test)]
mod tests {
    use super::*;

    fn write_through(sealed: &OwnedFd) -> io::Error {
        let path = by_descriptor(sealed);
        File::options()
            .write(true)
            .open(path)
            .and_then(|mut f| io::Write::write_all(&mut f, b"x"))
            .unwrap_err()
    }

    #[test]
    fn a_bind_mounted_program_is_used_instead_of_the_file_underneath() {
        skip::unless_privileged();
        let (directory, scratch) = (tempfile::tempdir().unwrap(), tempfile::tempdir().unwrap());
        let [real, program] = ["real", "prog"].map(|name| directory.path().join(name));
        std::fs::write(&real, "mounted").unwrap();
        std::fs::write(&program, "underneath").unwrap();
        let in_namespace = || {
            images::snapshot::private_namespace().unwrap();
            rustix::mount::mount_bind(&real, &program).unwrap();
            let sealed = Sealed::of(&program, scratch.path()).unwrap();
            assert_eq!(std::fs::read(sealed.path()).unwrap(), b"mounted");
            let provided = scratch.path().join("provided");
            provide(&program, &provided, scratch.path()).unwrap();
            assert_eq!(std::fs::read(provided).unwrap(), b"mounted");
        };
        std::thread::scope(|scope| scope.spawn(in_namespace).join().unwrap());
    }

    #[test]
    fn not_even_root_can_write_to_a_sealed_program() {
        skip::unless_privileged();
        let directory = tempfile::tempdir().unwrap();
        let program = directory.path().join("prog");
        std::fs::write(&program, "text").unwrap();
        std::fs::set_permissions(&program, PermissionsExt::from_mode(0o755)).unwrap();
        // Outside of the program's directory, because overlayfs rejects nested layers.
        let scratch = tempfile::tempdir().unwrap();
        let overlay = overlay(&program, scratch.path()).unwrap();
        assert_eq!(
            write_through(&overlay).kind(),
            io::ErrorKind::ReadOnlyFilesystem
        );
        let copy = copy(&program).unwrap();
        assert_eq!(write_through(&copy).kind(), io::ErrorKind::PermissionDenied);
        assert_eq!(std::fs::read(by_descriptor(&copy)).unwrap(), b"text");
        assert_eq!(std::fs::read(by_descriptor(&overlay)).unwrap(), b"text");
    }
}
