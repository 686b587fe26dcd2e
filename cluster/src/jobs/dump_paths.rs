//! The usual paths of databases, which tell the mounts that a dump covers if neither the file nor a node says.

use std::path::Path;

use crate::ServiceSpec;

/// Directories in which only a database keeps its files, whatever the image is called.
const DIRECTORIES: &str = "/var/lib/postgresql /var/lib/pgsql /home/postgres/pgdata /var/lib/mysql /data/db /var/lib/mongodb \
    /var/lib/redis /var/opt/mssql /var/lib/cassandra /var/lib/scylla /var/lib/clickhouse /var/lib/influxdb /var/lib/influxdb2 \
    /opt/couchdb/data /cockroach/cockroach-data /usr/share/elasticsearch/data /usr/share/opensearch/data /var/lib/etcd \
    /bitnami/postgresql /bitnami/mysql /bitnami/mariadb /bitnami/mongodb /bitnami/redis /bitnami/valkey";

impl ServiceSpec {
    /// Returns whether a mount at this path in the container has the files of a well-known database.
    pub(crate) fn is_database_path(&self, target: &str) -> bool {
        let mut known = DIRECTORIES.split(' ');
        known.any(|known| Path::new(target).starts_with(known))
            || (self.postgres_directory()).is_some_and(|data| Path::new(data).starts_with(target))
    }

    /// Returns the usual paths of such mounts, including those that only an image may declare.
    pub(crate) fn database_paths(&self) -> Vec<String> {
        let known = DIRECTORIES.split(' ');
        let known = known.flat_map(|path| [path.to_owned(), format!("{path}/data")]);
        let chosen = self.postgres_directory().map(Path::new);
        let chosen = (chosen.into_iter().flat_map(Path::ancestors))
            .map(|path| path.to_string_lossy().into_owned())
            .filter(|path| path.len() > 1);
        known.chain(chosen).collect()
    }
}
