//! Runs the manual's example of a dump and its PostgreSQL upgrade as they are printed.

use super::add_directory;
use crate::support::{Machine, conda, eventually};

const BACKUPS: &str = include_str!("../../../docs/guides/backups.md");
const RESTORES: &str = include_str!("../../../docs/guides/restoring-backups.md");

/// Returns the code blocks after a heading.
fn blocks(page: &'static str, heading: &str) -> impl Iterator<Item = &'static str> {
    let (_, rest) = page
        .split_once(&format!("# {heading}\n"))
        .expect("the heading");
    let blocks = rest.split("```").skip(1).step_by(2);
    blocks.map(|block| block.split_once('\n').expect("a language").1)
}

/// Returns the Compose file for PostgreSQL.
fn example() -> String {
    format!(
        "name: shop\n{}",
        blocks(BACKUPS, "Back up a database dump")
            .next()
            .expect("a file")
    )
}

fn start(file: &str, variables: &str) -> Machine {
    crate::support::skip_own_setup();
    let machine = Machine::with_images("recipe");
    add_directory(&machine, "offsite");
    machine
        .file("db.env", &variables.replace(' ', "\n"))
        .compose(file)
        .run("up -d --wait")
        .ok();
    eventually("the database has initialized", || {
        machine.run("logs db").stdout.contains("0.0.0.0")
    });
    machine
}

fn sql(machine: &Machine, client: &str, statement: &str) -> String {
    machine
        .orc(&[
            "exec",
            "-T",
            "db",
            "sh",
            "-c",
            &format!("{client} '{statement}'"),
        ])
        .ok()
        .to_owned()
}

fn check_recipe(file: &str, variables: &str, client: &str) {
    let check = format!(
        "x-backup: {{verify_command: [sh, -c, '{client} \"select n from orders\" | grep 7'], "
    );
    let machine = start(&file.replace("x-backup: {", &check), variables);
    sql(&machine, client, "create table orders (n int)");
    machine.run("job run db/backup").ok();
    machine
        .run("backup verify")
        .exits(1)
        .says("`verify_command` rejects");
    sql(&machine, client, "insert into orders values (7)");
    machine.run("job run db/backup").ok();
    machine.run("backup verify").ok();
    sql(&machine, client, "delete from orders");
    machine.run("backup restore db").ok();
    assert_eq!(sql(&machine, client, "select n from orders"), "7");
}

#[test]
#[ignore = "downloads Debian packages for images"]
fn postgresql_is_saved_with_its_usual_variables() {
    for (variables, client) in [
        ("POSTGRES_USER=shop", "psql -U shop -Atc"),
        ("POSTGRES_DB=shop", "psql -U postgres shop -Atc"),
    ] {
        check_recipe(
            &example(),
            &format!("POSTGRES_PASSWORD=x {variables}"),
            client,
        );
    }
}

#[test]
#[ignore = "downloads Debian packages for images"]
fn mariadb_is_saved_with_its_usual_variables() {
    let file = example()
        .replace("postgres:17", "mariadb:10")
        .replace("postgresql/data", "mysql")
        .replace(": postgres", ": mysql");
    for prefix in ["MARIADB", "MYSQL"] {
        check_recipe(
            &file,
            &format!("{prefix}_ROOT_PASSWORD=x {prefix}_DATABASE=shop"),
            "mariadb -px shop -Ne",
        );
    }
}

#[test]
#[ignore = "downloads Debian packages for images, and PostgreSQL 18"]
fn postgresql_is_upgraded_to_a_new_major_version() {
    let prefix = conda(&["postgresql"]).with_file_name("");
    let web = "services:\n  web: {image: orc/demo, command: demo sleep, depends_on: [db]}";
    let old = example().replace("services:", web);
    // The image has only one version, so the new one is mounted into it.
    let mounts = format!("['data18:/var/lib/postgresql', '{0}:{0}:ro']
    environment: ['PGDATA=/var/lib/postgresql/18/docker', 'PATH={0}bin:/usr/local/bin:/usr/sbin:/usr/bin:/bin']", prefix.display());
    let new = old.replace(r#"["data:/var/lib/postgresql/data"]"#, &mounts) + "  data18:";
    let machine = start(&old, "POSTGRES_PASSWORD=x");
    let client = "psql -U postgres -Atc";
    sql(
        &machine,
        client,
        "create table orders as select 7 as n; create role reader; grant select on orders to reader",
    );
    let mut id = "unknown".to_owned();
    let steps = blocks(RESTORES, "Upgrade PostgreSQL to a new major version");
    for (file, commands) in [&old, &new].into_iter().zip(steps) {
        for command in commands.lines() {
            let outcome = machine
                .compose(file)
                .run(&command.replace("$ orc ", "").replace("ID", &id));
            if let Some((_, rest)) = outcome.exits(0).stderr.split_once("orc backup restore db ") {
                id = rest[..8].to_owned();
            }
        }
    }
    let query = "select n, version() from orders";
    assert!(sql(&machine, client, query).starts_with("7|PostgreSQL 18"));
    machine.compose(&old).run("up -d --wait").ok();
    eventually("the old version answers", || {
        machine.run("exec -T db pg_isready").code == 0
    });
    assert!(sql(&machine, client, query).starts_with("7|PostgreSQL 15"));
}
