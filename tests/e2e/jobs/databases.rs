//! Backs up four databases under writes to a server for S3, and opens each copy.
//!
//! `ORC_BACKUP_ROUNDS=20` makes more backups of each.

use super::{NEVER, S3, key_in};
use crate::support::{Machine, eventually, eventually_some, number_from};

/// The name, the image, the path of the data, and further attributes.
const DATABASES: [[&str; 4]; 4] = [
    [
        "postgres",
        "postgres:17",
        "/var/lib/postgresql/data",
        "environment: [POSTGRES_PASSWORD=x]",
    ],
    [
        "mariadb",
        "mariadb:10",
        "/var/lib/mysql",
        "user: mysql, command: sh /rows serve mariadb",
    ],
    [
        "redis",
        "redis:7",
        "/data",
        "command: redis-server --appendonly yes --appendfsync always --protected-mode no",
    ],
    [
        "sqlite",
        "python:3",
        "/db",
        "init: true, command: sleep infinity",
    ],
];

/// `rows write DATABASE` adds rows, and prints each acknowledged one. `rows count DATABASE N` counts those up to N.
const ROWS: &str = r#"
postgres() { psql postgresql://postgres:x@postgres -qtAc "$1"; }
mariadb() { command mariadb -h mariadb -N d -e "$1"; }
sqlite() { python3 -Sc 'import sqlite3, sys; [print(*row) for row in sqlite3.connect("/db/file", isolation_level=None).execute(sys.argv[1])]' "$1"; }
case $1:$2 in
serve:mariadb)
    # Like the official image, it creates the files in a run of its own. They do not survive a crash before that has ended.
    server="mariadbd --no-defaults --datadir=/var/lib/mysql --skip-grant-tables --innodb-log-file-size=8M"
    [ -d /var/lib/mysql/d ] || echo "create database d;" | $server --bootstrap
    exec $server ;;
count:redis) exec redis-cli -e -h redis zcount t 1 $3 ;;
count:*) $2 "select count(*) from t where n <= $3"; exit ;;
write:redis) add() { redis-cli -e -h redis zadd t $n $n; } ;;
write:*) name=$2; add() { $name "insert into t values ($n)"; }; until $2 "create table t (n int primary key)"; do sleep 0.2; done ;;
esac 2>/dev/null
n=1
while :; do if add >/dev/null 2>&1; then echo $n; n=$((n + 1)); fi; sleep 0.1; done"#;

fn file() -> String {
    let service = |[name, image, path, rest]: [&str; 4]| {
        let (rows, data) = ("'./rows:/rows:ro'", format!("'{name}:{path}'"));
        let shared = if name == "sqlite" { &data } else { "" };
        format!(
            "  {name}: {{image: '{image}', volumes: [{data}, {rows}], {rest}, x-backup: {{to: far, schedule: {NEVER}, keep: {{last: 99}}}}}}
  {name}-writer: {{image: '{image}', init: true, entrypoint: [sh, /rows, write, {name}], volumes: [{rows}, {shared}]}}\n"
        )
    };
    format!(
        "name: shop\nvolumes: {{postgres: , mariadb: , redis: , sqlite: }}\nservices:\n{}",
        DATABASES.map(service).concat()
    )
}

#[test]
#[ignore = "downloads Debian packages for images and SeaweedFS"]
fn each_copy_opens_and_has_all_rows_from_before_its_backup() {
    crate::support::skip_own_setup();
    let machine = Machine::with_images("backup-databases");
    machine.install_restic();
    machine
        .file("rows", ROWS)
        .file("keys.env", S3::KEYS)
        .compose(&file())
        .run("pull")
        .ok();
    let s3 = S3::start(&machine, "127.0.0.1");
    let key = key_in(
        machine
            .run(&format!(
                "backup target add far {} --env-file keys.env",
                s3.location
            ))
            .ok(),
    );
    machine.run("up -d").ok();
    for [name, _, path, _] in DATABASES {
        let last_row = || {
            machine
                .run(&format!("logs --no-log-prefix --tail 1 {name}-writer"))
                .ok()
                .parse::<u64>()
                .ok()
        };
        let back_up = |_| {
            let row = eventually_some("there are rows", last_row);
            machine
                .run(&format!("job run {name}/backup"))
                .exits(0)
                .says("paused for");
            eventually("the writes go on", || last_row() > Some(row));
            row
        };
        let rows = Vec::from_iter((0..number_from("ORC_BACKUP_ROUNDS").unwrap_or(1)).map(back_up));
        machine.run(&format!("stop {name}-writer")).ok();
        let ids = machine.run(&format!("backup ls {name} --format {{{{.ID}}}}"));
        assert_eq!(ids.ok().lines().count(), rows.len());
        for (id, row) in ids.ok().lines().rev().zip(rows) {
            machine.run(&format!("backup restore {name} {id}")).ok();
            let count = || {
                Some(machine.run(&format!("exec -T {name} sh /rows count {name} {row}")))
                    .filter(|own| own.code == 0)
            };
            assert_eq!(
                eventually_some(&format!("the copy of {name} opens"), count).ok(),
                row.to_string(),
                "{name}"
            );
            let (repository, inner) = (format!("stacks/shop/{name}"), path[1..].replace('/', "_"));
            let plain = format!(
                "export $(cat keys.env) RESTIC_PASSWORD=$(printf %s {key}/{repository} | sha256sum | cut -c-64)
                 restic --no-cache -r {}/{repository} restore {id} --verify --target out && ls out/{inner}/* && rm -r out",
                s3.location
            );
            machine.shell(&plain).ok();
        }
        machine.run(&format!("stop {name}")).ok();
    }
}
