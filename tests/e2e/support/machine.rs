//! The machine of a scenario: separate network, mount and PID namespaces, and a data directory.
//!
//! Its init process reads a pipe from the test process. When the test ends for any reason, the pipe
//! closes, the init process exits, and the kernel removes everything in the namespaces.

use std::fs::{self, File};
use std::net::{Ipv4Addr, SocketAddr, TcpListener, UdpSocket};
use std::path::{Path, PathBuf};
use std::process::{Child, Command, Stdio};

use super::turns::{Seat, seats};
use super::{
    Cluster, Outcome, Response, eventually, eventually_some, follower, http, images, leftovers,
    link, user,
};

/// The address of the machine on the cable to the outside.
pub(crate) const ADDRESS: Ipv4Addr = Ipv4Addr::new(198, 51, 100, 1);
const OUTSIDE_ADDRESS: Ipv4Addr = Ipv4Addr::new(198, 51, 100, 2);

/// Programs that scenarios use, and that a small system lacks.
const TOOLS: &str = "curl firewall-cmd git ip mkfs.ext4 nft openssl pebble ps psql python3 script setpriv ssh-keygen strace ufw wrk xz";

/// Skips the scenario if one of the words is such a program, and it is missing.
fn skip_without_tools<'a>(words: impl IntoIterator<Item = &'a str>) {
    let is_tool = |word: &&str| TOOLS.split(' ').any(|tool| tool == *word);
    skip::unless_installed(&words.into_iter().filter(is_tool).collect::<Vec<_>>());
}

/// A machine with a work directory, and nothing else.
pub(crate) struct Machine {
    name: String,
    holder: Holder,
    network: File,
    dir: tempfile::TempDir,
    /// The two other managers, if the machine is their follower.
    pub(super) others: Option<Box<Cluster>>,
    _seat: Vec<Seat>,
}

/// Another machine, joined to the first by a cable.
pub(crate) struct Outside {
    _holder: Holder,
    network: File,
}

/// The init process of a machine.
pub(super) struct Holder {
    unshare: Child,
    pid: u32,
}

impl Machine {
    /// Creates the machine of the scenario with this name.
    pub(crate) fn new(name: &str) -> Self {
        match user::is_default() {
            true => Self::for_user(name),
            false if follower::is_default() => Self::follower(name),
            false => Self::bare(name),
        }
    }

    /// Creates a machine that only has root.
    pub(super) fn bare(name: &str) -> Self {
        let _seat = seats(1);
        leftovers::sweep();
        let dir = tempfile::Builder::new()
            .prefix(&leftovers::dir_prefix(std::process::id()))
            .tempdir()
            .expect("create a temporary directory");
        let (holder, network) = boot();
        let machine = Self {
            name: name.to_owned(),
            holder,
            network,
            dir,
            others: None,
            _seat,
        };
        fs::create_dir(machine.work()).expect("create the work directory");
        machine.shell("mount -t tmpfs none /run").ok();
        machine
    }

    /// Creates a machine that pulls images of real programs from a registry on its loopback
    /// address.
    pub(crate) fn with_images(name: &str) -> Self {
        let machine = Self::new(name);
        machine.serve_images();
        machine
    }

    /// Serves images of real programs to this machine.
    pub(crate) fn serve_images(&self) {
        images::serve(self.listen("127.0.0.1:5000"), images::directory());
        let mirror = r#"{"registry-mirrors": ["http://127.0.0.1:5000"]}"#;
        self.own_etc(&format!(
            "mkdir -p etc/docker && echo '{mirror}' > etc/docker/daemon.json"
        ));
    }

    /// Creates a machine with a copy of a stack from `examples/stacks`.
    pub(crate) fn with_example(name: &str) -> Self {
        let machine = Self::with_images(name);
        let dir = Path::new(env!("CARGO_MANIFEST_DIR"))
            .join("../examples/stacks")
            .join(name);
        machine
            .shell(&format!(
                "cp -a --no-preserve=ownership '{}/.' .",
                dir.display()
            ))
            .ok();
        machine
    }

    /// Kills everything on the machine at once, as a power failure does, and boots it again. Only
    /// files on disk remain.
    pub(crate) fn reboot(&mut self) {
        let engine = self.engine_id();
        // With cgroup v1, a frozen process would not die.
        drop(self.holder.unshare.stdin.take());
        leftovers::thaw(engine.trim());
        self.holder.end();
        leftovers::remove_cgroups(engine.trim());
        // Usually this directory is on a tmpfs.
        let _ = fs::remove_dir_all(self.data().join("run"));
        (self.holder, self.network) = boot();
        self.shell("mount -t tmpfs none /run").ok();
        self.add_user_again();
        if let Some(others) = &self.others {
            others.connect(self, 3);
        }
    }

    /// Writes a file into the work directory.
    pub(crate) fn file(&self, name: &str, content: &str) -> &Self {
        let path = self.path("work").join(name);
        fs::create_dir_all(path.parent().expect("it has a parent"))
            .expect("create the parent directories");
        fs::write(&path, content)
            .unwrap_or_else(|error| panic!("cannot write {}: {error}", path.display()));
        self
    }

    /// Writes the Compose file.
    pub(crate) fn compose(&self, content: &str) -> &Self {
        self.file("compose.yaml", content)
    }

    /// Runs `orc` with these arguments and waits until it exits.
    pub(crate) fn orc(&self, args: &[&str]) -> Outcome {
        let output = self
            .orc_command(args)
            .output()
            .expect("nsenter is installed");
        Outcome::new(format!("orc {}", args.join(" ")), &output)
    }

    /// Runs another program with these arguments and waits until it exits.
    pub(crate) fn program(&self, program: &Path, args: &[&str]) -> Outcome {
        let output = self
            .command(program)
            .args(args)
            .output()
            .expect("nsenter is installed");
        Outcome::new(format!("{} {}", program.display(), args.join(" ")), &output)
    }

    /// Returns a command for `orc` with these arguments.
    pub(crate) fn orc_command(&self, args: &[&str]) -> Command {
        skip_without_tools(args.iter().copied().filter(|word| *word == "git"));
        let mut command = self.command(self.orc_path().as_ref());
        command.args(args);
        command
    }

    /// Returns the program that scripts call as `orc`.
    pub(crate) fn orc_path(&self) -> String {
        let of_user = Some(self.path("users-orc")).filter(|path| path.exists());
        let installed = fs::read_link(self.path("orc")).ok();
        installed
            .or(of_user)
            .unwrap_or(super::program().into())
            .display()
            .to_string()
    }

    /// Uses another build of `orc` from now on; `None` is the one under test.
    pub(crate) fn install(&self, program: Option<&Path>) {
        let _ = fs::remove_file(self.path("orc"));
        if let Some(program) = program {
            std::os::unix::fs::symlink(program, self.path("orc")).expect("create a link");
        }
    }

    /// Runs `orc` with arguments that contain no spaces.
    pub(crate) fn run(&self, line: &str) -> Outcome {
        self.orc(&line.split(' ').collect::<Vec<_>>())
    }

    /// Runs a shell script on the machine.
    pub(crate) fn shell(&self, script: &str) -> Outcome {
        skip_without_tools(script.split([' ', '\n', '(', ';']));
        let output = self
            .command(Path::new("sh"))
            .args(["-c", script])
            .output()
            .expect("nsenter is installed");
        Outcome::new(script.to_owned(), &output)
    }

    /// Returns a command that runs a program on the machine.
    pub(crate) fn command(&self, program: &Path) -> Command {
        skip_without_tools(program.to_str());
        let mut command = Command::new("nsenter");
        // `nsenter` starts in the root directory of the mount namespace.
        command
            .args([
                "--target",
                &self.holder.pid.to_string(),
                "--net",
                "--mount",
                "--pid",
                "--uts",
                "--",
            ])
            .args(["sh", "-c", "cd \"$0\" && exec \"$@\""])
            .arg(self.work())
            .arg(program)
            .env_clear()
            .env(
                "PATH",
                "/usr/local/sbin:/usr/local/bin:/usr/sbin:/usr/bin:/sbin:/bin",
            )
            .env("HOME", self.dir.path())
            .env("ORC_DATA_DIR", self.data())
            .envs(std::env::var("ORC_TESTS_USERNS").map(|on| ("ORC_USERNS", on)))
            .stdin(Stdio::null());
        command
    }

    /// Sends a GET request from the machine.
    pub(crate) fn get(&self, address: &str, path: &str) -> std::io::Result<Response> {
        let address = socket_address(address);
        link::inside(&self.network, || http::get(address, path))
    }

    /// Sends a form from the machine.
    pub(crate) fn post(&self, address: &str, form: &str) -> std::io::Result<Response> {
        let address = socket_address(address);
        link::inside(&self.network, || http::post(address, "/", form))
    }

    /// Returns the first container of a service, from `orc ps -a`.
    pub(crate) fn container(&self, service: &str) -> serde_json::Value {
        let containers = self.ps();
        containers
            .into_iter()
            .find(|container| container["Service"] == service)
            .expect("its container")
    }

    /// Waits until the address answers with status 200.
    pub(crate) fn answers(&self, address: &str) {
        eventually(&format!("{address} answers"), || {
            self.get(address, "/")
                .is_ok_and(|response| response.status == 200)
        });
    }

    /// Gives the machine its own `/etc`. The script changes it as `etc` in the work directory.
    pub(crate) fn own_etc(&self, script: &str) {
        self.shell(&format!(
            "cp -a /etc etc 2>/dev/null; rm -rf etc/systemd && {script} && mount --bind etc /etc"
        ))
        .ok();
        for other in self.others() {
            let etc = self.work().join("etc");
            other
                .shell(&format!("mount --bind {} /etc", etc.display()))
                .ok();
        }
    }

    /// Listens on the machine like another program.
    pub(crate) fn listen(&self, address: &str) -> TcpListener {
        let address = socket_address(address);
        let listener = link::inside(&self.network, || TcpListener::bind(address));
        let listener = listener.expect("the address is free");
        self.share(listener.local_addr().expect("it is bound"));
        listener
    }

    /// Opens a datagram socket on the machine like another program.
    pub(crate) fn datagrams(&self, address: &str) -> UdpSocket {
        let address = socket_address(address);
        // A child that another scenario has just forked holds copies of closed sockets until it executes its program.
        let bind = || link::inside(&self.network, || UdpSocket::bind(address)).ok();
        super::eventually_some("the address is free", bind)
    }

    /// Runs `work` on a thread in the network namespace of the machine.
    pub(crate) fn in_network<T: Send>(&self, work: impl FnOnce() -> T + Send) -> T {
        link::inside(&self.network, work)
    }

    /// Runs `work` on a thread in the network namespace of a process of the machine.
    pub(crate) fn inside<T: Send>(&self, pid: u64, work: impl FnOnce() -> T + Send) -> T {
        let path = format!("/proc/{}/root/proc/{pid}/ns/net", self.holder.pid);
        link::inside(&File::open(path).expect("the process lives"), work)
    }

    /// Deletes all nftables rules, as `nft flush ruleset` does.
    pub(crate) fn flush_packet_filter(&self) {
        link::inside(&self.network, link::flush_packet_filter);
    }

    /// Deletes all nftables rules in the network namespace of a process of the machine.
    pub(crate) fn flush_packet_filter_of(&self, pid: u64) {
        self.inside(pid, link::flush_packet_filter);
    }

    /// Sets all bridges on the machine down.
    pub(crate) fn lower_bridges(&self) {
        link::lower_bridges(&self.network);
    }

    /// Deletes all bridges on the machine.
    pub(crate) fn delete_bridges(&self) {
        link::delete_bridges(&self.network);
    }

    /// Sends a signal to a process, by its PID on the machine.
    pub(crate) fn kill(&self, pid: u64, signal: &str) {
        self.shell(&format!("kill -{signal} {pid}")).ok();
    }

    /// Returns the containers of the stack in the work directory, from `orc ps -a`.
    pub(crate) fn ps(&self) -> Vec<serde_json::Value> {
        let outcome = self.orc(&["ps", "-a", "--format", "json"]);
        outcome.ok();
        outcome.json()
    }

    /// Returns the PIDs of processes whose command line contains the text.
    pub(crate) fn pids_of(&self, text: &str) -> Vec<u64> {
        leftovers::processes(self.holder.pid)
            .into_iter()
            .filter(|process| process.command.contains(text))
            .map(|process| process.pid)
            .collect()
    }

    /// Returns the PID of the engine, or `None` if it does not run.
    pub(crate) fn engine(&self) -> Option<u64> {
        self.pids_of("engine run").first().copied()
    }

    /// Kills the engine and waits until it is gone, because a dying process closes its sockets
    /// last.
    pub(crate) fn kill_engine(&self) {
        let engine = self.engine().expect("an engine runs");
        self.kill(engine, "KILL");
        eventually("the engine is gone", || {
            self.shell(&format!("test -e /proc/{engine}")).code != 0
        });
    }

    /// Connects an interface of the machine to a port of a bridge in another network namespace.
    pub(super) fn plug_in(
        &self,
        interface: &str,
        (switch, bridge, port): (&File, &str, &str),
        address: Ipv4Addr,
    ) {
        let machine = (&self.network, interface, address);
        link::plug_in(switch, bridge, port, machine);
    }

    /// Sets the size of the largest packet that fits through an interface.
    pub(super) fn set_mtu(&self, interface: &str, mtu: u32) {
        link::set_mtu(&self.network, interface, mtu);
    }

    /// Creates another machine, connected to this one by a cable.
    pub(crate) fn outside(&self) -> Outside {
        self.outside_at(ADDRESS, OUTSIDE_ADDRESS)
    }

    /// Creates another machine with these addresses of a /24 network, this machine's first.
    pub(crate) fn outside_at(&self, near: Ipv4Addr, far: Ipv4Addr) -> Outside {
        self.outside_by("eth0", near, far)
    }

    /// Creates a second other machine, on another network.
    pub(crate) fn second_outside(&self, near: Ipv4Addr, far: Ipv4Addr) -> Outside {
        self.outside_by("eth1", near, far)
    }

    fn outside_by(&self, interface: &str, near: Ipv4Addr, far: Ipv4Addr) -> Outside {
        let (holder, network) = boot();
        link::cable((&self.network, interface, near), &network, far);
        Outside {
            _holder: holder,
            network,
        }
    }

    /// Returns the work directory, in which commands run.
    pub(crate) fn work(&self) -> PathBuf {
        self.path("work")
    }

    /// Returns the data directory of the engine.
    pub(crate) fn data(&self) -> PathBuf {
        self.path("data")
    }

    pub(super) fn path(&self, name: &str) -> PathBuf {
        self.dir.path().join(name)
    }

    /// Removes the stack, stops the engine, and checks that nothing is left.
    pub(crate) fn leaves_nothing(self) {
        self.orc(&["down", "-v", "-t", "1"]).ok();
        // The first `down` keeps volumes that the file no longer declares. Without a file, all are
        // removed.
        let config = self.orc(&["config", "--no-interpolate", "--format", "json"]);
        let config: serde_json::Value = serde_json::from_str(config.ok()).expect("it is JSON");
        self.orc(&[
            "-p",
            config["name"].as_str().expect("a stack has a name"),
            "down",
            "-v",
            "--remove-orphans",
            "-t1",
        ])
        .ok();
        self.orc(&["engine", "stop"]).ok();
        self.shows_nothing_left();
    }

    /// Checks that no process, mount, interface, table, cgroup or file of an engine is left.
    pub(crate) fn shows_nothing_left(&self) {
        self.leave_others();
        let engine = self.engine_id();
        let look = || leftovers::find(self.holder.pid, &self.network, &self.data(), engine.trim());
        let start = std::time::Instant::now();
        eventually("nothing is left", || {
            let left = look();
            let is_early = start.elapsed().as_secs() < 10;
            assert!(left.is_empty() || is_early, "left behind: {left:#?}");
            left.is_empty()
        });
    }
}

impl Outside {
    /// Runs `work` on a thread in its network namespace.
    pub(crate) fn in_network<T: Send>(&self, work: impl FnOnce() -> T + Send) -> T {
        link::inside(&self.network, work)
    }

    /// Routes 127.0.0.0/8 to the first machine.
    pub(crate) fn route_loopback_to_its_gateway(&self) {
        link::route_loopback(&self.network, ADDRESS);
    }

    /// Answers one request at the address.
    pub(crate) fn serve(&self, address: &str) {
        let address = socket_address(address);
        let listener = link::inside(&self.network, || std::net::TcpListener::bind(address));
        let listener = listener.expect("a free port outside");
        std::thread::spawn(move || {
            listener
                .accept()
                .and_then(|(stream, _)| http::answer(stream, "from outside"))
        });
    }

    /// Returns the source address of the next connection, and closes it.
    pub(crate) fn peer_of_one(&self, address: &str) -> std::thread::JoinHandle<std::net::IpAddr> {
        let address = socket_address(address);
        let listener = link::inside(&self.network, || TcpListener::bind(address))
            .expect("a free port outside");
        std::thread::spawn(move || listener.accept().expect("a connection").1.ip())
    }

    /// Sends a GET request from this machine.
    pub(crate) fn get(&self, address: &str, path: &str) -> std::io::Result<Response> {
        let address = socket_address(address);
        link::inside(&self.network, || http::get(address, path))
    }
}

impl Drop for Machine {
    fn drop(&mut self) {
        if std::thread::panicking() {
            self.keep_artifacts();
        }
        let engine = self.engine_id();
        leftovers::thaw(engine.trim());
        self.holder.end();
        leftovers::remove_cgroups(engine.trim());
    }
}

impl Machine {
    /// Reads the id as the machine sees it, because the data directory may be on a disk that only the machine has mounted.
    fn engine_id(&self) -> String {
        let path = self.data().join("engine.id");
        let inside = format!("/proc/{}/root{}", self.holder.pid, path.display());
        let id = fs::read_to_string(inside).or_else(|_| fs::read_to_string(path));
        id.unwrap_or_default()
    }

    /// Saves files that explain a failure in the target directory.
    fn keep_artifacts(&self) {
        let target = Path::new(env!("CARGO_TARGET_TMPDIR"))
            .join("e2e")
            .join(&self.name);
        let _ = fs::remove_dir_all(&target);
        if fs::create_dir_all(&target).is_err() {
            return;
        }
        let report = format!(
            "{}\n{}",
            self.orc(&["ps", "-a"]),
            self.orc(&["logs", "--tail", "100"])
        );
        let _ = fs::write(target.join("stack.txt"), report);
        let _ = fs::copy(self.data().join("engine.log"), target.join("engine.log"));
        let _ = fs::copy(
            self.work().join("compose.yaml"),
            target.join("compose.yaml"),
        );
    }
}

impl Holder {
    /// Starts a shell as init process, which runs `cat` on a pipe and reaps orphaned processes.
    fn start(namespaces: &[&str]) -> Self {
        user::skip_without_namespaces();
        let unshare = Command::new("unshare")
            .args(namespaces)
            .args([
                "--fork",
                "--kill-child",
                "--propagation",
                "private",
                "--",
                "sh",
                "-c",
                "cat; exit 0",
            ])
            .stdin(Stdio::piped())
            .stdout(Stdio::null())
            .spawn()
            .expect("unshare (util-linux) is there");
        let children = format!("/proc/{0}/task/{0}/children", unshare.id());
        let pid = eventually_some("unshare starts the init process", || {
            let shell: u32 = fs::read_to_string(&children)
                .ok()?
                .split_whitespace()
                .next()?
                .parse()
                .ok()?;
            // /proc is mounted once the process has the command line of the shell.
            let command = fs::read(format!("/proc/{shell}/cmdline")).ok()?;
            command.starts_with(b"sh\0").then_some(shell)
        });
        Self { unshare, pid }
    }

    /// Closes the pipe and waits until all processes are gone.
    fn end(&mut self) {
        drop(self.unshare.stdin.take());
        let _ = self.unshare.wait();
    }
}

/// Boots a machine. Its network has only a loopback interface.
pub(super) fn boot() -> (Holder, File) {
    let holder = Holder::start(&["--net", "--mount", "--pid", "--uts", "--mount-proc"]);
    let network = link::namespace(holder.pid);
    link::loopback_up(&network);
    (holder, network)
}

impl Drop for Holder {
    fn drop(&mut self) {
        self.end();
    }
}

fn socket_address(text: &str) -> SocketAddr {
    text.parse()
        .unwrap_or_else(|error| panic!("`{text}` is not an address with a port: {error}"))
}
