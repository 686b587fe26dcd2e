//! Restores into a database whose replicas have their own data, with failing commands and a fault after each step.

use super::*;

fn replicated_release(version: u32) -> ChangeKind {
    release_edited(version, |services| {
        services["db"]["volumes"][0]["source"] = "replica".into();
        services["db"]["deploy"] =
            json!({"replicas": 3, "placement": {"max_replicas_per_node": 1}});
    })
}

impl Scenario {
    fn replicated(seed: u64, operation: Operation) -> Result<Self, Violation> {
        Self::with_releases(seed, operation, None, replicated_release)
    }

    /// Runs the operation, with a fault after some steps. Returns its result, and whether the fault has happened.
    fn run_again(
        &mut self,
        fault: Option<(Fault, u64)>,
    ) -> Result<(Verdict, String, bool), Violation> {
        let job = self.operation.job();
        let ended = |scenario: &Self| {
            let state = scenario.world.leader_state().ok()?;
            Some(state.jobs.get(&job).map_or(0, |job| job.history.len()))
        };
        let (before, first_step) = (ended(self), self.driver.steps);
        let request = self
            .operation
            .request(self.world.leader_state()?, NodeId(4));
        self.world.submit(&request);
        let mut is_interrupted = false;
        if let Some((fault, steps)) = fault {
            self.run_until("the step is reached", |scenario| {
                (scenario.driver.steps >= first_step + steps || ended(scenario) > before)
                    .then_some(())
            })?;
            let run = self.world.leader_state()?.jobs[&job].running.as_ref();
            if let Some(node) = run.map(|run| run.place.map_or(NodeId(4), |(_, node)| node)) {
                self.inject(fault, host_of(node.0));
                is_interrupted = true;
            }
        }
        self.run_until("the run ends", |scenario| {
            (ended(scenario) > before).then_some(())
        })?;
        let (verdict, detail) = self.result().ok_or("the run has no result")?;
        self.run_until("each service runs or has a listed problem", |scenario| {
            scenario.is_settled(verdict).then_some(())
        })?;
        Ok((verdict, detail, is_interrupted))
    }

    fn is_started(&self, name: &str) -> bool {
        let state = self.world.leader_state().expect("a leader");
        state.service(&service(name)).expect("it exists").run == RunState::Started
    }

    /// Returns `None` for the original data.
    fn content(&self) -> Option<Content> {
        self.driver.nodes.contents.get("db").copied()
    }
}

/// Returns whether the restore had so many steps.
fn restore_with_fault(
    seed: u64,
    failing_loads: u32,
    fault: (Fault, u64),
) -> Result<bool, Violation> {
    let mut scenario = Scenario::replicated(seed, Operation::Restore)?;
    scenario.driver.nodes.failing_loads = failing_loads;
    let (verdict, detail, is_interrupted) = scenario.run_again(Some(fault))?;
    let (content, has_clients) = (scenario.content(), scenario.is_started("app"));
    let is_truthful = match verdict {
        Verdict::Succeeded => content == Some(Content::Restored) && has_clients,
        _ if detail.contains("stays loaded") => content == Some(Content::Restored),
        _ if detail.contains("stay stopped") => !has_clients,
        _ => content.is_none() && has_clients,
    };
    match is_truthful && scenario.is_started("db") {
        true => Ok(is_interrupted),
        false => Err(format!(
            "{verdict}: {detail}; the data is {content:?}, and clients run: {has_clients}"
        )),
    }
}

#[test]
fn a_restore_in_place_says_which_data_it_leaves() {
    let faults = crate::run_seeds(2, |seed| {
        let mut faults = 0;
        for failing_loads in [0, 1] {
            for fault in [
                Fault::LeaderIsKilled,
                Fault::NodeIsCutOff,
                Fault::EngineRestarts,
            ] {
                for step in (1 + seed / 2 % STRIDE as u64..).step_by(STRIDE) {
                    let context = |why| {
                        format!(
                            "with {failing_loads} failing loads, and {fault:?} after step {step}: {why}"
                        )
                    };
                    if !restore_with_fault(seed, failing_loads, (fault, step)).map_err(context)? {
                        break;
                    }
                    faults += 1;
                }
            }
        }
        Ok(faults)
    });
    assert!(faults.iter().all(|count| *count >= 6), "{faults:?}");
}

#[test]
fn clients_stay_stopped_until_a_partial_dump_is_replaced() {
    let mut scenario = Scenario::replicated(1, Operation::Restore).unwrap();
    // First the previous data fails to load too. Then it loads, but is the part of a dump.
    for (failing_loads, expected) in [(2, "stay stopped"), (1, "back in place")] {
        scenario.driver.nodes.failing_loads = failing_loads;
        let (verdict, detail, _) = scenario.run_again(None).unwrap();
        assert!(
            verdict == Verdict::Failed && detail.contains(expected),
            "{detail}"
        );
        assert!(!scenario.is_started("app"));
    }
    let (verdict, detail, _) = scenario.run_again(None).unwrap();
    assert_eq!(verdict, Verdict::Succeeded, "{detail}");
    assert!(scenario.content() == Some(Content::Restored) && scenario.is_started("app"));
}

#[test]
fn a_replicated_database_is_saved_and_tested_without_touching_its_data() {
    for operation in [Operation::Backup, Operation::Verify] {
        let mut scenario = Scenario::replicated(1, operation).unwrap();
        let (verdict, detail, _) = scenario.run_again(None).unwrap();
        assert_eq!(
            (verdict, scenario.content()),
            (Verdict::Succeeded, None),
            "{detail}"
        );
    }
}
