//! One of the two programs of the walk. Docker's API shows the state of both, so a look starts no process.

use std::collections::{BTreeMap, BTreeSet};
use std::fs;
use std::io::{Read, Write};
use std::os::unix::net::UnixStream;
use std::path::{Path, PathBuf};
use std::process::{Child, Stdio};

use serde_json::Value;

use super::steps::SERVICES;
use crate::support::{Machine, Outcome, eventually, eventually_some};

#[derive(Clone, Debug)]
pub(super) struct Container {
    pub(super) id: String,
    /// The index of its service.
    pub(super) service: usize,
    pub(super) is_one_off: bool,
    pub(super) state: String,
    pub(super) config: String,
    /// The process, if it runs or is paused.
    pub(super) pid: Option<u64>,
    /// The files in its anonymous volume, if it has a process.
    pub(super) own: BTreeSet<String>,
}

#[derive(Clone, Debug, Default)]
pub(super) struct State {
    pub(super) containers: BTreeMap<String, Container>,
    /// The files in each named volume.
    pub(super) volumes: BTreeMap<String, BTreeSet<String>>,
}

impl State {
    /// Returns the containers of a service, without those of `run`.
    pub(super) fn replicas(&self, service: usize) -> Vec<&Container> {
        let all = self.containers.values();
        all.filter(|it| it.service == service && !it.is_one_off)
            .collect()
    }

    /// Returns the names of some containers.
    pub(super) fn names(&self, select: impl Fn(&Container) -> bool) -> Vec<String> {
        let selected = self.containers.iter().filter(|(_, it)| select(it));
        selected.map(|(name, _)| name.clone()).collect()
    }
}

pub(super) struct Side<'a> {
    pub(super) machine: &'a Machine,
    program: PathBuf,
    socket: PathBuf,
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

impl<'a> Side<'a> {
    pub(super) fn new(machine: &'a Machine, program: PathBuf, socket: &str) -> Self {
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

    /// Runs the program. A command that hangs fails with code 124.
    pub(super) fn run(&self, line: &str) -> Outcome {
        let program = self.program.to_string_lossy();
        let args = Vec::from_iter(["60", &program].into_iter().chain(line.split_whitespace()));
        self.machine.program("timeout".as_ref(), &args)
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
            for found in self.ask("GET /containers/json?all=1").as_array()? {
                let name = text(&found["Names"][0]).replace('/', "");
                state.containers.insert(name, self.container(found)?);
            }
            for found in self.ask("GET /volumes")["Volumes"]
                .as_array()
                .into_iter()
                .flatten()
            {
                let (name, path) = (text(&found["Name"]), text(&found["Mountpoint"]));
                if name.starts_with("work_") {
                    state.volumes.insert(name, files(&self.path(path)));
                }
            }
            Some(state)
        })
    }

    fn container(&self, found: &Value) -> Option<Container> {
        let label = |name: &str| text(&found["Labels"][name]);
        let service = label("com.docker.compose.service");
        let mut container = Container {
            id: text(&found["Id"]),
            service: SERVICES.iter().position(|name| *name == service)?,
            is_one_off: label("com.docker.compose.oneoff") == "True",
            state: text(&found["State"]),
            config: label("config"),
            pid: None,
            own: BTreeSet::new(),
        };
        if ["running", "paused"].contains(&&*container.state) {
            let details = self.ask(&format!("GET /containers/{}/json", container.id));
            let pid = details["State"]["Pid"].as_u64()?;
            let program = fs::read_to_string(self.path(format!("/proc/{pid}/comm")));
            program.ok().filter(|name| name == "sleep\n")?;
            (container.pid, container.own) = (Some(pid), files(&self.own_volume(pid)));
        }
        Some(container)
    }
}

impl Drop for Side<'_> {
    fn drop(&mut self) {
        // The kernel does not end a paused process with its machine.
        let _ = self.run("-p work kill");
        let _ = self.resident.wait();
    }
}
