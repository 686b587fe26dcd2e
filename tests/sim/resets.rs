//! Resets the disk of the only manager to a snapshot, while the workers run containers that are newer.

use std::collections::BTreeSet;

use cluster::problems::Kind;
use cluster::{Change, ChangeKind, ManagersAction, TaskId};
use manager::core::Input;

use crate::check::Violation;
use crate::phases::REQUEST_MS;
use crate::sabotage::Sabotage;
use crate::user::UserRequest;
use crate::world::{Setup, World, node_of};

impl World {
    fn deploy_image(&mut self, image: u8) -> Result<(), Violation> {
        let web = 1 + self.rng.range(0, 4) as u32;
        self.fulfil(&UserRequest::Up {
            web,
            image,
            force: false,
            expected: None,
        })
    }

    fn containers_on_workers(&self) -> BTreeSet<TaskId> {
        let workers = self.agents.iter().skip(1);
        workers
            .flat_map(|agent| agent.machine.containers.keys().copied())
            .collect()
    }

    /// Lets the manager issue this number of versions before a worker reaches it.
    fn change_alone(&mut self, count: u64) -> Result<(), Violation> {
        for host in 1..self.agents.len() {
            self.cuts.insert((host, 0));
        }
        self.converge(REQUEST_MS, |world| world.leader_state().map(drop))?;
        for number in 0..count {
            let action = ManagersAction::SetElection(1_000 + number);
            self.submit(&ChangeKind::Managers(action));
        }
        self.run_for(500)?;
        self.cuts.clear();
        Ok(())
    }

    /// Runs `orc cluster recover`.
    fn recover_manager(&mut self) -> Result<(), Violation> {
        let mut state = self.leader_state()?.clone();
        let kind = ChangeKind::Managers(ManagersAction::Recover(node_of(0)));
        let recovered = state.apply(Change { at: self.now, kind });
        recovered.map_err(|refusal| refusal.to_string())?;
        state.make_epoch_unique(self.now, node_of(0));
        self.step_manager(0, Input::RestartAlone(Box::new(state)));
        Ok(())
    }
}

fn reset_manager(seed: u64, sabotage: Option<Sabotage>) -> Result<(), Violation> {
    let mut world = World::new(
        seed,
        Setup {
            sabotage,
            ..Setup::SMALL
        },
    );
    world.deploy_image(1)?;
    let snapshot = world.managers[0].disk.clone();
    if world.rng.percent(50) {
        world.kill_engine(0, 1_000);
    }
    world.deploy_image(2)?;
    let newer = world.containers_on_workers();

    world.checks.only_manager_was_reset = true;
    for host in 0..world.agents.len() {
        if host == 0 || world.rng.percent(30) {
            world.kill_engine(host, 1_000);
        }
    }
    world.managers[0].disk = snapshot;
    // In half of the runs, its version overtakes the last one that the workers have seen.
    world.change_alone(seed % 2 * world.checks.version.0)?;
    world.run_for(15_000)?;
    if !world.containers_on_workers().is_superset(&newer) {
        return Err("a worker has removed a container for a manager that was reset".to_owned());
    }
    let mut problems = world.problems();
    problems.retain(|problem| problem.kind == Kind::NodeDown);
    if !problems
        .iter()
        .any(|problem| problem.hint.contains("orc cluster recover"))
    {
        return Err(format!("no problem names the reset: {problems:?}"));
    }

    world.recover_manager()?;
    world.deploy_image(7)
}

#[test]
#[ignore = "slow"]
fn workers_keep_their_containers_until_a_manager_that_was_reset_is_recovered() {
    crate::run_seeds(1, |seed| reset_manager(seed, None));
    let caught = reset_manager(0, Some(Sabotage::HiddenPositions));
    assert!(
        caught
            .as_ref()
            .is_err_and(|why| why.contains("has removed a container")),
        "{caught:?}"
    );
}
