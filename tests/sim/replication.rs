//! Runs in which the leader's rules differ from the others', or its changes never commit.

use cluster::{ApplyStack, ChangeKind, FileDigests, StackName, StackSpec};
use manager::core::Input;
use serde_json::json;

use crate::check::Violation;
use crate::rules::MARKED_TIME;
use crate::run_at_least;
use crate::world::{Setup, World};

const GROUP: Setup = Setup {
    managers: 3,
    ..Setup::SMALL
};

#[test]
fn a_leader_with_a_changed_rule_keeps_the_checksum_of_its_followers() {
    run_at_least(4, 1, |seed| {
        let mut world = World::new(
            seed,
            Setup {
                has_changed_rule: true,
                ..GROUP
            },
        );
        world.create_secrets();
        world.heal()?;
        // The first manager leads at the start, and then one with the usual rules.
        world.step_manager(0, Input::HandOver);
        world.run_for(10_000)?;
        world.converge(10_000, |world| {
            let cores = Vec::from_iter(world.managers.iter().flat_map(|host| &host.core));
            let agree = cores.len() == 3
                && cores
                    .iter()
                    .all(|core| core.checksum() == cores[0].checksum());
            let files = || cores[1].state().files.values();
            let marked = files()
                .filter(|file| file.created_at == MARKED_TIME)
                .count();
            match agree && 0 < marked && marked < files().count() {
                true => Ok(()),
                false => Err(format!("agree: {agree}, and {marked} secrets are marked")),
            }
        })
    });
}

#[test]
fn nobody_sees_the_change_of_a_leader_that_fails_before_the_commit() {
    run_at_least(4, 1, |seed| {
        let mut world = World::new(seed, GROUP);
        world.create_secrets();
        world.heal()?;
        world.converge(10_000, |world| match world.leader() {
            Some((_, leader)) if leader.is_settled() => Ok(()),
            _ => Err("the leader is busy".to_owned()),
        })?;
        let (leader, _) = world.leader().expect("a leader");
        // The workers still reach the leader.
        let others = (0..GROUP.managers).filter(|host| *host != leader);
        world
            .cuts
            .extend(others.flat_map(|host| [(leader, host), (host, leader)]));
        let proposals = world.proposals.len();
        world.submit(&deploy_ghost());
        assert_eq!(
            world.proposals.len(),
            proposals + 1,
            "the leader has run the change"
        );

        watch_for_ghost(&mut world, 300)?;
        world.kill_engine(leader, 1_000);
        watch_for_ghost(&mut world, 5_000)?;
        world.heal()?;
        watch_for_ghost(&mut world, 5_000)
    });
}

fn deploy_ghost() -> ChangeKind {
    let project = json!({"name": "ghost", "services": {"web": {"image": "web", "scale": 8}}});
    let project = serde_json::from_value(project).expect("a project");
    let spec = StackSpec::from_project(&project, &FileDigests::default()).expect("a spec");
    ChangeKind::ApplyStack(Box::new(ApplyStack::new(spec)))
}

fn watch_for_ghost(world: &mut World, ms: u64) -> Result<(), Violation> {
    for _ in 0..ms / 10 {
        world.run_for(10)?;
        let mut cores = world.managers.iter().flat_map(|host| &host.core);
        if cores.any(|core| core.state().stacks.contains_key(&StackName("ghost".into())))
            || world.agents.iter().any(|agent| !agent.machine.is_empty())
        {
            return Err("a change that is not committed has had an effect".to_owned());
        }
    }
    Ok(())
}
