//! The course of a run.
//!
//! 1. *Safety*: anything may fail while a user sends requests. Checks follow every step, as in all later phases.
//! 2. *Liveness*: a quorum and most nodes are healed. The rest stays broken forever.
//! 3. Only managers fail. No container may start or stop.
//! 4. Another node is lost forever, and its tasks move.
//! 5. `down` leaves nothing.

use std::collections::BTreeMap;

use cluster::{Availability, NodeState, State, Timestamp};

use crate::check::{Violation, check_stacks};
use crate::faults::{self, MANAGER_FAULTS};
use crate::user::{DISK_HOSTS, STACKS, UserRequest};
use crate::world::{World, host_of, node_of};

/// The duration of the first phase, in milliseconds.
pub(crate) const FAULTS_MS: u64 = 60_000;
/// The time in which the cluster must converge.
const CONVERGE_MS: u64 = 30_000;
/// The time for a request. It may meet a back-off of 60 s, a lease, and containers that ignore their stop signal.
pub(crate) const REQUEST_MS: u64 = 150_000;
const FOREVER: Timestamp = Timestamp(u64::MAX);

impl World {
    pub(crate) fn run(&mut self) -> Result<(), Violation> {
        let (setup, result) = (self.setup, self.run_phases());
        result.map_err(|why| {
            format!(
                "at {} ms: {why}\n  {setup:?}",
                self.now.ms_since(Self::START)
            )
        })
    }

    fn run_phases(&mut self) -> Result<(), Violation> {
        self.start_faults();
        self.run_for(FAULTS_MS)?;

        self.break_minority();
        self.heal()?;
        let web = 1 + self.rng.range(0, 4) as u32;
        self.fulfil(&UserRequest::Up {
            web,
            image: 7,
            force: false,
            expected: None,
        })?;

        self.converge(CONVERGE_MS, Self::check_spare_images)?;
        self.converge(REQUEST_MS, Self::check_no_problems)?;

        self.checks.must_stay = true;
        for _ in 0..3 {
            self.inject(&MANAGER_FAULTS);
            self.run_for(3_000)?;
        }
        self.converge(CONVERGE_MS, Self::check_stacks)?;
        self.checks.must_stay = false;

        // An exclusive task would first wait for its lease.
        let has_plain_tasks = |host: &usize| {
            let mut containers = self.agents[*host].machine.containers.values();
            containers.len() > 0 && containers.all(|container| container.config.leased.is_none())
        };
        if let Some(host) = self.expendable_workers().find(has_plain_tasks) {
            self.break_forever(host);
            self.converge(CONVERGE_MS, Self::check_stacks)?;
        }

        self.fulfil(&UserRequest::Down { volumes: true })?;
        self.check_nothing_left()
    }

    pub(crate) fn start_faults(&mut self) {
        self.faults = true;
        self.create_secrets();
        self.later(100, Self::send_random_requests);
        self.later(2_000, faults::inject_at_random);
    }

    /// Breaks the workers that are offline now, and as many voters as the group can lose, the leader first.
    fn break_minority(&mut self) {
        let mut voters = self.redundant_voters().unwrap_or_default();
        voters.sort_by_key(|host| self.managers[*host].as_leader().is_none());
        let offline = self
            .expendable_workers()
            .filter(|host| self.agents[*host].offline_until > self.now);
        for host in Vec::from_iter(offline.chain(voters[..voters.len() / 2].iter().copied())) {
            self.break_forever(host);
        }
    }

    fn expendable_workers(&self) -> impl Iterator<Item = usize> + use<> {
        let workers =
            (self.managers.len()..self.agents.len()).filter(|host| !DISK_HOSTS.contains(host));
        Vec::from_iter(workers.filter(|host| !self.is_broken(*host))).into_iter()
    }

    pub(crate) fn break_forever(&mut self, host: usize) {
        self.occurred.insert(if host < self.managers.len() {
            "a voter is lost forever"
        } else {
            "a worker is lost forever"
        });
        self.agents[host].offline_until = FOREVER;
    }

    pub(crate) fn is_broken(&self, host: usize) -> bool {
        self.agents[host].offline_until == FOREVER
    }

    /// Ends all faults, except on broken hosts. Waits until the cluster accepts requests and knows which nodes work.
    pub(crate) fn heal(&mut self) -> Result<(), Violation> {
        self.faults = false;
        self.cuts.clear();
        for host in 0..self.agents.len() {
            if !self.is_broken(host) {
                self.agents[host].offline_until = self.now;
                self.start_engine(host);
                self.set_full(host, false);
            }
        }
        let before = self.checks.group.acknowledged;
        self.converge(CONVERGE_MS, |world| {
            let nodes = world.leader_state()?.nodes.values();
            let closed = nodes.filter(|node| node.member.availability != Availability::Active);
            if let Some(node) = closed.map(|node| node.id).next() {
                world.set_availability(host_of(node.0), Availability::Active);
                return Err(format!("node {node} is not active"));
            }
            world.check_nodes()?;
            let works =
                world.checks.group.acknowledged > before + 1 && world.complete_voters().is_some();
            works.then_some(()).ok_or_else(|| world.describe_group())
        })
    }

    /// Sends a request for each stack until it is confirmed, and waits for its effect.
    pub(crate) fn fulfil(&mut self, request: &UserRequest) -> Result<(), Violation> {
        self.user.goals.clear();
        self.converge(REQUEST_MS, |world| {
            match (0..STACKS.len()).find(|stack| world.user.goals.get(stack) != Some(request)) {
                Some(stack) => {
                    world.send_request(stack, request.clone());
                    Err(format!("a request was not confirmed: {request:?}"))
                }
                None => world.check_stacks(),
            }
        })
    }

    /// Runs until a condition holds.
    pub(crate) fn converge(
        &mut self,
        limit_ms: u64,
        check: impl Fn(&mut Self) -> Result<(), String>,
    ) -> Result<(), Violation> {
        let deadline = self.now.plus_ms(limit_ms);
        while let Err(why) = check(self) {
            if self.now >= deadline {
                return Err(format!("not converged after {limit_ms} ms: {why}"));
            }
            self.run_for(200)?;
        }
        Ok(())
    }

    pub(crate) fn leader_state(&self) -> Result<&State, String> {
        self.leader()
            .map(|(_, core)| core.state())
            .ok_or_else(|| self.describe_group())
    }

    fn describe_group(&self) -> String {
        let cores = self.managers.iter().map(|host| host.core.as_ref());
        let views: Vec<_> = cores
            .map(|core| core.map(|core| (core.leader(), core.applied(), core.members())))
            .collect();
        format!("the managers make no progress: {views:x?}")
    }

    fn check_nodes(&self) -> Result<(), String> {
        for node in self.leader_state()?.nodes.values() {
            match (self.is_broken(host_of(node.id.0)), node.state) {
                (true, NodeState::Down { .. }) | (false, NodeState::Ready) => {}
                (_, state) => return Err(format!("node {} is {state:?}", node.id)),
            }
        }
        Ok(())
    }

    pub(crate) fn check_stacks(&mut self) -> Result<(), String> {
        self.check_nodes()?;
        let working = self
            .agents
            .iter()
            .enumerate()
            .filter(|(host, _)| !self.is_broken(*host));
        let plans = (working.clone()).map(|(host, agent)| (node_of(host), &*agent.routes));
        crate::check::check_routes(self.leader_state()?, plans, &self.user.maintenance)?;
        let machines: BTreeMap<_, _> = working
            .map(|(host, agent)| (node_of(host), &agent.machine))
            .collect();
        check_stacks(self.leader_state()?, &machines, &self.user.goals)
    }

    pub(crate) fn check_nothing_left(&self) -> Result<(), Violation> {
        let state = self.leader_state()?;
        let objects =
            state.stacks.len() + state.tasks.len() + state.networks.len() + state.volumes.len();
        // The lookup tables hold the addresses in use.
        if objects > 0 || !state.has_exact_lookup() {
            return Err(format!(
                "after `down -v` the state is not empty: {:?} {:?}",
                state.networks, state.volumes
            ));
        }
        for (host, agent) in self
            .agents
            .iter()
            .enumerate()
            .filter(|(host, _)| !self.is_broken(*host))
        {
            if !agent.machine.is_empty() || !agent.machine.volumes.is_empty() {
                return Err(format!(
                    "after `down -v` host {host} has {:?} {:?}",
                    agent.machine.bridges, agent.machine.volumes
                ));
            }
        }
        Ok(())
    }
}
