//! A registry publishes good and broken images for services with `x-update`, while leaders fail.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use cluster::updates::{PendingUpdate, TaggedImage};
use cluster::{
    ApplyStack, ChangeKind, FileDigests, RevisionOrigin, Rollout, ServiceKey, StackName, StackSpec,
    State, Timestamp,
};
use controllers::jobs::core::{Reply, RunError};
use serde_json::json;

use crate::check::Violation;
use crate::phases::FAULTS_MS;
use crate::runs::JobDriver;
use crate::world::{Setup, World};

/// The time of day passes this much faster, so that each second has a check.
const SPEED: u64 = 60;
const LOOK_MS: u64 = 200;
const FIRST: &str = "sha256:good-0";

/// One tag, which all services use.
#[derive(Default)]
pub(crate) struct Registry {
    id: String,
    refuses_login: bool,
}

impl Registry {
    pub(crate) fn check(&self) -> Result<Reply, RunError> {
        let image = TaggedImage {
            id: self.id.clone(),
            digest: format!("{}-index", self.id),
            ..TaggedImage::default()
        };
        let tags = BTreeMap::from([("app:1".to_owned(), image)]);
        match self.refuses_login {
            true => Err("access denied".to_owned().into()),
            false => Ok(Reply::Checked { tags }),
        }
    }
}

fn stack() -> StackName {
    StackName("patched".to_owned())
}

fn request() -> ChangeKind {
    let service = |action: &str| {
        json!({
            "image": "app:1", "restart": "always", "deploy": {"update_config": {"monitor": "10s"}},
            "x-update": {"schedule": "* * * * *", "action": action, "timeout": "20s"},
        })
    };
    let services =
        json!({"web": service("apply"), "worker": service("apply"), "admin": service("notify")});
    let project = serde_json::from_value(json!({"name": stack(), "services": services}));
    let spec = StackSpec::from_project(&project.expect("a project"), &FileDigests::default());
    let mut request = ApplyStack::new(spec.expect("a valid project"));
    for spec in request.spec.services.values_mut() {
        Arc::make_mut(spec).image_id = Some(FIRST.into());
    }
    ChangeKind::ApplyStack(Box::new(request))
}

fn image_of(state: &State, service: &str) -> String {
    let service = state.service(&ServiceKey::new(&stack(), service));
    let image = service.and_then(|service| service.spec.image_id.clone());
    image.map(String::from).unwrap_or_default()
}

/// Returns the number of rollbacks, unless an image was deployed again after one, or a crashing one has passed its watch.
fn check_history(state: &State) -> Result<usize, Violation> {
    let mut left = BTreeSet::new();
    let Some(history) = state.histories.get(&stack()) else {
        return Ok(0);
    };
    for revision in &history.revisions {
        let [web, worker, admin] = ["web", "worker", "admin"].map(|name| {
            let image = revision.services[name].image.clone();
            image.map(String::from).unwrap_or_default()
        });
        let is_repeated = revision.note.origin != RevisionOrigin::Rollback && left.contains(&web);
        if is_repeated || web != worker || admin != FIRST {
            return Err(format!(
                "r{} has {web}, {worker} and {admin}",
                revision.number
            ));
        }
        let has_passed = revision.rollout == Rollout::Succeeded && !history.is_watched(revision);
        if has_passed && web.contains("crashing") {
            return Err(format!("r{} has succeeded with {web}", revision.number));
        }
        left.extend(matches!(revision.rollout, Rollout::RolledBack(_)).then_some(web));
    }
    Ok(left.len())
}

impl World {
    fn run_updates(&mut self, ms: u64, driver: &mut JobDriver) -> Result<(), Violation> {
        for _ in 0..ms / LOOK_MS {
            self.run_for(LOOK_MS)?;
            if self.faults && self.rng.percent(2) {
                let kind = self.rng.choose(&["good", "crashing"]);
                driver.registry.id = format!("sha256:{kind}-{}", self.rng.range(1, 3));
                driver.registry.refuses_login = self.rng.percent(20);
            }
            for host in 0..self.managers.len() {
                if let Some(core) = self.managers[host].as_leader() {
                    check_history(core.state())?;
                }
                let now = Self::START.0 + self.now.ms_since(Self::START) * SPEED;
                driver.round(self, host, Timestamp(now));
            }
        }
        Ok(())
    }

    /// Publishes an image, and waits until the stack has come to rest with the expected one.
    fn publish(
        &mut self,
        driver: &mut JobDriver,
        id: &str,
        expected: &str,
    ) -> Result<(), Violation> {
        driver.registry = Registry {
            id: id.to_owned(),
            refuses_login: false,
        };
        for _ in 0..300 {
            self.run_updates(2_000, driver)?;
            let state = self.leader_state()?;
            let record = &state.histories[&stack()].updates;
            let is_known = record
                .tags
                .values()
                .any(|image| image.id == id && (id == expected || record.is_rejected(image)));
            if is_known && !state.is_deploying(&stack()) && image_of(state, "web") == expected {
                return Ok(());
            }
        }
        let state = self.leader_state()?;
        let revisions = state.histories[&stack()].revisions.iter().map(|revision| {
            let image = &revision.services["web"].image;
            format!("\nr{} {image:?} {:?}", revision.number, revision.rollout)
        });
        let now = state.changed_at;
        let pending = state.pending_updates(&stack(), now);
        let pending = Vec::from_iter(pending.iter().map(PendingUpdate::describe));
        Err(format!(
            "after {id}, `web` has {}: {pending:?}{}",
            image_of(state, "web"),
            String::from_iter(revisions)
        ))
    }
}

#[test]
fn only_good_images_stay_and_no_rejected_one_returns() {
    let rollbacks = crate::run_seeds(2, |seed| {
        let setup = Setup {
            managers: 3,
            ..Setup::SMALL
        };
        let (mut world, mut driver) = (World::new(seed, setup), JobDriver::default());
        world.converge(60_000, |world| {
            let history = world.leader_state()?.histories.get(&stack());
            match history.and_then(|history| history.last_success_before(2)) {
                Some(_) => Ok(()),
                None => {
                    world.submit(&request());
                    Err("the stack does not run".to_owned())
                }
            }
        })?;
        world.publish(&mut driver, FIRST, FIRST)?;
        world.start_faults();
        world.run_updates(FAULTS_MS, &mut driver)?;
        world.heal()?;
        world.publish(&mut driver, "sha256:good-8", "sha256:good-8")?;
        world.publish(&mut driver, "sha256:crashing-9", "sha256:good-8")?;
        world.publish(&mut driver, "sha256:good-10", "sha256:good-10")?;
        check_history(world.leader_state()?)
    });
    assert!(rollbacks.iter().all(|count| *count > 0), "{rollbacks:?}");
}
