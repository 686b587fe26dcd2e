//! Chooses the AppArmor profile of a container, and loads the default one.

use std::fs;
use std::io::{self, Write};
use std::path::Path;
use std::process::{Command, Stdio};
use std::sync::PoisonError;

use super::Inner;
use crate::config::ContainerConfig;

const NAME: &str = "orc-default";

/// The rules of the default profile. They are a second barrier behind the mounts, the capabilities and the system call filter.
/// Without any profile, those of the host would attach to programs with the same path, such as `mysqld`.
const RULES: &str = "
  capability, file, network, unix, umount,
  deny mount,
  deny network alg,
  deny network vsock,

  signal (receive),
  signal (send) peer=@{profile_name},
  ptrace (readby, tracedby),
  ptrace (read, trace) peer=@{profile_name},

  deny /proc/{kcore,sysrq-trigger} rwlkx,
  deny /proc/{acpi,bus,fs,irq,scsi}/** w,
  deny /proc/sys/{abi,debug,dev,fs,user,vm}/** w,
  deny /proc/sys/kernel/{core_*,hotplug,kexec_*,modprobe,modules_*,panic*,poweroff_cmd,sysrq,usermodehelper/**} w,
  deny /sys/{block,bus,class,dev,devices,kernel,module,power}/** wlkx,
  deny /sys/{devices/virtual/powercap,firmware,kernel/security}/** rwlkx,
";

/// Returns the profile that a container gets, if any.
pub(super) fn profile(inner: &Inner, config: &ContainerConfig) -> Option<String> {
    let profile = match config.apparmor.as_deref() {
        Some("unconfined") => return None,
        None if config.privileged => return None,
        None | Some("docker-default" | NAME) => provide_default(inner).then_some(NAME),
        named => named.filter(|_| host_ops::apparmor::is_enabled()),
    };
    if let (None, Some(named)) = (profile, &config.apparmor) {
        tracing::warn!(
            "`{}` runs without the AppArmor profile `{named}`",
            config.name
        );
    }
    profile.map(str::to_owned)
}

/// Returns whether the kernel has the default profile. An engine replaces that of an earlier release, and one that was unloaded.
fn provide_default(inner: &Inner) -> bool {
    let parser = host_ops::apparmor::parser();
    let Some(parser) = parser.filter(|_| inner.config.abilities.is_root()) else {
        return false;
    };
    let is_unloaded = || {
        let loaded = fs::read_to_string("/sys/kernel/security/apparmor/profiles");
        loaded.is_ok_and(|all| all.lines().all(|line| line.split(' ').next() != Some(NAME)))
    };
    let mut has_profile = inner
        .has_profile
        .lock()
        .unwrap_or_else(PoisonError::into_inner);
    if !*has_profile || is_unloaded() {
        let loaded = load(parser);
        if let Err(error) = &loaded {
            tracing::warn!(
                "cannot load the AppArmor profile `{NAME}`, so containers get none: {error}"
            );
        }
        *has_profile = loaded.is_ok();
    }
    *has_profile
}

fn load(parser: &Path) -> io::Result<()> {
    // Without this line, newer parsers leave out the rules for sockets.
    let has_abi = Path::new("/etc/apparmor.d/abi/3.0").exists();
    let abi = if has_abi { "abi <abi/3.0>," } else { "" };
    let mut child = Command::new(parser)
        .args(["--replace", "--skip-cache"])
        .stdin(Stdio::piped())
        .stdout(Stdio::null())
        .stderr(Stdio::piped())
        .spawn()?;
    if let Some(mut input) = child.stdin.take() {
        write!(
            input,
            "{abi}\nprofile {NAME} flags=(attach_disconnected,mediate_deleted) {{{RULES}}}\n"
        )?;
    }
    let output = child.wait_with_output()?;
    match output.status.success() {
        true => Ok(()),
        false => Err(io::Error::other(
            String::from_utf8_lossy(&output.stderr).trim(),
        )),
    }
}
