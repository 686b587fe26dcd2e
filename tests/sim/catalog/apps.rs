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
    /// It passes its health check, and answers all other requests with a server error.
    Erroring,
    /// It works, but its route leads to another port.
    Misrouted,
    Database,
    /// It copies the static files of its release.
    Setup,
}

/// The port on which applications listen.
pub(super) const PORT: u16 = 80;
/// The longest start after which a container passes its health check without having been unhealthy.
const QUIET_START_MS: u64 = 85_000;

/// Each kind with the range of its time in milliseconds, and whether it is a good release.
pub(super) const CATALOG: [(Kind, u64, u64, bool); 17] = [
    (Kind::Steady, 0, 1_000, true),
    (Kind::SlowStarter, 10_000, QUIET_START_MS, true),
    (Kind::SlowStarter, 95_000, 130_000, true),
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
    (Kind::Erroring, 0, 1, false),
    (Kind::Misrouted, 0, 1, false),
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
        let mut kinds = CATALOG
            .iter()
            .map(|entry| entry.0)
            .chain([Kind::Database, Kind::Setup]);
        Some(Self {
            kind: kinds.find(|kind| *kind as u8 == number)?,
            ms: parts.next()?.parse().ok()?,
        })
    }

    pub(crate) fn serves(self, age_ms: u64) -> bool {
        match self.kind {
            Kind::Steady | Kind::SlowStarter | Kind::Client | Kind::Database => age_ms >= self.ms,
            Kind::NeverListens | Kind::Init | Kind::Setup => false,
            Kind::TurnsUnhealthy => age_ms < self.ms,
            Kind::MostlyUnhealthy => (self.ms - 29_000..self.ms).contains(&(age_ms % 120_000)),
            _ => true,
        }
    }

    /// Returns when each run ends, and its exit code.
    pub(crate) fn exit(self) -> Option<(u64, i32)> {
        match self.kind {
            Kind::Recycler | Kind::Periodic | Kind::Init | Kind::Quitter | Kind::Setup => {
                Some((self.ms, 0))
            }
            Kind::EarlyCrash | Kind::LateCrash => Some((self.ms, 1)),
            _ => None,
        }
    }

    /// Returns whether it leaves files for the application when it has completed.
    pub(crate) fn copies_assets(self) -> bool {
        self.kind == Kind::Setup
    }

    /// Returns whether only its route shows that it is a bad release.
    pub(super) fn breaks_route(self) -> bool {
        matches!(self.kind, Kind::Erroring | Kind::Misrouted)
    }

    pub(crate) fn stop_ms(self) -> Option<u64> {
        (self.kind == Kind::SlowStopper).then_some(self.ms)
    }

    /// Returns the services `app`, `db` and perhaps `assets`, with random settings that suit the application. They have no
    /// images yet.
    pub(super) fn services(self, rng: &mut Rng) -> (Value, App) {
        let check = json!({"test": ["CMD", "check"]});
        let mut db = json!({"restart": "always", "volumes": [{"type": "volume", "source": "data", "target": "/var/lib/mysql"}]});
        let mut app = json!({"restart": rng.choose(&["no", "on-failure", "always"]), "deploy": {"replicas": rng.range(1, 3)}});
        app["secrets"] = json!([{"source": "key"}]);
        if self.kind == Kind::SlowStarter && self.ms > QUIET_START_MS {
            // The timeout of a rollout is too short for several in a row.
            app["deploy"]["replicas"] = 1.into();
        }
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
                app["ports"] = json!([{"target": PORT, "published": "8080"}]);
                if self.breaks_route() || rng.percent(40) {
                    app["x-routes"] = route(PORT);
                }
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
        let mut services = json!({"app": app, "db": db});
        if rng.percent(30) {
            add_assets(&mut services);
        }
        (
            services,
            App {
                kind: Kind::Database,
                ms,
            },
        )
    }
}

/// Returns the value of `x-routes` for a port.
pub(super) fn route(port: u16) -> Value {
    json!([format!("shop.test:{port}")])
}

fn add_assets(services: &mut Value) {
    let pages = |read_only| json!([{"type": "volume", "source": "pages", "target": "/pages", "read_only": read_only}]);
    services["assets"] = json!({"volumes": pages(false)});
    services["app"]["volumes"] = pages(true);
    services["app"]["depends_on"]["assets"] =
        json!({"condition": "service_completed_successfully", "required": true});
}
