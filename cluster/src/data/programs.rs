//! Recognizes database servers by the command that a container really runs, and finds their data directories.

use std::path::{Path, PathBuf};

use crate::{Database, ImagePaths};

/// A kind of server.
struct Server {
    /// The last parts of its programs' paths. Servers with the same first one exclude each other.
    programs: &'static [&'static str],
    /// The flags and the variable that choose its directory, in that order.
    flags: &'static [&'static str],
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
        flags: &[],
        variable: "",
        default,
        locks_itself,
    }
}

/// PostgreSQL looks for a process ID and for shared memory, of which each container has its own.
const POSTGRES: Server = Server {
    flags: &[
        "data_directory",
        "--data_directory",
        "--data-directory",
        "-D",
    ],
    variable: "PGDATA",
    ..server(
        &["postgres", "postmaster", "pg_ctl", "run-postgresql"],
        "/var/lib/pgsql/data",
        false,
    )
};

static SERVERS: [Server; 18] = [
    POSTGRES,
    Server {
        flags: &["--dir"],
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
        flags: &["--datadir"],
        ..server(
            &["mysqld", "mariadbd", "mysqld_safe"],
            "/var/lib/mysql",
            true,
        )
    },
    Server {
        flags: &["--dbpath"],
        ..server(&["mongod"], "/data/db", true)
    },
    server(&["sqlservr"], "/var/opt/mssql/data", false),
    Server {
        flags: &["--data-dir"],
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
static WRAPPED: [(&str, Server); 2] = [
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
/// Programs that run the command after one argument, such as a user's name.
const WITH_ARGUMENT: [&str; 3] = ["gosu", "su-exec", "timeout"];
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
pub struct Process {
    /// Command lines that may start a server. The first is the whole one.
    lines: Vec<Vec<String>>,
    /// Of two values, the first counts.
    env: Vec<(String, String)>,
    working_dir: Option<String>,
    /// The server that its image is made for, as one of the image's variables says, or the command that a script replaces.
    wrapped: Option<&'static Server>,
    /// The arguments that the image's own command gives its server.
    image_arguments: Vec<String>,
    image_working_dir: Option<String>,
}

/// The server that a process starts.
pub struct FoundServer {
    /// Servers with the same one exclude each other.
    pub program: String,
    /// Where its files may be, the most likely directory first.
    pub(crate) directories: Vec<PathBuf>,
    locks_itself: bool,
}

/// Returns whether a service runs its image's own command, at most with further flags.
#[must_use]
pub fn runs_default_command(service: &compose_spec::Service) -> bool {
    let first = service.command.iter().flatten().next();
    service.entrypoint.is_none() && first.is_none_or(|word| word.starts_with('-'))
}

/// Returns whether a service runs a file whose commands orc cannot see.
fn runs_script(service: &compose_spec::Service) -> bool {
    let line = service.entrypoint.iter().chain(&service.command).flatten();
    let words = Vec::from_iter(line.flat_map(|text| text.split_whitespace()));
    let is_tool = |path: &str| {
        ["/bin/", "/usr/bin/"].iter().any(|it| path.starts_with(it))
            || ["-cli", "-sentinel"].iter().any(|it| path.ends_with(it))
    };
    let program = without_launchers(&words).first();
    words.iter().any(|word| word.ends_with(".sh"))
        || program.is_some_and(|path| path.contains('/') && !is_tool(path))
}

impl ImagePaths {
    /// Drops the values that say nothing about a server's directory, because an image's variables can hold secrets.
    pub fn drop_other_variables(&mut self) {
        self.env.retain_mut(|(name, value)| {
            if SERVERS.iter().any(|server| server.variable == name) {
                return true;
            }
            value.clear();
            WRAPPED.iter().any(|(variable, _)| variable == name)
        });
    }
}

impl Process {
    /// Describes the container of a service.
    #[must_use]
    pub fn of(service: &compose_spec::Service, image: &ImagePaths) -> Self {
        let entrypoint = service.entrypoint.as_ref().unwrap_or(&image.entrypoint);
        let own = service.command.as_deref().unwrap_or_default();
        // An image's entrypoint runs its command, and passes flags on to the image's own.
        let command = match runs_default_command(service)
            || service.command.is_none() && entrypoint.is_empty()
        {
            true => [&image.command, own].concat(),
            false => own.to_vec(),
        };
        let is_script = service.entrypoint.is_none()
            || entrypoint.last().is_some_and(|word| word.ends_with(".sh"));
        let env = service
            .environment
            .iter()
            .filter_map(|(name, value)| Some((name.clone(), value.clone()?)));
        let is_set = |variable: &str| image.env.iter().any(|(name, _)| name == variable);
        let wrapped = WRAPPED.iter().find(|(variable, _)| is_set(variable));
        let default_line = [&image.entrypoint[..], &image.command].concat().join(" ");
        let (of_image, image_arguments) = server_in(&default_line).unzip();
        let of_command = || runs_script(service).then_some(of_image?);
        Self {
            wrapped: wrapped.map(|(_, server)| server).or_else(of_command),
            image_arguments: image_arguments.unwrap_or_default(),
            image_working_dir: image.working_dir.clone(),
            lines: [[&entrypoint[..], &command].concat()]
                .into_iter()
                .chain(is_script.then_some(command))
                .collect(),
            env: env.chain(image.env.iter().cloned()).collect(),
            working_dir: service
                .working_dir
                .clone()
                .or_else(|| image.working_dir.clone()),
        }
    }

    /// Returns the name of the database server that it starts, or that its image is made for. Forks have the same one.
    pub(crate) fn server_name(&self) -> Option<String> {
        let of_image = || Some((*self.wrapped?.programs.first()?).to_owned());
        self.known_server()
            .map(|server| server.program)
            .or_else(of_image)
    }

    /// Returns the directories in which it may keep a database, the most likely one first.
    #[must_use]
    pub fn database_directories(&self) -> Vec<String> {
        let server = self.known_server().or_else(|| self.assumed_server());
        let directories = server.into_iter().flat_map(|server| server.directories);
        directories
            .filter_map(|path| path.into_os_string().into_string().ok())
            .collect()
    }

    /// Returns the server that its image is made for. The process may be a script that starts it, or a tool for its files.
    /// So it excludes only the same command.
    #[must_use]
    pub fn assumed_server(&self) -> Option<FoundServer> {
        let server = self.wrapped?;
        let line = self.lines.first()?;
        let asks = line
            .iter()
            .any(|word| ["--version", "--help"].contains(&word.as_str()));
        (!asks).then(|| self.found(server, &line.join(" "), None))
    }

    /// Returns the server that one of its commands starts.
    #[must_use]
    pub fn known_server(&self) -> Option<FoundServer> {
        let script = Vec::from_iter(self.lines.iter().map(|line| line.join(" "))).join(";");
        let (server, arguments) = server_in(&script)?;
        Some(self.found(server, server.programs[0], Some(&arguments)))
    }

    /// Without `arguments`, the server is only assumed, and so has the directory that its image gives it.
    fn found(&self, server: &Server, program: &str, arguments: Option<&[String]>) -> FoundServer {
        let (words, working_dir) = match arguments {
            Some(arguments) => (arguments.iter(), &self.working_dir),
            None => (self.image_arguments.iter(), &self.image_working_dir),
        };
        let words = words.flat_map(|word| word.splitn(2, '='));
        let mut flags = server.flags.iter();
        let of_flag = flags.find_map(|flag| words.clone().skip_while(|word| word != flag).nth(1));
        let of_variable = self.env.iter().find(|(name, _)| name == server.variable);
        let usual = of_variable.map_or(Vec::from_iter(server.default.split(' ')), |(_, value)| {
            vec![value]
        });
        // PostgreSQL's flag may name a directory that has only its configuration.
        let usual = usual
            .into_iter()
            .filter(|_| of_flag.is_none() || server.flags == POSTGRES.flags);
        let directories = of_flag.into_iter().chain(usual);
        let top = Path::new("/").join(working_dir.as_deref().unwrap_or_default());
        FoundServer {
            program: program.to_owned(),
            directories: directories
                .map(|path| top.join(path).components().collect())
                .collect(),
            locks_itself: server.locks_itself,
        }
    }
}

/// Returns the first server that a shell script starts, with its arguments.
fn server_in(script: &str) -> Option<(&'static Server, Vec<String>)> {
    let script = script.replace("\\\n", " ");
    script.split([';', '&', '|', '\n']).find_map(|command| {
        let words = command.split_whitespace();
        let words = Vec::from_iter(words.map(|word| word.trim_matches(['"', '\''])));
        let (program, arguments) = without_launchers(&words).split_first()?;
        let is_program = |name: &&str| Path::new(program).ends_with(name);
        let mut servers = SERVERS.iter();
        let server = servers.find(|server| server.programs.iter().any(is_program))?;
        let asks = (arguments.first()).is_some_and(|word| QUESTIONS.contains(word));
        let is_tool =
            program.ends_with("pg_ctl") && !arguments.iter().any(|word| word.ends_with("start"));
        let arguments = arguments.iter().map(|word| (*word).to_owned());
        (!asks && !is_tool).then(|| (server, arguments.collect()))
    })
}

fn without_launchers<'a, 'b>(mut words: &'a [&'b str]) -> &'a [&'b str] {
    let mut is_launched = false;
    while let [word, rest @ ..] = words {
        let name = word.rsplit('/').next().unwrap_or(word);
        words = match word {
            _ if WITH_ARGUMENT.contains(&name) => rest.get(1..).unwrap_or_default(),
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

impl FoundServer {
    /// Returns the database if its files last. `mounts` has the path of each mount in the container, and whether writes to it last.
    #[must_use]
    pub fn in_mounts(&self, mounts: &[(&str, bool)]) -> Option<Database> {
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
