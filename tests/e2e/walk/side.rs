//! One of the two programs of the walk. Docker's API shows the state of both, so a look starts no process.

use std::collections::{BTreeMap, BTreeSet};
use std::fs;
use std::io::{Read, Write};
use std::net::Ipv4Addr;
use std::os::unix::fs::MetadataExt;
use std::os::unix::net::UnixStream;
use std::path::{Path, PathBuf};
use std::process::{Child, Stdio};
use std::time::Duration;

use serde_json::Value;

use super::file::{Config, IMAGE, ROOT, SERVICES};
use super::steps::Command;
use crate::support::{Machine, Outcome, eventually, eventually_some, tools};

/// Both programs can exit a moment before their API shows the result.
pub(super) const DELAY: Duration = Duration::from_secs(4);

#[derive(Clone, Debug)]
pub(super) struct Container {
    pub(super) id: String,
    /// The index of its service.
    pub(super) service: usize,
    /// Its replica number.
    pub(super) number: String,
    pub(super) is_one_off: bool,
    pub(super) state: String,
    /// What its process sees, or without a process, what the API reports.
    pub(super) config: Config,
    /// Whether Compose has created it in place of another container.
    pub(super) is_replacement: bool,
    /// The process, if it runs or is paused.
    pub(super) pid: Option<u64>,
    /// The files in its anonymous volume, if it has a process.
    pub(super) own: BTreeSet<String>,
    /// The files in `/data`, if it has a process.
    data: BTreeSet<String>,
}

impl Container {
    pub(super) fn is_paused(&self) -> bool {
        self.state == "paused"
    }
}

#[derive(Clone, Debug, Default)]
pub(super) struct State {
    pub(super) containers: BTreeMap<String, Container>,
    /// The names that more than one container has.
    pub(super) duplicates: Vec<String>,
    /// The files in each named volume.
    pub(super) volumes: BTreeMap<String, BTreeSet<String>>,
    /// The names of the anonymous volumes.
    pub(super) anonymous: BTreeSet<String>,
    /// The directory of each named volume.
    directories: BTreeMap<String, PathBuf>,
    /// The gateway of each network.
    pub(super) networks: BTreeMap<String, String>,
}

impl State {
    /// Returns the containers of a service, without those of `run`.
    pub(super) fn replicas(&self, service: usize) -> Vec<&Container> {
        let all = self.containers.values();
        all.filter(|it| it.service == service && !it.is_one_off)
            .collect()
    }

    /// Returns how many replicas of a service have a process.
    pub(super) fn running(&self, service: usize) -> usize {
        let replicas = self.replicas(service).into_iter();
        replicas.filter(|replica| replica.pid.is_some()).count()
    }

    /// Returns the names of some containers.
    pub(super) fn names(&self, select: impl Fn(&Container) -> bool) -> Vec<String> {
        let selected = self.containers.iter().filter(|(_, it)| select(it));
        selected.map(|(name, _)| name.clone()).collect()
    }

    /// Lists the containers and volumes, with what has happened to each container since an earlier state.
    pub(super) fn describe(&self, before: &State) -> String {
        let mut text = String::new();
        for (name, container) in &self.containers {
            let change = match before.containers.get(name) {
                None => "new",
                Some(old) if old.id != container.id => "replaced",
                Some(old) if container.pid.is_some() && old.pid != container.pid => "started",
                Some(_) => "kept",
            };
            text += &format!(
                "  {name}: {} {change} {:?} /own {:?} /data {:?}\n",
                container.state, container.config, container.own, container.data
            );
        }
        for (name, files) in &self.volumes {
            text += &format!("  {name}: {files:?}\n");
        }
        text
    }
}

pub(super) struct Side<'a> {
    pub(super) machine: &'a Machine,
    program: PathBuf,
    pub(super) socket: String,
    /// A process on the machine, through which the test sees its mounts.
    resident: Child,
}

fn files(directory: &Path) -> BTreeSet<String> {
    let entries = fs::read_dir(directory).into_iter().flatten().flatten();
    entries
        .map(|entry| entry.file_name().to_string_lossy().into_owned())
        .collect()
}

fn text(value: &Value) -> String {
    value.as_str().unwrap_or_default().to_owned()
}

fn list(value: &Value) -> &[Value] {
    value.as_array().map_or(&[], Vec::as_slice)
}

/// Returns the value of `STAGE` in a list of environment variables.
fn stage<'a>(mut variables: impl Iterator<Item = &'a str>) -> String {
    let value = variables.find_map(|variable| variable.strip_prefix("STAGE="));
    value.unwrap_or_default().to_owned()
}

/// Joins the names of networks. A service that names no network is on `work_default` in orc, and on `none` in Docker.
fn named_networks<'a>(names: impl Iterator<Item = &'a String>) -> String {
    let names = names.map(String::as_str);
    Vec::from_iter(names.filter(|name| !["none", "work_default"].contains(name))).join(",")
}

/// Returns the gateway of the default route in a process's `net/route`.
fn default_gateway(routes: &str) -> Option<String> {
    routes.lines().find_map(
        |line| match Vec::from_iter(line.split_whitespace()).as_slice() {
            [_, "00000000", gateway, ..] => {
                let bytes = u32::from_str_radix(gateway, 16).ok()?.to_ne_bytes();
                Some(Ipv4Addr::from(bytes).to_string())
            }
            _ => None,
        },
    )
}

impl<'a> Side<'a> {
    /// Starts orc's engine.
    pub(super) fn orc(machine: &'a Machine) -> Self {
        let host = machine.docker("echo $DOCKER_HOST");
        let socket = host.ok().trim_start_matches("unix://");
        Self::new(machine, machine.orc_path().into(), socket)
    }

    pub(super) fn compose(machine: &'a Machine, socket: &str) -> Self {
        Self::new(machine, tools().join("docker-compose"), socket)
    }

    fn new(machine: &'a Machine, program: PathBuf, socket: &str) -> Self {
        let resident = machine
            .command("cat".as_ref())
            .stdin(Stdio::piped())
            .spawn();
        let side = Self {
            machine,
            program,
            socket: socket.into(),
            resident: resident.expect("it starts"),
        };
        eventually("the socket is visible", || side.path(socket).exists());
        side
    }

    /// Creates an image from this host's programs and the external volumes and networks, and then runs a script.
    pub(super) fn prepare(&self, script: &str) {
        self.machine
            .with_tools(&format!(
                "export DOCKER_HOST=unix://{}; programs='/bin/sh /bin/sleep /bin/flock'; mkdir -p root/data
                 cp -L --parents $programs $(ldd $programs | grep -o '/[^ ]* ' | sort -u) root
                 tar -c -C root . | docker import - {IMAGE}
                 for suffix in '' _b; do docker volume create shared$suffix; docker network create outer$suffix; done
                 {script}",
                self.socket
            ))
            .ok();
    }

    /// Deletes the project's volumes, and the files in the external ones.
    pub(super) fn delete_data(&self) {
        self.ask("POST /v1.44/volumes/prune");
        for (name, directory) in self.state().directories {
            if name.starts_with("work_") {
                self.ask(&format!("DELETE /volumes/{name}"));
            }
            for file in files(&directory) {
                fs::remove_file(directory.join(file)).expect("delete a mark");
            }
        }
    }

    fn path(&self, inside: impl AsRef<Path>) -> PathBuf {
        format!(
            "/proc/{}/root{}",
            self.resident.id(),
            inside.as_ref().display()
        )
        .into()
    }

    /// Returns the directory of a running container's anonymous volume.
    pub(super) fn own_volume(&self, pid: u64) -> PathBuf {
        self.path(format!("/proc/{pid}/root/own"))
    }

    /// Runs the program in a directory. A command that hangs fails with code 124.
    pub(super) fn run_in(&self, directory: &str, line: &str) -> Outcome {
        let host = format!("DOCKER_HOST=unix://{}", self.socket);
        let program = self.program.to_string_lossy();
        let prefix = ["-C", directory, &host, "timeout", "60", &program];
        let args = Vec::from_iter(prefix.into_iter().chain(line.split_whitespace()));
        self.machine.program("env".as_ref(), &args)
    }

    pub(super) fn run(&self, line: &str) -> Outcome {
        self.run_in(ROOT, line)
    }

    pub(super) fn execute(&self, command: &Command) -> Outcome {
        self.run_in(command.directory, &command.to_string())
    }

    /// Sends a request such as `GET /volumes`. Returns null if the answer is not JSON.
    pub(super) fn ask(&self, request: &str) -> Value {
        let mut stream = UnixStream::connect(self.path(&self.socket)).expect("the socket is open");
        let request = format!("{request} HTTP/1.0\r\nHost: docker\r\nContent-Length: 0\r\n\r\n");
        stream.write_all(request.as_bytes()).expect("it listens");
        let mut answer = String::new();
        stream.read_to_string(&mut answer).expect("it answers");
        let body = answer.split_once("\r\n\r\n").unwrap_or_default().1;
        serde_json::from_str(body).unwrap_or_default()
    }

    /// Applies an action such as `pause` to containers.
    pub(super) fn each(&self, action: &str, names: &[String]) {
        for name in names {
            self.ask(&match action {
                "remove" => format!("DELETE /containers/{name}?force=1&v=1"),
                action => format!("POST /containers/{name}/{action}"),
            });
        }
    }

    /// Returns the state, once each running container has left its marks.
    pub(super) fn state(&self) -> State {
        eventually_some("the containers have started", || {
            let mut state = State::default();
            for volume in list(&self.ask("GET /volumes")["Volumes"]) {
                let name = text(&volume["Name"]);
                let prefixes = ["work_", "shared", "locks"];
                if prefixes.iter().any(|prefix| name.starts_with(prefix)) {
                    let directory = self.path(text(&volume["Mountpoint"]));
                    state.directories.insert(name, directory);
                } else {
                    state.anonymous.insert(name);
                }
            }
            for network in list(&self.ask("GET /networks")) {
                let gateway = text(&network["IPAM"]["Config"][0]["Gateway"]);
                state.networks.insert(text(&network["Name"]), gateway);
            }
            for found in self.ask("GET /containers/json?all=1").as_array()? {
                let name = text(&found["Names"][0]).replace('/', "");
                let container = self.container(found, &state)?;
                if state.containers.insert(name.clone(), container).is_some() {
                    state.duplicates.push(name);
                }
            }
            // The volumes come last, so that they contain the marks of all containers.
            for (name, directory) in &state.directories {
                state.volumes.insert(name.clone(), files(directory));
            }
            Some(state)
        })
    }

    fn container(&self, found: &Value, state: &State) -> Option<Container> {
        let label = |name: &str| text(&found["Labels"][name]);
        let service = label("com.docker.compose.service");
        let details = self.ask(&format!("GET /containers/{}/json", text(&found["Id"])));
        let mut mounts = list(&details["Mounts"]).iter();
        let data = mounts.find(|mount| mount["Destination"] == "/data");
        let networks = details["NetworkSettings"]["Networks"].as_object();
        let variables = list(&details["Config"]["Env"]).iter();
        let mut container = Container {
            id: details["Id"].as_str()?.to_owned(),
            service: SERVICES.iter().position(|name| *name == service)?,
            number: label("com.docker.compose.container-number"),
            is_one_off: label("com.docker.compose.oneoff") == "True",
            is_replacement: !label("com.docker.compose.replace").is_empty(),
            state: text(&found["State"]),
            config: Config {
                version: label("version"),
                volume: data.map(|mount| text(&mount["Name"])).unwrap_or_default(),
                network: named_networks(networks.into_iter().flat_map(|all| all.keys())),
                stage: stage(variables.filter_map(Value::as_str)),
            },
            pid: None,
            own: BTreeSet::new(),
            data: BTreeSet::new(),
        };
        if ["running", "paused"].contains(&&*container.state) {
            self.look_inside(&mut container, details["State"]["Pid"].as_u64()?, state)?;
        }
        Some(container)
    }

    /// Asks the kernel what a container's process sees, because the API might report only what it should see.
    fn look_inside(&self, container: &mut Container, pid: u64, state: &State) -> Option<()> {
        let process = self.path(format!("/proc/{pid}"));
        let read = |name: &str| fs::read_to_string(process.join(name)).ok();
        read("comm").filter(|name| name == "sleep\n")?;
        // The environment is empty for a moment while the process starts `sleep`.
        let variables = read("environ").filter(|text| !text.is_empty())?;
        container.config.stage = stage(variables.split('\0'));

        let gateway = default_gateway(&read("net/route")?);
        let networks = state.networks.iter();
        let networks = networks.filter(|(_, address)| Some(*address) == gateway.as_ref());
        container.config.network = named_networks(networks.map(|(name, _)| name));

        let inode = |path: &Path| fs::metadata(path).ok().map(|file| (file.dev(), file.ino()));
        let data = process.join("root/data");
        let mounted = inode(&data)?;
        let mut volumes = state.directories.iter();
        let volume = volumes.find(|(_, directory)| inode(directory) == Some(mounted));
        container.config.volume = volume.map(|(name, _)| name.clone()).unwrap_or_default();

        container.pid = Some(pid);
        container.own = files(&self.own_volume(pid));
        container.data = files(&data);
        Some(())
    }
}

impl Drop for Side<'_> {
    fn drop(&mut self) {
        // The kernel does not end a paused process with its machine.
        let _ = self.run("-p work kill");
        let _ = self.resident.wait();
    }
}
