//! Creates the container, either with libcontainer in this process, or with `crun`, `runc` or `youki`.

use std::fs::{self, File};
use std::io;
use std::os::fd::{AsFd, OwnedFd};
use std::os::unix::net::UnixListener;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::rc::Rc;

use libcontainer::container::Container as Lib;
use libcontainer::container::builder::ContainerBuilder;
use libcontainer::oci_spec::runtime::Spec;
use libcontainer::syscall::syscall::SyscallType;
use libcontainer::workload::{
    Executor, ExecutorError, ExecutorSetEnvsError, ExecutorValidationError,
};

use super::late_mounts::LateMounts;
use super::mapping::Mapping;
use super::{Stdio, cgroup_mounts, read_report};
use crate::bundle::{Bundle, Failure, Kind};
use crate::confine::{Process, become_program};
use crate::device::Devices;
use crate::error::{Error, chain};
use crate::{container_dirs, spec};

/// A container whose program has not been started yet.
pub(super) struct Created {
    pub(super) pid: u32,
    /// The shim's end of the container's terminal.
    pub(super) terminal: Option<OwnedFd>,
    starter: Starter,
}

enum Starter {
    Library {
        container: Box<Lib>,
        report: OwnedFd,
    },
    Program(Program),
}

struct Program {
    path: PathBuf,
    state: PathBuf,
    id: String,
    log: PathBuf,
}

pub(super) fn create(
    bundle: &Bundle,
    process: &Process,
    devices: &Devices,
    stdio: Stdio,
    mapping: Option<&Mapping>,
) -> Result<Created, Failure> {
    let external = bundle.oci_runtime.is_some();
    let complete = with_secret_env(bundle, process)?;
    // The specification is written to a file. Only another runtime takes the variables from there.
    let specified = if external { &complete } else { process };
    let mut config = spec::oci(bundle, specified, devices, external);
    if let Some(mapping) = mapping {
        mapping.adjust(bundle, &mut config)?;
    }
    if !external && bundle.joined(Kind::Pid).is_some() {
        cgroup_mounts::bind_each(&mut config).map_err(Error::system("cannot list the cgroups"))?;
    }
    let late_mounts = match external {
        true => LateMounts::default(),
        false => LateMounts::take(&bundle.config, &mut config)?,
    };
    container_dirs::write_json(&bundle.run.join("config.json"), &config, false)?;
    let state = bundle.run.join("state");
    container_dirs::remove_dir(&state)?;
    fs::create_dir_all(&state).map_err(Error::file("cannot create", &state))?;
    let console = bundle
        .config
        .tty
        .then(|| Console::listen(&state))
        .transpose()?;
    let mut created = match &bundle.oci_runtime {
        None => {
            let (report, write) = io::pipe().map_err(Error::system("cannot create a pipe"))?;
            let last_step = LastStep {
                late_mounts: Rc::new(late_mounts),
                process: Rc::new(complete),
                report: Rc::new(write.into()),
            };
            // libcontainer creates mount points, file systems in memory and the terminal.
            let _guard = mapping.map(Mapping::create_as_root).transpose()?;
            create_with_libcontainer(
                bundle,
                last_step,
                report.into(),
                stdio,
                &state,
                console.as_ref(),
            )?
        }
        Some(path) => {
            let log = bundle.run.join("runtime.log");
            let id = bundle.config.id.clone();
            let program = Program {
                path: path.clone(),
                state,
                id,
                log,
            };
            program.create(bundle, stdio, console.as_ref())?
        }
    };
    if let Some(console) = console {
        created.terminal = Some(console.receive()?);
    }
    Ok(created)
}

fn with_secret_env(bundle: &Bundle, process: &Process) -> Result<Process, Error> {
    let secrets: Option<Vec<(String, String)>> =
        container_dirs::read_json(&bundle.directories().secret_env())?;
    let mut process = process.clone();
    for (name, value) in secrets.into_iter().flatten() {
        process.env.retain(|(known, _)| *known != name);
        process.env.push((name, value));
    }
    Ok(process)
}

impl Created {
    /// Starts the program, and waits until it runs or has failed.
    pub(super) fn start(&mut self) -> Result<(), Failure> {
        match &mut self.starter {
            Starter::Library { container, report } => {
                container
                    .start()
                    .map_err(|e| Failure::new(format!("libcontainer failed: {}", chain(&e))))?;
                let report = report
                    .as_fd()
                    .try_clone_to_owned()
                    .map_err(Error::system("cannot copy a pipe"))?;
                read_report(report).map_or(Ok(()), Err)
            }
            Starter::Program(program) => program.run(&["start", &program.id]).map(drop),
        }
    }
}

/// Replaces libcontainer's last step before the program runs.
#[derive(Clone)]
struct LastStep {
    late_mounts: Rc<LateMounts>,
    process: Rc<Process>,
    report: Rc<OwnedFd>,
}

impl Executor for LastStep {
    fn exec(&self, _: &Spec) -> Result<(), ExecutorError> {
        let failure = match self.late_mounts.attach_all() {
            Ok(()) => become_program(&self.process),
            Err(failure) => failure,
        };
        let text = serde_json::to_vec(&failure).unwrap_or_default();
        // The pipe closes automatically when the program is executed, so it only ever contains a failure.
        let _ = rustix::io::write(&self.report, &text);
        Err(ExecutorError::Other(failure.reason))
    }

    /// Does nothing, because the last step looks up the command with the permissions of the container's user.
    fn validate(&self, _: &Spec) -> Result<(), ExecutorValidationError> {
        Ok(())
    }

    /// Does nothing, because execve(2) gets the environment directly.
    fn setup_envs(
        &self,
        _: std::collections::HashMap<String, String>,
    ) -> Result<(), ExecutorSetEnvsError> {
        Ok(())
    }
}

fn create_with_libcontainer(
    bundle: &Bundle,
    last_step: LastStep,
    report: OwnedFd,
    stdio: Stdio,
    state: &Path,
    console: Option<&Console>,
) -> Result<Created, Failure> {
    let failed = |error: libcontainer::error::LibcontainerError| Failure::new(chain(&error));
    let mut builder = ContainerBuilder::new(bundle.config.id.clone(), SyscallType::default())
        .with_root_path(state)
        .map_err(failed)?
        .with_executor(last_step)
        .with_console_socket(console.map(|console| console.path.clone()));
    if console.is_none() {
        // The shim's own descriptors 0 to 2 cannot be used, because libcontainer closes what it has duplicated.
        builder = builder
            .with_stdin(stdio.stdin)
            .with_stdout(stdio.stdout)
            .with_stderr(stdio.stderr);
    }
    let (container, _) = builder
        .as_init(&bundle.run)
        .with_systemd(false)
        .build()
        .map_err(failed)?;
    let pid = container
        .pid()
        .and_then(|pid| u32::try_from(pid.as_raw()).ok());
    let pid = pid.ok_or_else(|| Failure::new("libcontainer reported no main process"))?;
    let starter = Starter::Library {
        container: Box::new(container),
        report,
    };
    Ok(Created {
        pid,
        terminal: None,
        starter,
    })
}

impl Program {
    fn create(
        self,
        bundle: &Bundle,
        stdio: Stdio,
        console: Option<&Console>,
    ) -> Result<Created, Failure> {
        let pid_file = self.state.join("pid");
        let directory = bundle.run.display().to_string();
        let pid_path = pid_file.display().to_string();
        let mut args = vec!["create", "--bundle", &directory, "--pid-file", &pid_path];
        let socket = console.map(|console| console.path.display().to_string());
        if let Some(socket) = &socket {
            args.extend(["--console-socket", socket]);
        }
        args.push(&self.id);
        let mut command = self.command(&args);
        command
            .stdin(stdio.stdin)
            .stdout(stdio.stdout)
            .stderr(stdio.stderr);
        self.finish(command)?;
        let text = fs::read_to_string(&pid_file).map_err(Error::file("cannot read", &pid_file))?;
        let pid = text
            .trim()
            .parse()
            .map_err(|_| Failure::new("the OCI runtime did not write a pid"))?;
        Ok(Created {
            pid,
            terminal: None,
            starter: Starter::Program(self),
        })
    }

    fn command(&self, args: &[&str]) -> Command {
        let mut command = Command::new(&self.path);
        command
            .arg("--root")
            .arg(&self.state)
            .arg("--log")
            .arg(&self.log)
            .args(args);
        command
    }

    fn run(&self, args: &[&str]) -> Result<(), Failure> {
        self.finish(self.command(args))
    }

    /// Runs the OCI runtime. It reports errors in a log file, because its standard error is that of the container.
    fn finish(&self, mut command: Command) -> Result<(), Failure> {
        let status = command
            .status()
            .map_err(Error::file("cannot run", &self.path))?;
        if status.success() {
            return Ok(());
        }
        let log = fs::read_to_string(&self.log).unwrap_or_default();
        let last = log.lines().last().unwrap_or("no reason given").to_owned();
        let missing = ["not found", "no such file", "No such file"]
            .iter()
            .any(|text| last.contains(text));
        let forbidden = last.contains("ermission denied");
        let code = if missing {
            Some(127)
        } else {
            forbidden.then_some(126)
        };
        Err(Failure {
            code,
            ..Failure::new(format!("{}: {last}", self.path.display()))
        })
    }
}

/// The socket over which an OCI runtime sends the terminal that it created in the container.
struct Console {
    listener: UnixListener,
    path: PathBuf,
}

impl Console {
    fn listen(state: &Path) -> Result<Console, Failure> {
        // Uses a short path, because socket paths are limited to 108 bytes.
        let directory = File::open(state).map_err(Error::file("cannot open", state))?;
        let short = crate::protocol::socket::short_socket_path(&directory, "console.sock");
        let listener = UnixListener::bind(short).map_err(Error::file("cannot listen in", state))?;
        Ok(Console {
            listener,
            path: state.join("console.sock"),
        })
    }

    fn receive(self) -> Result<OwnedFd, Failure> {
        let (stream, _) = self.listener.accept().map_err(Error::system(
            "cannot receive the terminal from the OCI runtime",
        ))?;
        let (_, mut fds) = crate::protocol::socket::receive(&stream).map_err(Error::system(
            "cannot receive the terminal from the OCI runtime",
        ))?;
        fds.pop()
            .ok_or_else(|| Failure::new("the OCI runtime did not send a terminal"))
    }
}
