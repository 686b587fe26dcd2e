//! Chooses between root's engine and the SSH user's rootless one. The wrong choice would deploy a second copy of a stack
//! on empty volumes.

use std::ffi::OsString;
use std::os::unix::fs::MetadataExt;
use std::path::Path;
use std::process::Command;

use client::engine::dirs::{Dirs, NODE_FILE, SYSTEM_DATA};
use client::engine::service::Service;
use client::failure::{Context, Failure, Outcome};

/// How much would be left behind by choosing the other engine.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Usage {
    Unused,
    /// It has images or secrets, or is installed as a service.
    Prepared,
    /// It has containers or volumes, or is a cluster node.
    HasData,
}

impl Usage {
    /// Looks only at files. Asking a rootless engine would start it, and the containers that a shutdown has stopped.
    pub(super) fn of(dirs: &Dirs) -> Self {
        let has_entries = |name| {
            let entries = dirs.data.join(name).read_dir();
            entries.is_ok_and(|mut entries| entries.next().is_some())
        };
        if has_entries("containers") || has_entries("volumes") || dirs.data.join(NODE_FILE).exists()
        {
            Self::HasData
        } else if has_entries("images/layers")
            || has_entries("manager/blobs")
            || Service::installed(dirs).is_some()
        {
            Self::Prepared
        } else {
            Self::Unused
        }
    }

    /// Returns the line that tells a user about root's data directory. Clients skip all lines before the greeting.
    pub(super) fn line(self) -> String {
        format!("{}{self:?}", client::remote::Greeting::USAGE_MARK)
    }

    /// Connects to root's engine without sending a request, because the sudoers rule allows no other command. Returns
    /// `None` if `sudo` refuses.
    fn of_system_engine() -> Option<Self> {
        let output = with_sudo().ok()?.output().ok()?;
        let text = String::from_utf8_lossy(&output.stdout);
        let mut all = [Self::Unused, Self::Prepared, Self::HasData].into_iter();
        all.find(|usage| text.contains(&usage.line()))
    }
}

/// Returns whether an address without a data directory means root's engine. Fails if both engines have data.
pub(super) fn uses_system_engine() -> Outcome<bool> {
    let system = Path::new(SYSTEM_DATA);
    let Some(rootless) = Dirs::new(None).ok().filter(|_| needs_sudo(system)) else {
        return Ok(system.exists());
    };
    let of_user = Usage::of(&rootless);
    if of_user == Usage::Unused {
        return Ok(true);
    }
    // A broken sudoers rule must not redirect a deployment to an engine without data.
    let of_root = Usage::of_system_engine().unwrap_or(Usage::Prepared);
    if of_user.min(of_root) < Usage::HasData {
        return Ok(of_root >= of_user);
    }
    let hint = format!(
        "end the address with `{}` for the rootless engine, or with `{SYSTEM_DATA}` for root's; \
         if the key has a forced command, add `--data-dir` with that directory there",
        rootless.data.display()
    );
    Err(Failure::new(
        "this user's rootless engine and root's engine both have containers or volumes",
    )
    .hint(hint))
}

pub(super) fn needs_sudo(data: &Path) -> bool {
    !rustix::process::geteuid().is_root() && data.metadata().is_ok_and(|data| data.uid() == 0)
}

/// Returns the current command, to be run as root.
pub(super) fn with_sudo() -> Outcome<Command> {
    let words = Vec::from_iter(std::env::args_os().skip(1));
    // The usual sudoers rule allows no `--data-dir`, and root needs none for its default directory.
    let flag = words
        .windows(2)
        .position(|pair| pair == ["--data-dir", SYSTEM_DATA]);
    if let Some(at) = flag {
        let shorter = [&words[..at], &words[at + 2..]].concat();
        if sudo(shorter.clone())?
            .output()
            .is_ok_and(|output| output.status.success())
        {
            return sudo(shorter);
        }
    }
    sudo(words)
}

fn sudo(words: impl IntoIterator<Item = OsString>) -> Outcome<Command> {
    let program = std::env::current_exe().doing(|| "cannot find the orc binary".to_owned())?;
    let mut command = Command::new("sudo");
    command.arg("-n").arg(program).args(words);
    Ok(command)
}
