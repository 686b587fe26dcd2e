//! The repository of the random scenario. Each commit changes a page, and adds a migration that cannot run twice.

use crate::deployments::migration;
use crate::support::{GitServer, Machine};

const SHOP: &str = "name: shop
x-web: &web
  restart: always
  healthcheck: {test: 'exit 0', interval: 1m, start_period: 1m, start_interval: 100ms}
services:
  db:
    image: postgres:17
    userns_mode: auto:optional
    restart: always
    environment: [POSTGRES_PASSWORD=x]
    volumes: ['data:/var/lib/postgresql/data']
    ports: ['5432:5432']
    x-backup: {to: vault, schedule: '0 0 29 2 *'}
    healthcheck: {test: pg_isready -h 127.0.0.1, interval: 2s, start_period: 1m, start_interval: 200ms}
  migrate:
    image: python:3
    command: [alembic, -c, /schema/alembic.ini, upgrade, head]
    environment: ['DATABASE_URL=postgresql+psycopg2://postgres:x@db']
    volumes: ['./schema:/schema:ro']
    depends_on: {db: {condition: service_healthy}}
  built:
    <<: *web
    build: app
    userns_mode: 'auto:optional'
    ports: ['8081:80']
    x-routes: [{host: shop.localhost, allow: [10.0.0.0/24]}]
    depends_on: {migrate: {condition: service_completed_successfully}}
    BEHAVIOUR
  pulled: {<<: *web, image: 'nginx:1', ports: ['8082:80']}
  global: {<<: *web, image: 'nginx:1', ports: ['8083:80'], deploy: {mode: global}}
volumes: {data: }
";

/// The behaviour of `built` in a commit.
#[derive(Clone, Copy, PartialEq)]
pub(super) enum Release {
    Good,
    /// It becomes healthy, and crashes after three seconds.
    Crashing,
}

pub(super) struct Repository<'a> {
    machine: &'a Machine,
    server: GitServer<'a>,
    /// The number of the newest migration.
    pub(super) migrations: usize,
}

impl<'a> Repository<'a> {
    pub(super) fn new(machine: &'a Machine, address: &str) -> Self {
        let server = GitServer::new(machine, address);
        let alembic = include_str!("../../../examples/stacks/migrations/alembic.ini");
        let connection = include_str!("../../../examples/stacks/migrations/migrations/env.py");
        machine
            .file("source/orc.yaml", "stacks: {shop: {allow_manual: [scale]}}")
            .file(
                "source/shop/app/Dockerfile",
                "FROM nginx:1\nCOPY index.html /usr/share/nginx/html/\n",
            )
            .file("source/shop/schema/alembic.ini", alembic)
            .file("source/shop/schema/migrations/env.py", connection);
        Self {
            machine,
            server,
            migrations: 0,
        }
    }

    pub(super) fn url(&self) -> &str {
        &self.server.url
    }

    pub(super) fn push(&mut self, page: &str, release: Release) {
        self.migrations += 1;
        let number = self.migrations;
        let behaviour = match release {
            Release::Good => {
                "deploy: {replicas: 2, update_config: {order: start-first, monitor: 1ms}}"
            }
            Release::Crashing => "deploy: {replicas: 2}\n    command: [sh, -c, 'sleep 3; exit 1']",
        };
        self.machine
            .file(
                "source/shop/compose.yaml",
                &SHOP.replace("BEHAVIOUR", behaviour),
            )
            .file("source/shop/app/index.html", page)
            .file(
                &format!("source/shop/schema/migrations/versions/{number}.py"),
                &migration(number, &format!("create table release_{number} ()")),
            );
        self.server.commit(&format!("Release {number}"));
    }
}
