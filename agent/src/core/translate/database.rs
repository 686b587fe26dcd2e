//! Recognizes database servers by the command that a container really runs, and finds their data directories.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};

use cluster::compose_spec::MountKind;
use cluster::{Database, Task};
use images::ImageConfig;
use runtime::{ContainerConfig, DirectoryLock, MountSource};

/// A kind of server.
struct Server {
    /// The last parts of its programs' paths. Servers with the same first one exclude each other.
    programs: &'static [&'static str],
    /// The flag and the variable that choose its directory, in that order.
    flag: &'static str,
    variable: &'static str,
    /// The directories without them, with spaces in between. They may be relative to the working directory.
    default: &'static str,
    /// Whether it locks its files in a way that other containers see.
    locks_itself: bool,
}

const fn server(
    programs: &'static [&'static str],
    default: &'static str,
    locks_itself: bool,
) -> Server {
    Server {
        programs,
        flag: "",
        variable: "",
        default,
        locks_itself,
    }
}

/// PostgreSQL looks for a process ID and for shared memory, of which each container has its own.
const POSTGRES: Server = Server {
    flag: "-D",
    variable: "PGDATA",
    ..server(
        &["postgres", "postmaster", "run-postgresql"],
        "/var/lib/pgsql/data",
        false,
    )
};

const SERVERS: [Server; 18] = [
    POSTGRES,
    Server {
        flag: "--dir",
        ..server(
            &["redis-server", "valkey-server", "keydb-server", "dragonfly"],
            ".",
            false,
        )
    },
    server(&["cassandra"], "/var/lib/cassandra/data", false),
    server(&["couchdb"], "/opt/couchdb/data", false),
    server(&["influxd"], "/var/lib/influxdb /var/lib/influxdb2", false),
    server(&["postgresql/run.sh"], "/bitnami/postgresql/data", false),
    server(&["redis/run.sh"], "/bitnami/redis/data", false),
    server(&["valkey/run.sh"], "/bitnami/valkey/data", false),
    Server {
        flag: "--datadir",
        ..server(
            &["mysqld", "mariadbd", "mysqld_safe"],
            "/var/lib/mysql",
            true,
        )
    },
    Server {
        flag: "--dbpath",
        ..server(&["mongod"], "/data/db", true)
    },
    server(&["sqlservr"], "/var/opt/mssql/data", false),
    Server {
        flag: "--data-dir",
        variable: "ETCD_DATA_DIR",
        ..server(&["etcd"], ".", true)
    },
    server(&["eswrapper", "opensearch"], "data", true),
    server(&["neo4j"], "/data", true),
    server(&["cockroach", "cockroach.sh"], "cockroach-data", true),
    server(&["mongodb/run.sh"], "/bitnami/mongodb/data", true),
    server(&["mysql/run.sh"], "/bitnami/mysql/data", true),
    server(&["mariadb/run.sh"], "/bitnami/mariadb/data", true),
];

/// Servers that an image starts with a script, by a variable that the image sets.
const WRAPPED: [(&str, Server); 2] = [
    ("PGDATA", POSTGRES),
    ("REDIS_ARGS", server(&[], "/data", false)),
];

/// Programs and shell keywords that run the command after their flags.
const LAUNCHERS: [&str; 11] = [
    "then",
    "else",
    "do",
    "sh",
    "bash",
    "ash",
    "exec",
    "env",
    "nice",
    "tini",
    "dumb-init",
];
/// Programs that run the command after a user's name.
const USER_SWITCHES: [&str; 2] = ["gosu", "su-exec"];
/// With these flags, a server prints something and exits.
const QUESTIONS: [&str; 7] = [
    "--version",
    "-V",
    "--help",
    "-?",
    "-C",
    "--describe-config",
    "-v",
];

/// What a container runs.
struct Process<'a> {
    /// Command lines that may start a server.
    lines: Vec<Vec<String>>,
    env: &'a [(String, String)],
    working_dir: Option<&'a str>,
}

/// The server that a process starts.
struct Found {
    program: String,
    /// Where its files may be, the most likely directory first.
    directories: Vec<PathBuf>,
    locks_itself: bool,
}

impl Process<'_> {
    fn known_server(&self) -> Option<Found> {
        let script = Vec::from_iter(self.lines.iter().map(|line| line.join(" "))).join(";");
        script
            .replace("\\\n", " ")
            .split([';', '&', '|', '\n'])
            .find_map(|command| {
                let words = Vec::from_iter(
                    command
                        .split_whitespace()
                        .map(|word| word.trim_matches(['"', '\''])),
                );
                let (program, arguments) = without_launchers(&words).split_first()?;
                let is_meant = |server: &&Server| {
                    server
                        .programs
                        .iter()
                        .any(|name| Path::new(program).ends_with(name))
                };
                let server = SERVERS.iter().find(is_meant)?;
                let asks = arguments
                    .first()
                    .is_some_and(|word| QUESTIONS.contains(word));
                (!asks).then(|| self.found(server, server.programs[0], arguments))
            })
    }

    fn found(&self, server: &Server, program: &str, arguments: &[&str]) -> Found {
        let words = arguments.iter().flat_map(|word| word.splitn(2, '='));
        let of_flag = words
            .skip_while(|word| *word != server.flag || word.is_empty())
            .nth(1);
        let of_variable = self.env.iter().find(|(name, _)| name == server.variable);
        let usual = of_variable.map_or(Vec::from_iter(server.default.split(' ')), |(_, value)| {
            vec![value]
        });
        // PostgreSQL's flag may name a directory that has only its configuration.
        let directories = of_flag.into_iter().chain(usual);
        let top = Path::new("/").join(self.working_dir.unwrap_or_default());
        Found {
            program: program.to_owned(),
            directories: directories
                .map(|path| top.join(path).components().collect())
                .collect(),
            locks_itself: server.locks_itself,
        }
    }
}

fn without_launchers<'a, 'b>(mut words: &'a [&'b str]) -> &'a [&'b str] {
    let mut is_launched = false;
    while let [word, rest @ ..] = words {
        let name = word.rsplit('/').next().unwrap_or(word);
        words = match word {
            _ if USER_SWITCHES.contains(&name) => rest.get(1..).unwrap_or_default(),
            _ if LAUNCHERS.contains(&name) || name.contains("entrypoint") || word.contains('=') => {
                rest
            }
            _ if is_launched && word.starts_with('-') => rest,
            _ => break,
        };
        is_launched = true;
    }
    words
}

impl Found {
    /// `mounts` has the path of each mount in the container, and whether writes to it last.
    fn in_mounts(&self, mounts: &[(&str, bool)]) -> Option<Database> {
        self.directories.iter().find_map(|directory| {
            let above = mounts
                .iter()
                .filter(|(target, _)| directory.starts_with(target));
            let (mount, lasts) = above.max_by_key(|(target, _)| target.len())?;
            let inner = directory.strip_prefix(mount).ok()?.to_str()?;
            lasts.then(|| Database {
                mount: (*mount).to_owned(),
                inner: inner.to_owned(),
                locks_itself: self.locks_itself,
                is_assumed: false,
            })
        })
    }
}

/// Returns the path of each mount in the container, and whether writes to it last.
fn mounts_of<'a>(task: &'a Task, anonymous: &'a BTreeMap<String, String>) -> Vec<(&'a str, bool)> {
    let compose = &task.spec.compose;
    let declared = compose.volumes.iter().map(|mount| {
        let lasts = matches!(mount.kind, MountKind::Volume | MountKind::Bind) && !mount.read_only;
        (mount.target.as_str(), lasts)
    });
    let in_memory = compose
        .tmpfs
        .iter()
        .map(|entry| (entry.split(':').next().unwrap_or(entry), false));
    let of_image = anonymous.keys().map(|target| (target.as_str(), true));
    of_image.chain(declared).chain(in_memory).collect()
}

/// Returns the name of a task's server in locks, and its database.
fn server_of(task: &Task, image: &ImageConfig) -> Option<(String, Database)> {
    let compose = &task.spec.compose;
    let args = super::args(task, image).ok()?;
    let command = compose.command.clone().unwrap_or_default();
    // An image's entrypoint runs its command, and passes flags on to the image's own.
    let is_default =
        compose.entrypoint.is_none() && command.first().is_none_or(|word| word.starts_with('-'));
    let is_script =
        |entrypoint: &Vec<String>| entrypoint.last().is_some_and(|word| word.ends_with(".sh"));
    let inner = match is_default {
        true => Some([image.cmd.clone(), command.clone()].concat()),
        false => compose
            .entrypoint
            .as_ref()
            .is_none_or(is_script)
            .then(|| command.clone()),
    };
    let env = super::env(image, &compose.environment);
    let process = Process {
        lines: [args.clone()].into_iter().chain(inner).collect(),
        env: &env,
        working_dir: compose
            .working_dir
            .as_deref()
            .or(image.working_dir.as_deref()),
    };
    let anonymous = super::mounts::anonymous_volumes(task, image);
    let mounts = mounts_of(task, &anonymous);
    if let Some(found) = process.known_server() {
        return Some((found.program.clone(), found.in_mounts(&mounts)?));
    }

    // This may be a script that starts the server, or a tool for its files. So it excludes only the same command.
    let (_, server) = WRAPPED
        .iter()
        .find(|(variable, _)| image.env.iter().any(|(name, _)| name == variable))?;
    let found = process.found(server, &args.join(" "), &[]);
    let database = found.in_mounts(&mounts)?;
    let is_tool = match is_default {
        true => command
            .iter()
            .any(|word| QUESTIONS.contains(&word.as_str())),
        false => task.spec.one_off.is_some() || anonymous.contains_key(&database.mount),
    };
    (!is_tool).then_some((
        found.program,
        Database {
            is_assumed: true,
            ..database
        },
    ))
}

/// Returns the database that the container of a task will serve.
pub(super) fn of_task(task: &Task, image: &ImageConfig) -> Option<Database> {
    Some(server_of(task, image)?.1)
}

/// Returns the database of a container whose label does not say, because an earlier release has created it.
pub(crate) fn of_container(config: &ContainerConfig) -> Option<Database> {
    let process = Process {
        lines: vec![config.args.clone()],
        env: &config.env,
        working_dir: config.working_dir.as_deref(),
    };
    let mounts = config.mounts.iter().map(|mount| {
        let lasts = matches!(
            mount.source,
            MountSource::Bind { .. } | MountSource::Volume { .. }
        );
        (mount.target.as_str(), lasts && !mount.read_only)
    });
    let mounts = Vec::from_iter(mounts);
    let locked = config.directory_lock.as_ref().map(|lock| Database {
        mount: lock.target.clone(),
        inner: lock.inner.clone(),
        locks_itself: false,
        is_assumed: true,
    });
    process
        .known_server()
        .and_then(|found| found.in_mounts(&mounts))
        .or(locked)
}

/// Returns the lock of a server that needs one.
pub(super) fn lock(task: &Task, image: &ImageConfig) -> Option<DirectoryLock> {
    let (program, database) = server_of(task, image)?;
    (!database.locks_itself && !task.spec.allows_many_writers()).then(|| DirectoryLock {
        refusal: refusal(&database),
        target: database.mount,
        inner: database.inner,
        program,
        // The scheduler starts a successor only after its predecessor, whose shim may still hold the lock.
        owner: format!("{} {}", task.service, task.slot),
    })
}

/// Returns the error of a server whose files are in use.
pub(crate) fn refusal(database: &Database) -> String {
    format!(
        "another container runs a database server in the directory that is mounted on `{}`, which a second container would corrupt; give each server its own files, or stop the other one and start this one again; `orc ls` and `sudo orc ls` list the stacks",
        database.mount
    )
}
