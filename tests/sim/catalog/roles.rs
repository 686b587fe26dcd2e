//! Checks that no request of a user with the role `deploy` leads to a privileged container, even if it breaks all
//! earlier releases.

use cluster::ChangeKind;
use cluster::access::{Action, Credential, Role, User};
use serde_json::json;

use super::{App, Kind, MINUTE_MS, request};
use crate::check::Violation;
use crate::sabotage::Sabotage;
use crate::world::World;

pub(super) fn run(seed: u64, sabotage: Option<Sabotage>) -> Result<(), Violation> {
    let mut world = World::quiet(seed, 1, sabotage)?;
    let rights = User {
        roles: [("shop".to_owned(), Role::Deploy)].into(),
        ..User::default()
    };
    let user = "ci".to_owned();
    world.submit(&ChangeKind::Access(Box::new(Action::Grant {
        user,
        rights,
    })));
    let release = |number: u8| {
        let image = App {
            kind: Kind::Steady,
            ms: 0,
        }
        .image(number);
        request(&json!({"app": {"image": image, "privileged": number == 1}}))
    };
    for number in 1..=world.rng.choose(&[2, 3]) {
        let mut of_admin = release(number);
        of_admin.rollout.take_if(|_| world.rng.percent(50));
        world.deploy_shop(of_admin)?;
        let pause_ms = world.rng.range(15_000, 80_000);
        world.run_for(pause_ms)?;
    }
    // The user tries until the request is admitted.
    world.converge(2 * MINUTE_MS, |world| {
        let mut of_user = release(4);
        let state = world.leader_state()?;
        let caller = state
            .authenticate(&Credential::Name("ci".into()), world.now)
            .expect("a user");
        if !world.has(Sabotage::UncheckedRollbacks) {
            let admitted =
                state.admit_stack(&caller, caller.limited().expect("no admin"), &mut of_user);
            if let Some(change) = admitted.map_err(|refusal| refusal.to_string())?.change {
                world.submit(&ChangeKind::Access(Box::new(change)));
            }
        }
        world.deploy_shop(of_user)
    })?;
    world.break_app();
    for _ in 0..120 {
        world.run_for(1_000)?;
        if world
            .leader_state()?
            .tasks
            .values()
            .any(|task| task.spec.compose.privileged)
        {
            return Err("a user's request has led to a privileged container".to_owned());
        }
    }
    let newest = world
        .shop_history()
        .and_then(|history| history.newest()?.note.failure.as_ref());
    newest
        .map(drop)
        .ok_or_else(|| "the user's release was not rolled back".to_owned())
}

#[test]
fn no_rollback_gives_a_user_a_privileged_container() {
    crate::run_seeds(1, |seed| run(seed, None));
}
