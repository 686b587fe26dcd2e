//! Real git servers in the network of a machine. Their scripts are in `tests/git`.

use std::io::{BufRead, BufReader};
use std::net::TcpListener;
use std::path::Path;
use std::process::{Child, Command, Stdio};

use super::Machine;

/// The repository `served/infra.git` with a branch `main`, and its working copy in the directory `source`.
pub(crate) struct GitServer<'a> {
    machine: &'a Machine,
    /// The URL of the repository.
    pub(crate) url: String,
    _daemon: Option<GitDaemon>,
}

impl<'a> GitServer<'a> {
    /// Serves the repository over HTTP, and creates it if necessary.
    pub(crate) fn new(machine: &'a Machine, address: &str) -> Self {
        let local = Self::create(machine);
        Self {
            url: format!("http://{address}/infra.git"),
            _daemon: Some(GitDaemon::http(machine, &[address])),
            ..local
        }
    }

    /// Creates the repository if necessary. Its URL is its path, except on a follower, whose leader cannot read that.
    pub(crate) fn local(machine: &'a Machine) -> Self {
        match machine.others() {
            [] => Self::create(machine),
            _ => Self::new(machine, "127.0.0.1:9418"),
        }
    }

    fn create(machine: &'a Machine) -> Self {
        let create = "git init -q --bare -b main served/infra.git && git init -q -b main source";
        machine.shell(create).ok();
        let url = machine
            .work()
            .join("served/infra.git")
            .display()
            .to_string();
        Self {
            machine,
            url,
            _daemon: None,
        }
    }

    /// Commits a Compose file, and pushes the commit. Returns its id.
    pub(crate) fn push(&self, file: &str, subject: &str) -> String {
        self.machine.file("source/compose.yaml", file);
        self.commit(subject)
    }

    /// Commits the working copy, and pushes the commit. Returns its id.
    pub(crate) fn commit(&self, subject: &str) -> String {
        let identity = "-c user.name=dev -c user.email=dev@example.org";
        let script = format!(
            "cd source && git add -A && git {identity} commit -q -m '{subject}' && git push -q -f ../served/infra.git main \
             && git rev-parse HEAD"
        );
        self.machine.shell(&script).ok().to_owned()
    }
}

impl Machine {
    /// Installs the real `sops` and `age-keygen` on the machine.
    pub(crate) fn install_sops(&self) {
        self.install_packages(&["go-sops", "age"]);
    }

    /// Installs the programs of packages from conda-forge on the machine.
    pub(crate) fn install_packages(&self, packages: &[&str]) {
        self.install_programs(&format!("'{}'/*", super::conda(packages).display()));
    }

    /// Installs `restic` on the machine: the pinned version in the slow tests, and otherwise the one in the `PATH`.
    pub(crate) fn install_restic(&self) {
        if super::images::may_download() {
            return self.install_packages(&["restic"]);
        }
        // Versions before 0.17 do not print JSON here.
        let find = "restic version --json | grep -q '^{' && command -v restic";
        match Command::new("sh").args(["-c", find]).output() {
            Ok(found) if found.status.success() => {
                self.install_programs(&format!(
                    "'{}'",
                    String::from_utf8_lossy(&found.stdout).trim_end()
                ));
            }
            _ => skip::needs("`restic` 0.17 or later in the PATH"),
        }
    }

    /// Copies the files that a shell pattern matches into the machine's `PATH`.
    fn install_programs(&self, pattern: &str) {
        for machine in std::iter::once(self).chain(self.others()) {
            machine
                .shell(&format!(
                    "mount -t tmpfs none /usr/local/sbin && cp {pattern} /usr/local/sbin"
                ))
                .ok();
        }
    }
}

/// A process that serves the directory `served` until it is dropped.
pub(crate) struct GitDaemon {
    process: Child,
    relays: Vec<TcpListener>,
    /// The first line that it printed. For ssh, that is the fingerprint of the host key.
    pub(crate) greeting: String,
}

impl GitDaemon {
    /// Starts `tests/git/http-server`.
    pub(crate) fn http(machine: &Machine, args: &[&str]) -> Self {
        Self::start(machine, "http-server", args)
    }

    /// Starts `tests/git/ssh-server`.
    pub(crate) fn ssh(machine: &Machine, address: &str) -> Self {
        download_sshd(machine);
        Self::start(machine, "ssh-server", &[address])
    }

    fn start(machine: &Machine, name: &str, args: &[&str]) -> Self {
        skip::unless_installed(&["git", "python3"]);
        let addresses = args.iter().filter_map(|word| word.parse().ok());
        let relays = addresses
            .flat_map(|address| machine.share(address))
            .collect();
        let mut command = script(machine, name);
        command
            .args(args)
            .stdin(Stdio::piped())
            .stdout(Stdio::piped());
        let mut process = machine
            .in_network(|| command.spawn())
            .expect("the script runs");
        let mut lines = BufReader::new(process.stdout.take().expect("a pipe")).lines();
        let greeting = lines.next().expect("the server starts").expect("text");
        Self {
            process,
            relays,
            greeting,
        }
    }
}

impl Drop for GitDaemon {
    fn drop(&mut self) {
        // Waiting closes its standard input, which ends it.
        let _ = self.process.wait();
        for relay in &self.relays {
            let _ = rustix::net::shutdown(relay, rustix::net::Shutdown::Both);
        }
    }
}

fn script(machine: &Machine, name: &str) -> Command {
    let mut command = Command::new(
        Path::new(env!("CARGO_MANIFEST_DIR"))
            .join("../tests/git")
            .join(name),
    );
    command
        .env("HOME", machine.work().join(".."))
        .env(
            "SSHD_PACKAGE",
            Path::new(env!("CARGO_TARGET_TMPDIR")).join("sshd"),
        )
        .arg(machine.work().join("served"))
        .current_dir(machine.work());
    command
}

/// Unpacks OpenSSH's server among the build's files, unless this host has it.
pub(super) fn download_sshd(machine: &Machine) {
    super::images::assert_may_download();
    if script(machine, "ssh-server")
        .envs(skip::proxy_settings())
        .status()
        .expect("bash runs")
        .code()
        == Some(75)
    {
        skip::needs("Debian's packages of OpenSSH");
    }
}
