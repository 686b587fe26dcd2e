//! Finds leftovers of an engine. It reads the state of the kernel, not the records of the engine.

use std::fs::{self, File};
use std::io;
use std::path::{Path, PathBuf};
use std::sync::Once;

use super::link;

/// The interfaces that every test machine has.
const OWN_INTERFACES: [&str; 4] = ["lo", "eth0", "eth1", super::follower::INTERFACE];

/// Files that may stay in the data directory without a stack.
const KEPT_FILES: [&str; 25] = [
    "agent.redb",
    "blobs",
    "build",
    "containers",
    "docker-api",
    "engine.id",
    "engine.lock",
    "engine.log",
    "engine.log.1",
    "format-1",
    "forwarding",
    "images",
    "jobs",
    "logs",
    "manager",
    "mounts",
    "path-ids",
    "backup-serials",
    "reserve",
    "restic",
    "run",
    "server",
    "start.lock",
    "version",
    "volumes",
];

/// Directories in the data directory that must be empty.
const EMPTY_DIRECTORIES: [&str; 11] = [
    "forwarding",
    "git",
    "jobs",
    "logs",
    "run/git",
    "containers",
    "volumes",
    "snapshots",
    "blobs",
    "build/running",
    "build/tmp",
];

/// A process of a test machine.
pub(super) struct Process {
    /// The PID in the namespace of the machine.
    pub(super) pid: u64,
    /// The arguments, separated by spaces.
    pub(super) command: String,
}

/// Returns all leftovers, one line for each.
pub(super) fn find(holder: u32, network: &File, data: &Path, engine: &str) -> Vec<String> {
    let mut left = Vec::new();
    for process in processes(holder) {
        if process.command != "sh -c cat; exit 0" && process.command != "cat" {
            left.push(format!("process {} {}", process.pid, process.command));
        }
    }
    left.extend(
        mounts(holder, data)
            .into_iter()
            .map(|mount| format!("mount {mount}")),
    );
    left.extend(
        interfaces(network)
            .into_iter()
            .map(|name| format!("interface {name}")),
    );
    left.extend(
        cgroups(engine)
            .into_iter()
            .map(|path| format!("cgroup {}", path.display())),
    );
    left.extend(
        files(data)
            .into_iter()
            .map(|path| format!("file {}", path.display())),
    );
    // The kernel's own rules come first and last.
    left.extend(
        link::routing_rules(network)
            .into_iter()
            .filter(|priority| (1..32_000).contains(priority))
            .map(|priority| format!("routing rule {priority}")),
    );
    if has_rules(network) {
        left.push("nftables rules".to_owned());
    }
    left
}

/// Returns the processes of the machine whose init process is `holder`. Its own `/proc` lists no others.
pub(super) fn processes(holder: u32) -> Vec<Process> {
    let entries = fs::read_dir(format!("/proc/{holder}/root/proc"));
    let entries = entries.expect("the machine runs").flatten();
    entries.filter_map(|entry| process(&entry)).collect()
}

fn process(entry: &fs::DirEntry) -> Option<Process> {
    let pid = entry.file_name().to_str()?.parse().ok()?;
    let command = fs::read(entry.path().join("cmdline")).ok()?;
    let command = String::from_utf8_lossy(&command).replace('\0', " ");
    Some(Process {
        pid,
        command: command.trim_end().to_owned(),
    })
}

fn mounts(holder: u32, data: &Path) -> Vec<String> {
    let mounts = fs::read_to_string(format!("/proc/{holder}/mounts")).unwrap_or_default();
    let targets: Vec<&str> = mounts
        .lines()
        .filter_map(|line| line.split(' ').nth(1))
        .collect();
    // The last `/run` in the list hides the mounts below the earlier one.
    let own_run = targets
        .iter()
        .rposition(|target| *target == "/run")
        .unwrap_or(0);
    let targets = targets.into_iter().skip(own_run);
    let data = data.to_string_lossy();
    let ours = targets.filter(|target| target.starts_with(&*data) || target.starts_with("/run/"));
    ours.map(str::to_owned).collect()
}

fn interfaces(network: &File) -> Vec<String> {
    let text = link::inside(network, || fs::read_to_string("/proc/thread-self/net/dev"))
        .unwrap_or_default();
    let names = text
        .lines()
        .skip(2)
        .filter_map(|line| Some(line.split_once(':')?.0.trim().to_owned()));
    // The kernel creates `ifb`, `sit` and others in every namespace if their module is built in.
    names
        .filter(|name| !OWN_INTERFACES.contains(&name.as_str()) && is_created_by_programs(name))
        .collect()
}

fn is_created_by_programs(name: &str) -> bool {
    ![
        "ifb", "sit", "tunl", "gre", "erspan", "ip6", "ip_vti", "dummy", "teql",
    ]
    .iter()
    .any(|kernel| name.starts_with(kernel))
}

/// Returns the cgroups of the engine in all hierarchies.
fn cgroups(engine: &str) -> Vec<PathBuf> {
    if engine.is_empty() {
        return Vec::new();
    }
    let hierarchies = fs::read_dir("/sys/fs/cgroup")
        .into_iter()
        .flatten()
        .filter_map(|entry| Some(entry.ok()?.path()));
    let roots = hierarchies.chain([PathBuf::from("/sys/fs/cgroup")]);
    roots
        .map(|root| root.join("orc").join(engine))
        .filter(|path| path.is_dir())
        .collect()
}

/// Returns the prefix of the directories of this test process.
pub(super) fn dir_prefix(pid: u32) -> String {
    format!("orc-e2e-{pid}-")
}

/// Removes directories and cgroups that killed test runs left behind. The kernel removed their
/// processes, mounts and interfaces with their namespaces.
pub(super) fn sweep() {
    static SWEPT: Once = Once::new();
    SWEPT.call_once(|| {
        for entry in fs::read_dir(std::env::temp_dir())
            .into_iter()
            .flatten()
            .flatten()
        {
            let name = entry.file_name();
            let owner = name
                .to_str()
                .and_then(|name| name.strip_prefix("orc-e2e-")?.split('-').next());
            let Some(owner) = owner.and_then(|pid| pid.parse::<u32>().ok()) else {
                continue;
            };
            if !Path::new(&format!("/proc/{owner}")).exists() {
                let engine = stored_engine_id(&entry.path()).unwrap_or_default();
                remove_cgroups(engine.trim());
                let _ = fs::remove_dir_all(entry.path());
            }
        }
        remove_parents_of_dead_tests();
    });
}

/// Reads the engine's id from the directory of a dead machine. Its data may be in the image of a disk.
fn stored_engine_id(machine: &Path) -> io::Result<String> {
    fs::read_to_string(machine.join("data/engine.id")).or_else(|_| {
        let read = std::process::Command::new("debugfs")
            .args(["-R", "cat engine.id"])
            .arg(machine.join("work/disk.img"))
            .output()?;
        String::from_utf8(read.stdout).map_err(io::Error::other)
    })
}

/// Removes the cgroups that a scenario has created for `cgroup_parent`. They stay if it fails or is killed.
fn remove_parents_of_dead_tests() {
    let list = |path: &Path| fs::read_dir(path).into_iter().flatten().flatten();
    let top = Path::new("/sys/fs/cgroup");
    for entry in list(top).chain(list(top).flat_map(|hierarchy| list(&hierarchy.path()))) {
        let name = entry.file_name();
        let owner = name
            .to_str()
            .and_then(|name| name.strip_prefix("orc-e2e-parent-"));
        if owner.is_some_and(|pid| !Path::new("/proc").join(pid).exists()) {
            let _ = remove_tree(&entry.path());
        }
    }
}

/// Resumes the paused containers of an engine. With cgroup v1, a frozen process does not die, so its machine could not end.
pub(super) fn thaw(engine: &str) {
    let containers = cgroups(engine).into_iter().flat_map(fs::read_dir);
    for container in containers.flatten().flatten() {
        let _ = fs::write(container.path().join("freezer.state"), "THAWED");
    }
}

/// Removes the cgroups of a killed engine.
pub(super) fn remove_cgroups(engine: &str) {
    for path in cgroups(engine) {
        let _ = remove_tree(&path);
        // The parent belongs to all engines. It stays if another test run uses it.
        let _ = path.parent().map(fs::remove_dir);
    }
}

fn remove_tree(path: &Path) -> io::Result<()> {
    for entry in fs::read_dir(path)? {
        let entry = entry?;
        if entry.file_type()?.is_dir() {
            remove_tree(&entry.path())?;
        }
    }
    fs::remove_dir(path)
}

fn files(data: &Path) -> Vec<PathBuf> {
    let names = |dir: &Path| {
        let entries = fs::read_dir(dir).into_iter().flatten();
        entries
            .filter_map(|entry| Some(entry.ok()?.path()))
            .collect::<Vec<_>>()
    };
    let unknown = names(data).into_iter().filter(|path| {
        let name = path.file_name().unwrap_or_default().to_string_lossy();
        !KEPT_FILES.contains(&&*name) && !EMPTY_DIRECTORIES.contains(&&*name)
    });
    unknown
        .chain(
            EMPTY_DIRECTORIES
                .iter()
                .flat_map(|dir| names(&data.join(dir))),
        )
        .filter(|path| *path != data.join("volumes/.trash"))
        // A complete log stays until `down -v`.
        .filter(|path| !(path.starts_with(data.join("logs")) && path.join("about.json").exists()))
        .collect()
}

/// Returns whether the namespace has nftables tables, or does not answer.
fn has_rules(network: &File) -> bool {
    link::inside(network, count_tables).is_none_or(|tables| tables > 0)
}

/// Counts the nftables tables of this thread's namespace over netlink. Returns `None` if the kernel
/// does not answer.
fn count_tables() -> Option<usize> {
    use netlink_sys::{Socket, SocketAddr};
    const GET_TABLE: u16 = 10 << 8 | 1;
    const REQUEST_DUMP: u16 = 0x301;
    const DONE: u16 = 3;
    let socket = Socket::new(super::link::NETLINK_NETFILTER).ok()?;
    socket.bind_auto().ok()?;
    let mut message = Vec::new();
    message.extend(20u32.to_ne_bytes());
    message.extend(GET_TABLE.to_ne_bytes());
    message.extend(REQUEST_DUMP.to_ne_bytes());
    message.extend([0; 8]);
    message.extend([0; 4]);
    socket.send_to(&message, &SocketAddr::new(0, 0), 0).ok()?;
    let mut tables = 0;
    loop {
        let (bytes, _) = socket.recv_from_full().ok()?;
        let mut rest = bytes.as_slice();
        while rest.len() >= 16 {
            let length = u32::from_ne_bytes(rest[..4].try_into().ok()?) as usize;
            let kind = u16::from_ne_bytes(rest[4..6].try_into().ok()?);
            if kind == DONE {
                return Some(tables);
            }
            tables += 1;
            rest = rest
                .get(length.next_multiple_of(4).max(16)..)
                .unwrap_or_default();
        }
    }
}
