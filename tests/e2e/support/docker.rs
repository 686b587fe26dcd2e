//! Docker's own programs on a machine: its clients, and a daemon. `tests/docker/install` provides them.

use std::fs;
use std::path::{Path, PathBuf};
use std::process::{Child, Command};
use std::sync::OnceLock;

use super::{Machine, Outcome, eventually, images, leftovers};

fn script(name: &str) -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR"))
        .join("../tests/docker")
        .join(name)
}

/// Returns the directory with the programs, and installs them on the first call.
pub(crate) fn tools() -> &'static Path {
    static DIRECTORY: OnceLock<Option<PathBuf>> = OnceLock::new();
    let directory =
        DIRECTORY.get_or_init(|| images::create(Command::new(script("install")), "tools"));
    directory
        .as_deref()
        .unwrap_or_else(|| skip::needs("apt and micromamba, for Docker's programs and Traefik"))
}

impl Machine {
    /// Runs a script that stops at the first error, with Docker's clients and `orc` in its path.
    pub(crate) fn with_tools(&self, script: &str) -> Outcome {
        let orc = Path::new(super::program())
            .parent()
            .expect("it is in a directory");
        self.shell(&format!(
            "set -e; PATH={}:{}:$PATH\n{script}",
            tools().display(),
            orc.display()
        ))
    }

    /// Does the same with clients that talk to orc. `docker` then has the plug-ins `buildx` and `compose`.
    pub(crate) fn docker(&self, script: &str) -> Outcome {
        self.with_tools(&format!(
            "mkdir -p ~/.docker; [ -e ~/.docker/cli-plugins ] || ln -sfn {} ~/.docker/cli-plugins
            eval \"$(orc docker env)\"\n{script}",
            tools().display()
        ))
    }
}

/// A Docker daemon at `/run/docker.sock` of a machine. Dropping it stops it.
pub(crate) struct Dockerd<'a> {
    machine: &'a Machine,
    process: Child,
    cgroup: String,
}

impl<'a> Dockerd<'a> {
    pub(crate) fn start(machine: &'a Machine) -> Self {
        if super::user::is_default() {
            skip::kernel_lacks("root");
        }
        skip::unless_installed(&["iptables"]);
        let state = machine.work().with_file_name("docker");
        let cgroup = machine
            .work()
            .parent()
            .and_then(Path::file_name)
            .expect("it has a name")
            .to_string_lossy()
            .into_owned();
        let log = fs::File::create(state.with_extension("log")).expect("create the log");
        let mut command = machine.command(&script("dockerd"));
        // The second runtime is the first under another name.
        command.arg(&state).args([
            "--cgroup-parent",
            &format!("/orc/{cgroup}"),
            "--add-runtime",
            "other=runc",
        ]);
        command.env(
            "PATH",
            format!("{}:/usr/sbin:/usr/bin:/sbin:/bin", tools().display()),
        );
        let mut process = command.stderr(log).spawn().expect("nsenter is installed");
        eventually("Docker answers", || {
            let log = || fs::read_to_string(state.with_extension("log")).unwrap_or_default();
            assert!(
                process.try_wait().is_ok_and(|exit| exit.is_none()),
                "{}",
                log()
            );
            machine.with_tools("docker version").code == 0
        });
        Self {
            machine,
            process,
            cgroup,
        }
    }
}

impl Drop for Dockerd<'_> {
    fn drop(&mut self) {
        self.machine
            .with_tools("docker ps -q | xargs -r docker kill || true; kill $(cat /run/docker.pid)");
        let _ = self.process.wait();
        leftovers::remove_cgroups(&self.cgroup);
    }
}
