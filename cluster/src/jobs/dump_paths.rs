//! The usual paths of databases, which tell the mounts that a dump covers if the file does not say.

use crate::ServiceSpec;

/// Directories in which only a database keeps its files, whatever the image is called.
const DIRECTORIES: &str = "/var/lib/postgresql /var/lib/pgsql /home/postgres/pgdata /var/lib/mysql /data/db /var/lib/mongodb \
    /var/lib/redis /var/opt/mssql /var/lib/cassandra /var/lib/scylla /var/lib/clickhouse /var/lib/influxdb /var/lib/influxdb2 \
    /opt/couchdb/data /cockroach/cockroach-data /usr/share/elasticsearch/data /usr/share/opensearch/data /var/lib/etcd \
    /bitnami/postgresql /bitnami/mysql /bitnami/mariadb /bitnami/mongodb /bitnami/redis /bitnami/valkey";

/// Images of databases that keep their files in `/data`.
const IMAGES: &str = "redis redis-stack redis-stack-server valkey keydb dragonfly neo4j";

impl ServiceSpec {
    /// Returns whether a mount at this path in the container has the files of a well-known database.
    pub(crate) fn is_database_path(&self, target: &str) -> bool {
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
            || target == "/data"
                && name.is_some_and(|name| IMAGES.split(' ').any(|known| known == name))
    }

    /// Returns the last part of the image's name, without its tag and digest.
    pub(crate) fn image_name(&self) -> Option<&str> {
        let reference = self.compose.image.as_deref()?.split('@').next()?;
        reference.rsplit('/').next()?.split(':').next()
    }

    /// Returns the usual paths of such mounts, including those that only an image may declare.
    pub(crate) fn database_paths(&self) -> Vec<String> {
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
}
