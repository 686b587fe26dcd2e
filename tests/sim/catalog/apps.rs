//! Applications whose quality is known, and Compose files for them. All timings are orc's defaults.

use serde_json::{Value, json};

use crate::rng::Rng;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Kind {
    Steady,
    SlowStarter,
    SlowStopper,
    /// A worker that exits with code 0 in order to be restarted.
    Recycler,
    Periodic,
    /// A one-time command that inherits the health check of another service.
    Init,
    /// It exits whenever its database is unavailable.
    Client,
    EarlyCrash,
    LateCrash,
    /// A server that exits with code 0.
    Quitter,
    NeverListens,
    TurnsUnhealthy,
    /// It passes one health check in four.
    MostlyUnhealthy,
    Database,
}

/// Each kind with the range of its time in milliseconds, and whether it is a good release.
pub(super) const CATALOG: [(Kind, u64, u64, bool); 14] = [
    (Kind::Steady, 0, 1_000, true),
    (Kind::SlowStarter, 10_000, 85_000, true),
    (Kind::SlowStopper, 20_000, 400_000, true),
    (Kind::Recycler, 3_000, 40_000, true),
    (Kind::Periodic, 10, 8_000, true),
    (Kind::Init, 10, 50_000, true),
    (Kind::Client, 0, 1_000, true),
    (Kind::Client, 0, 1_000, true),
    (Kind::EarlyCrash, 10, 2_000, false),
    (Kind::LateCrash, 2_000, 55_000, false),
    (Kind::Quitter, 10, 30_000, false),
    (Kind::NeverListens, 0, 1, false),
    (Kind::TurnsUnhealthy, 32_000, 55_000, false),
    (Kind::MostlyUnhealthy, 35_000, 55_000, false),
];

/// An application. The name of its image describes it to the simulated machine.
#[derive(Clone, Copy, Debug)]
pub(crate) struct App {
    pub(super) kind: Kind,
    /// How long it takes to start, stop, finish or fail, depending on its kind.
    pub(super) ms: u64,
}

impl App {
    pub(super) fn image(self, release: u8) -> String {
        format!("catalog/{}/{}:{release}", self.kind as u8, self.ms)
    }

    pub(crate) fn of_image(image: &str) -> Option<Self> {
        let mut parts = image.split_once("catalog/")?.1.split(['/', ':']);
        let number: u8 = parts.next()?.parse().ok()?;
        let mut kinds = CATALOG.iter().map(|entry| entry.0).chain([Kind::Database]);
        Some(Self {
            kind: kinds.find(|kind| *kind as u8 == number)?,
            ms: parts.next()?.parse().ok()?,
        })
    }

    pub(crate) fn serves(self, age_ms: u64) -> bool {
        match self.kind {
            Kind::Steady | Kind::SlowStarter | Kind::Client | Kind::Database => age_ms >= self.ms,
            Kind::NeverListens | Kind::Init => false,
            Kind::TurnsUnhealthy => age_ms < self.ms,
            Kind::MostlyUnhealthy => (self.ms - 29_000..self.ms).contains(&(age_ms % 120_000)),
            _ => true,
        }
    }

    /// Returns when each run ends, and its exit code.
    pub(crate) fn exit(self) -> Option<(u64, i32)> {
        match self.kind {
            Kind::Recycler | Kind::Periodic | Kind::Init | Kind::Quitter => Some((self.ms, 0)),
            Kind::EarlyCrash | Kind::LateCrash => Some((self.ms, 1)),
            _ => None,
        }
    }

    pub(crate) fn stop_ms(self) -> Option<u64> {
        (self.kind == Kind::SlowStopper).then_some(self.ms)
    }

    /// Returns the services `app` and `db` with random settings that suit the application. `app` has no image yet.
    pub(super) fn services(self, rng: &mut Rng) -> (Value, App) {
        let check = json!({"test": ["CMD", "check"]});
        let mut db = json!({"restart": "always", "volumes": [{"type": "volume", "source": "data", "target": "/var/lib/mysql"}]});
        let mut app = json!({"restart": rng.choose(&["no", "on-failure", "always"]), "deploy": {"replicas": rng.range(1, 3)}});
        let db_has_check = self.kind == Kind::Init || rng.percent(50);
        if db_has_check {
            db["healthcheck"] = check.clone();
        }
        if rng.percent(70) {
            let condition = if db_has_check && rng.percent(70) {
                "service_healthy"
            } else {
                "service_started"
            };
            app["depends_on"] = json!({"db": {"condition": condition, "required": true}});
        }
        if rng.percent(60) {
            let order = rng.choose(&["stop-first", "start-first"]);
            app["deploy"]["update_config"] =
                json!({"order": order, "failure_action": rng.choose(&["pause", "rollback"])});
        }
        match self.kind {
            Kind::Recycler => app["restart"] = "always".into(),
            Kind::Periodic => {
                app["deploy"]["restart_policy"] = json!({"delay": rng.choose(&["10s", "1h"])})
            }
            Kind::Init => {
                app["restart"] = rng.choose(&["no", "on-failure"]).into();
                app["command"] = json!(["init"]);
                app["healthcheck"] = check;
            }
            Kind::TurnsUnhealthy | Kind::MostlyUnhealthy => app["healthcheck"] = check,
            kind => {
                app["ports"] = json!([{"target": 80, "published": "8080"}]);
                if kind == Kind::SlowStopper {
                    app["stop_grace_period"] = "10m".into();
                }
                if rng.percent(50) {
                    app["healthcheck"] = check;
                }
            }
        }
        // orc cannot know that a database without a health check needs more than ten seconds.
        let ms = rng.range(500, if db_has_check { 50_000 } else { 9_000 });
        (
            json!({"app": app, "db": db}),
            App {
                kind: Kind::Database,
                ms,
            },
        )
    }
}
