//! Finds the files that several containers of a service would write at once.

use compose_spec::{Mount, MountKind};

use crate::stack::template::{has_node_template, has_slot_template, has_task_template};
use crate::{PathKind, Place, Refusal, ServiceKey, ServiceSpec, State, has_template};

/// The label in `deploy` that allows several containers on the files of a database.
const LABEL: &str = "orc.many-writers";

/// Directories in which only a database keeps its files, whatever the image is called.
const DIRECTORIES: &str = "/var/lib/postgresql /var/lib/pgsql /home/postgres/pgdata /var/lib/mysql /data/db /var/lib/mongodb \
    /var/lib/redis /var/opt/mssql /var/lib/cassandra /var/lib/scylla /var/lib/clickhouse /var/lib/influxdb /var/lib/influxdb2 \
    /opt/couchdb/data /cockroach/cockroach-data /usr/share/elasticsearch/data /usr/share/opensearch/data /var/lib/etcd \
    /bitnami/postgresql /bitnami/mysql /bitnami/mariadb /bitnami/mongodb /bitnami/redis /bitnami/valkey";

/// Images of databases that keep their files in `/data`.
const IMAGES: &str = "redis redis-stack redis-stack-server valkey keydb dragonfly neo4j";

/// The programs of these databases.
const SERVERS: &str = "postgres postmaster pg_ctl mysqld mysqld_safe mariadbd mongod redis-server valkey-server sqlservr";

fn lists(list: &str, word: &str) -> bool {
    list.split(' ').any(|known| known == word)
}

/// Which containers of a service see the same files in a mount.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum Sharing {
    /// All of them.
    Service,
    /// Those on the same node.
    Node,
    /// A replica and its successor. `orc run` uses the files of the first replica.
    Replica,
}

impl ServiceSpec {
    /// Returns the volume name or host path of a writable mount that can hold data.
    fn written_source<'a>(&'a self, mount: &'a Mount) -> Option<&'a str> {
        let source = mount.source.as_ref().filter(|_| !mount.read_only)?;
        match (mount.kind, self.path_kind(mount)) {
            (MountKind::Volume, _) => Some(&self.volumes.get(source)?.0),
            (MountKind::Bind, PathKind::Data | PathKind::Shared | PathKind::PerNode) => {
                Some(source)
            }
            _ => None,
        }
    }

    /// Returns who shares such a mount, or `None` if each container gets its own.
    fn sharing(&self, mount: &Mount) -> Option<Sharing> {
        let name = self.written_source(mount)?;
        let is_per_node =
            mount.kind == MountKind::Bind && self.path_kind(mount) == PathKind::PerNode;
        if has_task_template(name) {
            None
        } else if has_slot_template(name) {
            Some(Sharing::Replica)
        } else if is_per_node || has_node_template(name) {
            Some(Sharing::Node)
        } else {
            Some(Sharing::Service)
        }
    }

    fn is_shared(&self, mount: &Mount) -> bool {
        self.sharing(mount) == Some(Sharing::Service)
    }

    /// Returns whether all replicas share a mount, and its source has no template.
    pub(crate) fn is_fixed_mount(&self, mount: &Mount) -> bool {
        self.is_shared(mount) && !self.written_source(mount).is_some_and(has_template)
    }

    /// Returns whether a template gives each replica its own volume or directory, as in a replicated database.
    #[must_use]
    pub fn has_data_per_replica(&self) -> bool {
        let mut mounts = self.compose.volumes.iter();
        mounts.any(|mount| self.sharing(mount) == Some(Sharing::Replica))
    }

    fn allows_many_writers(&self) -> bool {
        let labels = match self.standalone() {
            // Docker Compose does not pass `deploy.labels` on to containers.
            Some(_) => Some(&self.compose.labels),
            None => self.compose.deploy.as_ref().map(|deploy| &deploy.labels),
        };
        labels.is_some_and(|labels| labels.get(LABEL).is_some_and(|value| value == "true"))
    }

    /// Returns the mount with the files of a well-known database, unless the user allows several writers there. If there
    /// are several, it is the one that most containers share.
    #[must_use]
    pub fn database_mount(&self) -> Option<&Mount> {
        if self.allows_many_writers() {
            return None;
        }
        let mounts = self.compose.volumes.iter();
        mounts
            .filter(|mount| self.is_database_path(&mount.target) && self.sharing(mount).is_some())
            .min_by_key(|mount| (self.sharing(mount), !self.is_fixed_mount(mount)))
    }

    /// Returns the database mount if all replicas share it.
    #[must_use]
    pub fn shared_database_mount(&self) -> Option<&Mount> {
        self.database_mount().filter(|mount| self.is_shared(mount))
    }

    /// Returns whether the replicas on one node would share a database.
    #[must_use]
    pub fn has_database_per_node(&self) -> bool {
        self.database_mount().and_then(|mount| self.sharing(mount)) == Some(Sharing::Node)
    }

    /// Returns whether a mount at this path in the container has the files of a well-known database.
    #[must_use]
    pub fn is_database_path(&self, target: &str) -> bool {
        let target = std::path::Path::new(target);
        let name = self.image_name();
        let chosen = self
            .compose
            .environment
            .get("PGDATA")
            .and_then(Option::as_deref);
        DIRECTORIES
            .split(' ')
            .any(|known| target.starts_with(known))
            || chosen.is_some_and(|data| std::path::Path::new(data).starts_with(target))
            || target == "/data" && name.is_some_and(|name| lists(IMAGES, name))
    }

    /// Returns the last part of the image's name, without its tag and digest.
    #[must_use]
    pub fn image_name(&self) -> Option<&str> {
        let reference = self.compose.image.as_deref()?.split('@').next()?;
        reference.rsplit('/').next()?.split(':').next()
    }

    /// Returns the usual paths of such mounts, including those that only an image may declare.
    #[must_use]
    pub fn database_paths(&self) -> Vec<String> {
        let known = DIRECTORIES.split(' ');
        let known = known.flat_map(|path| [path.to_owned(), format!("{path}/data")]);
        let chosen = self
            .compose
            .environment
            .get("PGDATA")
            .and_then(Option::as_deref);
        let chosen = chosen
            .into_iter()
            .flat_map(|path| std::path::Path::new(path).ancestors());
        let chosen = chosen
            .map(|path| path.to_string_lossy().into_owned())
            .filter(|path| path.len() > 1);
        known
            .chain(chosen)
            .chain(["/data".to_owned()])
            .filter(|path| self.is_database_path(path))
            .collect()
    }

    /// Returns the warning for a user who scales the service beyond one replica, if they all write the same files.
    #[must_use]
    pub fn warning_of_writers(&self, service: &str) -> Option<String> {
        let is_meant =
            |mount: &&Mount| self.is_shared(mount) && self.path_kind(mount) != PathKind::Shared;
        let mounts = self.compose.volumes.iter().filter(is_meant);
        let names = Vec::from_iter(mounts.map(|mount| self.describe_source(mount)));
        (!names.is_empty()).then(|| {
            format!(
                "all replicas of `{service}` write to {}; the application must support multiple writers there",
                names.join(" and ")
            )
        })
    }

    /// Checks that a number of replicas can share the service's files.
    ///
    /// # Errors
    /// They are those of a database, which a second server would corrupt.
    pub fn check_writers(&self, service: &str, containers: u32) -> Result<(), Refusal> {
        if containers <= 1 || self.shared_database_mount().is_none() {
            return Ok(());
        }
        let hint = format!(
            "run one container; if the application supports more, add `{LABEL}: \"true\"` to `deploy.labels`"
        );
        self.refuse_second_server(service, &hint)
    }

    /// Refuses another server on the files of the service's database, if it has one.
    pub(crate) fn refuse_second_server(&self, service: &str, hint: &str) -> Result<(), Refusal> {
        let Some(mount) = self.database_mount() else {
            return Ok(());
        };
        Err(Refusal::Conflict {
            message: format!(
                "service `{service}` keeps a database in {}, which a second container would corrupt",
                self.describe_source(mount)
            ),
            hint: Some(hint.to_owned()),
        })
    }

    /// Returns whether a one-off with this spec would start the server of its service, and not a tool such as `psql`.
    #[must_use]
    pub fn runs_server_of(&self, other: &compose_spec::Service) -> bool {
        let own = &self.compose;
        let is_server = |word: &String| {
            // The images pass flags on to their server.
            word.starts_with('-')
                || word
                    .rsplit('/')
                    .next()
                    .is_some_and(|name| lists(SERVERS, name))
        };
        let has_same_entrypoint = own.entrypoint == other.entrypoint;
        let words = own.entrypoint.iter().flatten();
        let mut words = words
            .filter(|_| !has_same_entrypoint)
            .chain(own.command.iter().flatten());
        has_same_entrypoint && own.command == other.command || words.next().is_some_and(is_server)
    }

    pub(crate) fn describe_source(&self, mount: &Mount) -> String {
        let source = mount.source.as_deref().unwrap_or_default();
        match (self.place_of(mount), self.volumes.get(source)) {
            (None, Some(volume)) => format!("volume `{volume}`"),
            (Some(place), _) => format!("`{place}`"),
            (None, None) => format!("`{source}`"),
        }
    }
}

impl State {
    /// Returns whether the successor of a replica gets the files of its database. Besides a database mount, it inherits
    /// anonymous volumes and writable copies of project files.
    #[must_use]
    pub fn hands_over_database(&self, key: &ServiceKey, spec: &ServiceSpec) -> bool {
        let has_copy = spec.compose.volumes.iter().any(|mount| {
            matches!(spec.place_of(mount), Some(Place::Copy(_)))
                && spec.is_database_path(&mount.target)
        });
        let has_anonymous = self
            .anonymous_volumes(key, None)
            .any(|(_, volume)| self.holds_anonymous_database(volume));
        spec.database_mount().is_some()
            || (has_copy || has_anonymous) && !spec.allows_many_writers()
    }
}

#[cfg(test)]
mod tests {
    use serde_json::{Value, json};

    use crate::{FileDigests, ServiceSpec, StackSpec};

    fn spec(image: &str, source: &str, target: &str, mut more: Value) -> ServiceSpec {
        let kind = if source.starts_with('/') {
            "bind"
        } else {
            "volume"
        };
        more["image"] = json!(image);
        more["volumes"] = json!([{"type": kind, "source": source, "target": target, "read_only": image == "reader"}]);
        let volumes = json!({"data": {"name": "shop_data"}, "own": {"name": "data{{.Task.Slot}}"}});
        let project = json!({"name": "shop", "services": {"db": more}, "volumes": volumes});
        let project = serde_json::from_value(project).unwrap();
        let stack = StackSpec::from_project(&project, &FileDigests::default()).unwrap();
        (*stack.services["db"]).clone()
    }

    #[test]
    fn only_shared_files_of_a_database_refuse_a_second_container() {
        let allowed = json!({"deploy": {"labels": {"orc.many-writers": "true"}}});
        let moved = json!({"environment": {"PGDATA": "/pg/18"}});
        for (image, source, target, more, expect) in [
            (
                "postgres:18",
                "data",
                "/var/lib/postgresql",
                json!({}),
                "refused",
            ),
            (
                "own/db",
                "/srv/db",
                "/var/lib/postgresql/data",
                json!({}),
                "refused",
            ),
            ("own/db", "data", "/pg", moved, "refused"),
            (
                "registry:5000/redis:8@sha256:0",
                "data",
                "/data",
                json!({}),
                "refused",
            ),
            (
                "postgres:18",
                "data",
                "/var/lib/postgresql",
                allowed,
                "warned",
            ),
            ("shop/web", "data", "/data", json!({}), "warned"),
            (
                "shop/web",
                "/srv/uploads",
                "/var/lib/mysql-files",
                json!({}),
                "warned",
            ),
            (
                "postgres:18",
                "own",
                "/var/lib/postgresql",
                json!({}),
                "silent",
            ),
            ("reader", "data", "/var/lib/mysql", json!({}), "silent"),
            (
                "shop/web",
                "/run/app.sock",
                "/app.sock",
                json!({}),
                "silent",
            ),
        ] {
            let spec = spec(image, source, target, more);
            let found = match (spec.check_writers("db", 2), spec.warning_of_writers("db")) {
                (Err(_), _) => "refused",
                (Ok(()), Some(_)) => "warned",
                (Ok(()), None) => "silent",
            };
            assert_eq!(found, expect, "{image} {source}:{target}");
            assert_eq!(spec.check_writers("db", 1), Ok(()));
        }
    }

    #[test]
    fn a_one_off_is_a_server_unless_it_runs_another_program() {
        let with = |more| spec("postgres", "data", "/var/lib/postgresql", more);
        for (one_off, expect) in [
            (json!({}), true),
            (json!({"command": ["/usr/bin/postgres", "--single"]}), true),
            (json!({"command": ["-c", "fsync=off"]}), true),
            (json!({"command": ["psql", "-h", "db"]}), false),
            (
                json!({"entrypoint": ["sh"], "command": ["-c", "ls"]}),
                false,
            ),
        ] {
            assert_eq!(
                with(one_off.clone()).runs_server_of(&with(json!({})).compose),
                expect,
                "{one_off}"
            );
        }
    }
}
