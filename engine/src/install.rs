//! Installs the engine as a system service (`orc engine install`), so that stacks start at boot.
//!
//! By default, service managers kill all processes of a service. Containers must outlive the engine, so the service
//! files restrict this to the engine's own process.

use std::fs;
use std::io::{self, ErrorKind};
use std::os::unix::ffi::OsStrExt;
use std::os::unix::fs::PermissionsExt;
use std::path::{Path, PathBuf};
use std::process::Command;

use client::engine::dirs::Dirs;
use client::engine::{identity, start};
use client::failure::{Context, Failure, Outcome};

/// The service manager of this machine.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Init {
    Systemd,
    OpenRc,
}

/// The engine's system service, installed or not.
struct Service {
    init: Init,
    name: String,
    file: PathBuf,
}

/// Installs and starts a service for the engine with these directories. Returns the path of the service file.
///
/// # Errors
/// The machine has neither systemd nor OpenRC, or the service manager reports an error.
pub fn install(dirs: &Dirs) -> Outcome<PathBuf> {
    let service = Service::of(dirs)?;
    let program =
        std::env::current_exe().doing(|| "cannot find the path of this program".to_owned())?;
    let command = [
        program.as_os_str(),
        "engine".as_ref(),
        "run".as_ref(),
        "--idle".as_ref(),
        "0".as_ref(),
    ];
    let command = command
        .into_iter()
        .chain(["--data-dir".as_ref(), dirs.data.as_os_str()]);
    let arguments = command
        .map(|word| word.to_str())
        .collect::<Option<Vec<&str>>>();
    let arguments =
        arguments.filter(|arguments| arguments.iter().all(|word| !word.contains(['\n', '\0'])));
    let arguments = arguments.ok_or_else(|| {
        Failure::new(
            "the paths of the program and data directory must be UTF-8 without line breaks",
        )
    })?;
    let (text, mode) = match service.init {
        Init::Systemd => (unit(&arguments), 0o644),
        Init::OpenRc => (script(&arguments), 0o755),
    };
    let action = || format!("cannot write `{}`", service.file.display());
    fs::write(&service.file, text).doing(action)?;
    fs::set_permissions(&service.file, fs::Permissions::from_mode(mode)).doing(action)?;
    // The service replaces an engine that was started on demand. Containers keep running.
    start::stop(dirs)?;
    match service.init {
        Init::Systemd => {
            call("systemctl", &["daemon-reload"])?;
            call("systemctl", &["enable", "--now", &service.name])?;
        }
        Init::OpenRc => {
            call("rc-update", &["add", &service.name, "default"])?;
            call("rc-service", &[&service.name, "start"])?;
        }
    }
    Ok(service.file)
}

/// Installs the service if this machine has a service manager, and the service does not exist yet. Returns the path of
/// the new service file.
///
/// # Errors
/// The service manager reports an error.
pub fn install_if_possible(dirs: &Dirs) -> Outcome<Option<PathBuf>> {
    if detect(Path::new("/")).is_none() || Service::of(dirs)?.file.exists() {
        return Ok(None);
    }
    install(dirs).map(Some)
}

/// Returns whether the engine starts after a reboot.
pub fn is_installed(dirs: &Dirs) -> bool {
    Service::of(dirs).is_ok_and(|service| service.file.exists())
}

/// Removes the service. Containers keep running. Returns whether the service existed.
///
/// # Errors
/// The service cannot be stopped, or its file cannot be removed.
pub fn uninstall(dirs: &Dirs) -> Outcome<bool> {
    let service = Service::of(dirs)?;
    if !service.file.exists() {
        return Ok(false);
    }
    match service.init {
        Init::Systemd => call("systemctl", &["disable", "--now", &service.name])?,
        Init::OpenRc => {
            call("rc-service", &["--ifstarted", &service.name, "stop"])?;
            call("rc-update", &["del", &service.name, "default"])?;
        }
    }
    fs::remove_file(&service.file)
        .doing(|| format!("cannot remove `{}`", service.file.display()))?;
    if service.init == Init::Systemd {
        call("systemctl", &["daemon-reload"])?;
    }
    Ok(true)
}

impl Service {
    /// Returns the engine's service. If its data directory is not the default, the name contains the engine's id.
    fn of(dirs: &Dirs) -> Outcome<Self> {
        let init = detect(Path::new("/")).ok_or_else(|| {
            Failure::new("cannot install a service: this machine has neither systemd nor OpenRC").hint(format!(
                "configure your service manager to run `orc engine run --idle 0 --data-dir {}`, and to kill only that \
                 process when it stops the service",
                dirs.data.display()
            ))
        })?;
        let name = match *dirs == Dirs::new(None)? {
            true => "orc".to_owned(),
            false => {
                client::engine::lock::private_dir(&dirs.data)?;
                format!("orc-{}", identity::engine_id(&dirs.data)?)
            }
        };
        let file = match init {
            Init::Systemd => PathBuf::from(format!("/etc/systemd/system/{name}.service")),
            Init::OpenRc => PathBuf::from(format!("/etc/init.d/{name}")),
        };
        Ok(Self { init, name, file })
    }
}

/// Detects the service manager by the files that it creates, as sd_booted(3) does.
fn detect(root: &Path) -> Option<Init> {
    if root.join("run/systemd/system").is_dir() {
        Some(Init::Systemd)
    } else if root.join("run/openrc/softlevel").exists() {
        Some(Init::OpenRc)
    } else {
        None
    }
}

/// Creates a unit file, see systemd.service(5). With `KillMode=process`, containers survive a stop of the service.
fn unit(command: &[&str]) -> String {
    let command: Vec<String> = command.iter().map(|word| systemd_word(word)).collect();
    format!(
        "[Unit]\nDescription=orc engine: runs Compose stacks\n\
         After=network-online.target local-fs.target nss-lookup.target\nWants=network-online.target\n\n\
         [Service]\nType=notify\nExecStart={}\nKillMode=process\nRestart=on-failure\nDelegate=yes\n\
         LimitNOFILE=1048576\nTasksMax=infinity\n\n[Install]\nWantedBy=multi-user.target\n",
        command.join(" ")
    )
}

/// Quotes an argument for `ExecStart`, where `%` and `$` have a special meaning, and `\` and `"` must be escaped.
fn systemd_word(word: &str) -> String {
    let word = word
        .replace('\\', "\\\\")
        .replace('"', "\\\"")
        .replace('%', "%%")
        .replace('$', "$$");
    format!("\"{word}\"")
}

/// Creates a service script, see openrc-run(8).
fn script(command: &[&str]) -> String {
    let quoted = |word: &&str| format!("'{}'", word.replace('\'', "'\\''"));
    let (program, arguments) = command
        .split_first()
        .map_or(("", &[][..]), |(program, rest)| (*program, rest));
    let arguments: Vec<String> = arguments.iter().map(quoted).collect();
    format!(
        "#!/sbin/openrc-run\n\nname=\"orc engine\"\ndescription=\"Runs Compose stacks\"\n\
         supervisor=supervise-daemon\ncommand={}\ncommand_args={}\nrc_ulimit=\"-n 1048576\"\n\
         rc_cgroup_cleanup=no\n\ndepend() {{\n\tneed localmount\n\tafter net firewall\n}}\n",
        quoted(&program),
        quoted(&arguments.join(" ").as_str()),
    )
}

fn call(program: &str, args: &[&str]) -> Outcome {
    let action = || format!("cannot run `{program} {}`", args.join(" "));
    let output = Command::new(program).args(args).output().doing(action)?;
    if output.status.success() {
        return Ok(());
    }
    let arguments = String::from_utf8_lossy(&output.stderr).trim().to_owned();
    Err(Failure::new(action())
        .because(&io::Error::other(format!("{}: {arguments}", output.status))))
}

/// Notifies a service manager that the engine is ready (sd_notify(3)). Does nothing if the engine was started without
/// one.
pub fn notify_ready() {
    use std::os::linux::net::SocketAddrExt;
    use std::os::unix::net::{SocketAddr, UnixDatagram};
    let Some(name) = std::env::var_os("NOTIFY_SOCKET") else {
        return;
    };
    let address = match name.as_bytes().strip_prefix(b"@") {
        Some(name) => SocketAddr::from_abstract_name(name),
        None => SocketAddr::from_pathname(&name),
    };
    let sent = address.and_then(|address| {
        UnixDatagram::unbound()?
            .send_to_addr(b"READY=1", &address)
            .map(drop)
    });
    match sent {
        Err(error) if error.kind() != ErrorKind::NotFound => {
            tracing::warn!("cannot notify the service manager: {error}")
        }
        _ => {}
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn service_files_quote_the_command() {
        let command = ["/opt/o rc", "run", "--data-dir", "/d/100%$x'\"y"];
        let unit = unit(&command);
        let line = unit
            .lines()
            .find(|line| line.starts_with("ExecStart="))
            .unwrap();
        assert_eq!(
            line,
            r#"ExecStart="/opt/o rc" "run" "--data-dir" "/d/100%%$$x'\"y""#
        );
        assert!(unit.contains("\nKillMode=process\n"), "{unit}");
        let script = script(&["/opt/o rc", "run", "/d/a'b"]);
        assert!(script.contains("\ncommand='/opt/o rc'\n"), "{script}");
        assert!(
            script.contains("\ncommand_args=''\\''run'\\'' '\\''/d/a'\\''\\'\\'''\\''b'\\'''\n"),
            "{script}"
        );
    }

    #[test]
    fn the_service_manager_is_detected() {
        let directory = tempfile::tempdir().unwrap();
        assert_eq!(detect(directory.path()), None);
        fs::create_dir_all(directory.path().join("run/openrc")).unwrap();
        fs::write(directory.path().join("run/openrc/softlevel"), "default").unwrap();
        assert_eq!(detect(directory.path()), Some(Init::OpenRc));
        fs::create_dir_all(directory.path().join("run/systemd/system")).unwrap();
        assert_eq!(detect(directory.path()), Some(Init::Systemd));
    }
}
