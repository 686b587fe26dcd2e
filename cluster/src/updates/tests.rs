//! Which updates are deployed. Services have no replicas, so they need no agents.

use super::*;
use crate::apply::fixtures::*;
use crate::jobs::{Action, Cause, JobKey, Target, UPDATE, Verdict};
use crate::{RevisionNote, RevisionOrigin, RolloutStep};

const DAY_MS: u64 = 86_400_000;

struct Shop {
    state: State,
    now: Timestamp,
}

fn shop() -> StackName {
    key("").stack
}

fn job(service: &str) -> JobKey {
    JobKey::new(&key(service), UPDATE)
}

fn applying(more: Value) -> Value {
    let mut service = json!({"x-update": {"schedule": "@daily", "action": "apply"}});
    (service.as_object_mut().unwrap()).extend(more.as_object().unwrap().clone());
    service
}

impl Shop {
    /// Runs services whose tag `app:1` has pointed to the image `a`.
    fn new(mut services: Value) -> Self {
        let mut shop = Self {
            state: State::new(),
            now: Timestamp(DAY_MS),
        };
        let target = Target {
            location: "/vault".to_owned(),
            digest: "0".repeat(64),
        };
        shop.act(Action::Target("vault".to_owned(), Some(target)));
        for service in services.as_object_mut().unwrap().values_mut() {
            (service["image"], service["scale"]) = (json!("app:1"), json!(0));
        }
        let mut first =
            request(json!({"name": "shop", "services": services, "volumes": {"data": {}}}));
        for spec in first.spec.services.values_mut() {
            Arc::make_mut(spec).image_id = Some("a".into());
        }
        shop.change(ChangeKind::ApplyStack(Box::new(first)));
        shop.succeed();
        shop
    }

    fn change(&mut self, kind: ChangeKind) {
        self.state.apply(Change { at: self.now, kind }).unwrap();
    }

    fn act(&mut self, action: Action) {
        self.change(ChangeKind::SetResource(ResourceAction::Jobs(Box::new(
            action,
        ))));
    }

    fn history(&self) -> &History {
        &self.state.histories[&shop()]
    }

    fn revision(&self) -> u64 {
        self.history().newest().unwrap().number
    }

    fn succeed(&mut self) {
        let (stack, revision) = (shop(), self.revision());
        self.change(ChangeKind::FinishRollout { stack, revision });
    }

    /// Fails the newest revision, whose rollback then succeeds.
    fn fail(&mut self) {
        self.fail_rollout();
        self.succeed();
    }

    fn fail_rollout(&mut self) {
        let revision = self.revision();
        for step in [
            RolloutStep::Fail("exited".into()),
            RolloutStep::End { output: None },
        ] {
            let stack = shop();
            self.change(ChangeKind::FailRollout {
                stack,
                revision,
                step,
            });
        }
    }

    fn roll_back(&mut self) {
        let note = RevisionNote {
            origin: RevisionOrigin::Rollback,
            ..RevisionNote::default()
        };
        let target = self.history().rollback_target().unwrap();
        let request = self.history().restore(&shop(), target, note);
        self.change(ChangeKind::ApplyStack(Box::new(request)));
        self.succeed();
    }

    /// Runs the job of `web`, which finds an image. Returns the services that it updates, or why it updates none.
    fn finds(&mut self, id: &str, digest: &str) -> String {
        let job = job("web");
        self.act(Action::Start(job.clone(), Cause::Command));
        let number = self.state.jobs[&job].count;
        let image = TaggedImage {
            id: id.to_owned(),
            digest: digest.to_owned(),
            ..TaggedImage::default()
        };
        let tags = [("app:1".to_owned(), image)].into();
        self.act(Action::RecordTags {
            job: job.clone(),
            number,
            tags,
        });
        let pending = self.state.pending_updates(&shop(), self.now);
        let mut result = String::from_iter(
            pending
                .iter()
                .flat_map(|it| &it.hold)
                .map(|it| format!("{it:?}")),
        );
        if let Some(request) = self.state.due_update(&job.service, self.now) {
            result = request.services.join(" ");
            self.act(Action::DeployUpdate {
                job: job.clone(),
                number,
                revision: self.revision(),
                replacements: request.update.unwrap().replacements,
                images: BTreeMap::new(),
            });
            assert_eq!(self.image(), id);
        }
        self.act(Action::Finish(
            job,
            number,
            Verdict::Succeeded,
            String::new(),
        ));
        result
    }

    fn image(&self) -> String {
        let service = self.state.service(&key("web")).unwrap();
        service.spec.image_id.clone().unwrap().into()
    }
}

#[test]
fn an_update_is_deployed_only_where_it_is_requested_and_safe() {
    let mount = |is_read_only| json!([{"type": "volume", "source": "data", "target": "/data", "read_only": is_read_only}]);
    let backup = |before_update| json!({"to": "vault", "schedule": "@daily", "before_update": before_update});
    let (plain, notifying) = (
        applying(json!({})),
        json!({"x-update": {"schedule": "@daily"}}),
    );
    let awaits = |condition| applying(json!({"depends_on": {"other": {"condition": condition}}}));
    for (services, expected) in [
        (json!({"web": plain}), "web"),
        (json!({"web": notifying}), "NotRequested"),
        (json!({"web": plain, "other": plain}), "other web"),
        (json!({"web": plain, "other": notifying}), "web"),
        (
            json!({"web": awaits("service_started"), "other": {}}),
            "web",
        ),
        (
            json!({"web": awaits("service_completed_successfully"), "other": {}}),
            "other web",
        ),
        (
            json!({"web": applying(json!({"volumes": mount(true)}))}),
            "web",
        ),
        (
            json!({"web": applying(json!({"volumes": mount(false)}))}),
            "Unsaved(\"web\")",
        ),
        (
            json!({"web": plain, "other": applying(json!({"volumes": mount(false)}))}),
            "Unsaved(\"other\")",
        ),
        (
            json!({"web": applying(json!({"volumes": mount(false), "x-backup": backup(false)}))}),
            "Unsaved(\"web\")",
        ),
        (
            json!({"web": applying(json!({"volumes": mount(false), "x-backup": backup(true)}))}),
            "web",
        ),
    ] {
        let mut shop = Shop::new(services.clone());
        assert_eq!(shop.finds("a", "1"), "", "{services}");
        assert_eq!(shop.finds("b", "2"), expected, "{services}");
    }
}

#[test]
fn only_a_new_image_restarts_the_minimum_age() {
    let rule = json!({"schedule": "@daily", "action": "apply", "min_age": "2d"});
    let mut shop = Shop::new(json!({"web": {"x-update": rule}}));
    for (id, digest, days_left) in [("b", "2", 2), ("c", "3", 2), ("c", "4", 1)] {
        assert_eq!(
            shop.finds(id, digest),
            format!("TooNew({})", days_left * DAY_MS)
        );
        shop.now = shop.now.plus_ms(DAY_MS);
    }
    assert_eq!(shop.finds("c", "4"), "web");
}

#[test]
fn a_rejected_image_is_never_tried_again() {
    let mut shop = Shop::new(json!({"web": applying(json!({}))}));
    shop.finds("b", "2");
    shop.fail();
    assert_eq!(
        (shop.image(), shop.finds("b", "3")),
        ("a".into(), "Rejected".into())
    );
    // These push its revision out of the history.
    for number in 0..=crate::limits::REVISIONS {
        assert_eq!(
            shop.finds(&format!("c{number}"), &format!("4{number}")),
            "web"
        );
        shop.succeed();
    }
    assert_eq!(shop.finds("b", "2"), "Rejected");
}

#[test]
fn the_next_image_may_repair_a_failed_rollback_but_not_a_failed_change_of_a_user() {
    let mut shop = Shop::new(json!({"web": applying(json!({}))}));
    shop.finds("b", "2");
    shop.fail_rollout();
    shop.fail_rollout();
    assert_eq!(shop.finds("c", "3"), "web");
    shop.succeed();

    let mut typed = ApplyStack::new(shop.state.running_spec(&self::shop()));
    for spec in typed.spec.services.values_mut() {
        Arc::make_mut(spec).image_id = Some("d".into());
    }
    typed.rollout = Some(RolloutPolicy::default());
    shop.change(ChangeKind::ApplyStack(Box::new(typed)));
    shop.fail_rollout();
    assert_eq!(shop.finds("e", "5"), "Unsettled(\"at a failed release\")");
}

#[test]
fn a_manual_rollback_holds_until_a_user_deploys_another_image() {
    let mut shop = Shop::new(json!({"web": applying(json!({}))}));
    shop.finds("b", "2");
    shop.succeed();
    shop.roll_back();
    assert_eq!(shop.finds("b", "2"), "Rejected");
    assert_eq!(shop.finds("c", "3"), "RolledBack(\"web\")");
    let mut typed = ApplyStack::new(shop.state.running_spec(&self::shop()));
    for spec in typed.spec.services.values_mut() {
        Arc::make_mut(spec).image_id = Some("c".into());
    }
    shop.change(ChangeKind::ApplyStack(Box::new(typed)));
    shop.succeed();
    assert_eq!(shop.finds("d", "4"), "web");
}

#[test]
fn a_service_that_only_notifies_stays_outdated_beside_a_held_one() {
    let notifying = json!({"x-update": {"schedule": "@daily"}});
    let aging = json!({"x-update": {"schedule": "@daily", "action": "apply", "min_age": "1s"}});
    let mut shop = Shop::new(json!({"web": notifying, "other": aging}));
    assert_eq!(shop.finds("b", "2"), "TooNew(1000)NotRequested");
}

#[test]
fn a_stopped_service_is_not_updated() {
    let mut shop = Shop::new(json!({"web": applying(json!({}))}));
    shop.change(ChangeKind::SetRun {
        services: vec![key("web")],
        action: RunAction::Stop(StopOptions::default()),
    });
    assert_eq!(shop.finds("b", "2"), "Stopped(\"web\")");
}

#[test]
fn an_update_waits_for_the_end_of_maintenance() {
    let mut shop = Shop::new(json!({"web": applying(json!({}))}));
    for (mode, expected) in [
        (
            Some(crate::routes::Maintenance::default()),
            "Unsettled(\"in maintenance mode\")",
        ),
        (None, "web"),
    ] {
        shop.state
            .stacks
            .get_mut(&self::shop())
            .unwrap()
            .maintenance = mode;
        assert_eq!(shop.finds("b", "2"), expected);
    }
}

#[test]
fn a_base_stays_current_while_its_own_platform_is_unchanged() {
    let tagged = TaggedImage {
        id: "b".to_owned(),
        digest: "3".to_owned(),
        earlier_digests: vec!["2".to_owned()],
        ..TaggedImage::default()
    };
    for (usage, image, is_current) in [
        (Usage::Base, "app:1@2", true),
        (Usage::Base, "app:1@1", false),
        (Usage::Main, "app:1@2", false),
        (Usage::Main, "app:1@3", true),
        (Usage::Main, "b", true),
    ] {
        let deployed = DeployedImage {
            service: "web".to_owned(),
            usage,
            name: "app:1".to_owned(),
            image: image.into(),
        };
        assert_eq!(deployed.is(&tagged), is_current, "{usage:?} {image}");
    }
}
