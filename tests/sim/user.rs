//! A user who sends random requests, and remembers which ones the manager confirmed.

use std::collections::BTreeMap;

use cluster::compose_spec::Project;
use cluster::{
    ApplyStack, ChangeKind, FileDigests, Refusal, ResourceAction, RunAction, ServiceKey, StackName,
    StackSpec, StopOptions, StoredFile, Version,
};
use manager::core::{Applied, Failure, Input, RequestId};
use serde_json::json;

use crate::followers::FIRST_FORWARDED;
use crate::rng::Rng;
use crate::sabotage::Sabotage;
use crate::world::World;

pub(crate) const STACKS: [&str; 2] = ["shop", "blog"];
/// The service in each stack that must never run twice.
pub(crate) const EXCLUSIVE: &str = "writer";
/// The hosts that store volumes. They never stay broken, because their tasks could not move.
pub(crate) const DISK_HOSTS: [usize; 2] = [5, 6];
/// The first id of a request about a stack. Lower ids are the numbers of secrets.
const FIRST_ID: u64 = 1 << 32;
/// The tag of an image that does not exist, and its number.
pub(crate) const MISSING: &str = ":9";
const MISSING_IMAGE: u8 = 9;

/// A request of the user.
#[derive(Clone, Debug, PartialEq)]
pub(crate) enum UserRequest {
    Up {
        web: u32,
        image: u8,
        force: bool,
        expected: Option<Version>,
    },
    Down {
        volumes: bool,
    },
    Scale {
        web: u32,
    },
    Restart,
    Stop,
    Start,
    Maintenance {
        is_on: bool,
    },
}

impl UserRequest {
    /// Returns the maintenance mode after the request, if the request may change it.
    fn maintenance(&self) -> Option<bool> {
        match self {
            Self::Maintenance { is_on } => Some(*is_on),
            Self::Down { .. } => Some(false),
            _ => None,
        }
    }
}

/// A request that was not answered yet.
#[derive(Clone, Debug)]
pub(crate) struct Sent {
    pub(crate) id: RequestId,
    /// The host of the leader that got it, and the number of its stops.
    leader: (usize, u64),
    pub(crate) stack: usize,
    pub(crate) request: UserRequest,
}

#[derive(Default)]
pub(crate) struct User {
    requests: u64,
    pub(crate) sent: Option<Sent>,
    /// The number of a secret that is requested after the last change of a role.
    pub(crate) roles_known_at: u64,
    /// The versions at which confirmed requests changed each stack.
    changes: BTreeMap<usize, Vec<Version>>,
    /// The last confirmed request for each stack.
    pub(crate) goals: BTreeMap<usize, UserRequest>,
    /// Whether each stack is in maintenance mode, unless a request that could change that got no confirmation.
    pub(crate) maintenance: BTreeMap<usize, bool>,
}

impl User {
    /// Chooses a random request.
    pub(crate) fn choose_request(&mut self, rng: &mut Rng) -> (usize, UserRequest) {
        let stack = rng.index(STACKS.len());
        let versions = self.changes.get(&stack).map_or(&[][..], Vec::as_slice);
        let expected = match versions {
            [] => None,
            // The user may expect an old version.
            all => rng.percent(30).then(|| all[rng.index(all.len())]),
        };
        let web = u32::try_from(rng.range(1, 5)).expect("small");
        let request = match rng.range(0, 12) {
            0..=5 => {
                let image = u8::try_from(rng.range(0, 3)).expect("small");
                let image = if rng.percent(20) {
                    MISSING_IMAGE
                } else {
                    image
                };
                UserRequest::Up {
                    web,
                    image,
                    force: rng.percent(10),
                    expected,
                }
            }
            6 => UserRequest::Down {
                volumes: rng.percent(50),
            },
            7 | 8 => UserRequest::Scale { web },
            9 => UserRequest::Restart,
            10 => UserRequest::Stop,
            _ => UserRequest::Start,
        };
        (stack, request)
    }

    /// Handles an answer. Returns an error if the answer breaks a rule.
    pub(crate) fn answered(
        &mut self,
        id: RequestId,
        result: &Result<Applied, Failure>,
    ) -> Result<(), String> {
        let Some(sent) = self.sent.take_if(|sent| sent.id == id) else {
            return Ok(());
        };
        let Ok(applied) = result else { return Ok(()) };
        if let Some(is_on) = sent.request.maintenance() {
            self.maintenance.insert(sent.stack, is_on);
        }
        let changes = self.changes.entry(sent.stack).or_default();
        if let UserRequest::Up {
            expected: Some(expected),
            ..
        } = sent.request
            && let Some(newer) = changes
                .iter()
                .find(|version| **version > expected && **version < applied.version)
        {
            return Err(format!(
                "a request that expected version {expected} was applied after version {newer} was confirmed"
            ));
        }
        // Other requests do not change the version that users see.
        if applied.changed
            && matches!(
                sent.request,
                UserRequest::Up { .. } | UserRequest::Down { .. }
            )
        {
            changes.push(applied.version);
        }
        if matches!(
            sent.request,
            UserRequest::Up { .. } | UserRequest::Down { .. }
        ) {
            self.goals.insert(sent.stack, sent.request);
        }
        Ok(())
    }
}

impl World {
    pub(crate) fn send_random_requests(&mut self) {
        if self.faults {
            let (stack, mut request) = self.user.choose_request(&mut self.rng);
            if self.setup.has_routes && self.rng.percent(25) {
                let is_on = self.rng.percent(70);
                request = UserRequest::Maintenance { is_on };
            }
            self.send_request(stack, request);
            self.within(6_000, Self::send_random_requests);
        }
    }

    /// Sends a request to the leader, unless the last one may still be answered.
    pub(crate) fn send_request(&mut self, stack: usize, request: UserRequest) {
        self.user
            .sent
            .take_if(|sent| self.managers[sent.leader.0].stops != sent.leader.1);
        if let Some((host, _)) = self.leader().filter(|_| self.user.sent.is_none()) {
            self.user.requests += 1;
            let (id, kind) = (
                RequestId(FIRST_ID + self.user.requests),
                change(stack, &request, self.setup.has_routes),
            );
            if request.maintenance().is_some() {
                self.user.maintenance.remove(&stack);
            }
            self.user.sent = Some(Sent {
                id,
                leader: (host, self.managers[host].stops),
                stack,
                request,
            });
            self.step_manager(host, Input::Request { id, kind });
        }
    }

    /// Creates one secret after the other, and repeats each request until it is acknowledged. A second effect would be refused.
    pub(crate) fn create_secrets(&mut self) {
        let number = self.checks.group.acknowledged + 1;
        let file = StoredFile {
            digest: "content".to_owned(),
            size: 0,
            created_at: self.now,
        };
        let mut kind = ChangeKind::SetResource(ResourceAction::CreateFile {
            key: format!("secret/{number}"),
            file,
        });
        if !self.has(Sabotage::NoRequestIds) {
            kind = ChangeKind::Once(number, Box::new(kind));
        }
        self.checks.group.acknowledged += u64::from(self.has(Sabotage::EarlyAnswers));
        self.request(RequestId(number), &kind);
        self.within(2_000, Self::create_secrets);
    }

    pub(crate) fn handle_answer(
        &mut self,
        host: usize,
        id: RequestId,
        result: &Result<Applied, Failure>,
    ) {
        if matches!(result, Err(Failure::Refused(Refusal::Stale { .. }))) {
            self.occurred.insert("a request is refused as stale");
        }
        if id.0 >= crate::runs::FIRST_REQUEST {
            self.controller_answers.insert(id, result.clone());
            return;
        }
        if id.0 >= FIRST_FORWARDED {
            let checked = self.answer_follower(host, id.0, result);
            return self.require(checked);
        }
        let (manager, before) = (&self.managers[host], self.checks.group.acknowledged);
        let (core, disk) = manager
            .core
            .as_ref()
            .zip(manager.disk.as_ref())
            .expect("a manager has answered");
        let mut checked = match id.0 {
            0 => Ok(()),
            FIRST_ID.. => self.user.answered(id, result),
            number => self.checks.group.answer(number, result, disk),
        };
        // The leader has committed another entry, so it had the chance to decide.
        if self.checks.group.acknowledged > before {
            let waits = if self.has(Sabotage::HiddenReasons) {
                &Default::default()
            } else {
                core.waits()
            };
            checked = self.checks.reasons.check(core.state(), waits);
            checked = checked.and(self.check_outages_are_listed());
        }
        self.require(checked);
    }
}

fn change(stack: usize, request: &UserRequest, has_routes: bool) -> ChangeKind {
    let name = StackName(STACKS[stack].to_owned());
    let web_key = ServiceKey::new(&name, "web");
    let stop_options = StopOptions::default();
    match request {
        UserRequest::Up {
            web,
            image,
            force,
            expected,
        } => {
            let spec = StackSpec::from_project(
                &project(stack, *web, *image, has_routes),
                &FileDigests::default(),
            );
            let spec = spec.expect("a valid project");
            let forced = spec.services.keys().filter(|_| *force).cloned().collect();
            let apply = ApplyStack {
                force_recreate: forced,
                expected: *expected,
                ..ApplyStack::new(spec)
            };
            ChangeKind::ApplyStack(Box::new(apply))
        }
        UserRequest::Down { volumes } => ChangeKind::RemoveStack {
            stack: name,
            volumes: *volumes,
            only: None,
            stop_options,
        },
        UserRequest::Scale { web } => ChangeKind::Scale {
            replicas: [(web_key, *web)].into(),
        },
        UserRequest::Restart => ChangeKind::SetRun {
            services: vec![web_key],
            action: RunAction::Restart(stop_options),
        },
        UserRequest::Stop => ChangeKind::SetRun {
            services: all(&name),
            action: RunAction::Stop(stop_options),
        },
        UserRequest::Start => ChangeKind::SetRun {
            services: all(&name),
            action: RunAction::Start,
        },
        UserRequest::Maintenance { is_on } => {
            let action = cluster::routes::Action::Maintenance(name, is_on.then(Default::default));
            ChangeKind::SetResource(ResourceAction::Routes(Box::new(action)))
        }
    }
}

fn all(stack: &StackName) -> Vec<ServiceKey> {
    ["seed", "store", "web", EXCLUSIVE]
        .map(|service| ServiceKey::new(stack, service))
        .into()
}

/// Returns a project with a store that has a volume and a health check, a job that fills it, web servers that wait for
/// both, and an exclusive service.
fn project(stack: usize, web: u32, image: u8, has_routes: bool) -> Project {
    let needs = |condition| json!({"condition": condition, "required": true});
    // Requests must succeed despite all faults, so a failure does not stop an update.
    let (order, delay, port) = [
        ("start-first", "0s", Some("8080")),
        ("stop-first", "1s", None),
    ][stack];
    let update =
        json!({"order": order, "delay": delay, "monitor": "1s", "failure_action": "continue"});
    // Routes, and with them the proxy, come and go with the versions.
    let host = format!("{}.test", STACKS[stack]);
    let route = match image {
        1 => json!({"host": host, "port": 80, "compress": true, "rate_limit": {"requests": 10}}),
        _ => json!(format!("{host}:80")),
    };
    let routes = Vec::from_iter((has_routes && image != 2).then_some(route));
    let services = json!({
        "store": {
            "image": "store", "restart": "always",
            "healthcheck": {"test": ["CMD", "check"], "interval": "1s", "retries": 3},
            "volumes": [{"type": "volume", "source": "data", "target": "/data"}],
            "deploy": {"placement": {"constraints": ["node.labels.disk==true"]}},
        },
        // A migration waits for its node, so it must be on one that returns.
        "seed": {
            "image": "job", "restart": "on-failure", "depends_on": {"store": needs("service_healthy")},
            "deploy": {"placement": {"constraints": ["node.labels.disk==true"]}},
        },
        "web": {
            "image": format!("web:{image}"), "restart": "always", "scale": web,
            "ports": [{"target": 80, "published": port}],
            "depends_on": {"seed": needs("service_completed_successfully"), "store": needs("service_healthy")},
            "deploy": {"update_config": update}, "x-routes": routes,
        },
        EXCLUSIVE: {"image": "writer", "restart": "always", "deploy": {"labels": {"orc.exclusive": "true"}}},
    });
    let project = json!({"name": STACKS[stack], "services": services, "volumes": {"data": {}}});
    serde_json::from_value(project).expect("a project")
}
