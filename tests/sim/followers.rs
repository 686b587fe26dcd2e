//! Takes requests from a follower to the leader, as `manager/src/group/submit.rs` does.

use std::collections::BTreeSet;

use cluster::ChangeKind;
use manager::core::{Applied, Failure, Input, RequestId};

use crate::check::Violation;
use crate::mix::Kind;
use crate::world::{World, host_of};

/// The id of the first forwarded request.
pub(crate) const FIRST_FORWARDED: u64 = 1 << 48;
/// The time after which a request without an answer is repeated.
const REPEAT_MS: u64 = 700;
const ATTEMPTS: u64 = 8;
/// The time after which a follower has given up on a request.
pub(crate) const LONGEST_MS: u64 = ATTEMPTS * REPEAT_MS;

struct Forwarded {
    kind: ChangeKind,
    /// The host of the manager that has received the request.
    via: usize,
    is_answered: bool,
}

/// All forwarded requests, in the order of their ids.
#[derive(Default)]
pub(crate) struct Followers {
    requests: Vec<Forwarded>,
    /// The kinds of requests that had an effect through a follower.
    pub(crate) effective: BTreeSet<Kind>,
}

impl World {
    /// Gives a request to a follower. Without one, the leader gets it.
    pub(crate) fn forward(&mut self, kind: ChangeKind) {
        let (count, first) = (self.managers.len(), self.rng.index(self.managers.len()));
        let hosts = (first..count).chain(0..first);
        let running = hosts.filter(|host| self.managers[*host].core.is_some());
        if let Some(via) = running.min_by_key(|host| self.managers[*host].as_leader().is_some()) {
            self.followers.requests.push(Forwarded {
                kind,
                via,
                is_answered: false,
            });
            self.ask_leader(self.followers.requests.len() - 1, ATTEMPTS);
        }
    }

    fn ask_leader(&mut self, number: usize, attempts: u64) {
        let request = &self.followers.requests[number];
        if request.is_answered || attempts == 0 {
            return;
        }
        let (via, id) = (request.via, FIRST_FORWARDED + number as u64);
        let leader = self.managers[via].core.as_ref();
        let leader = leader.and_then(|core| core.leader()).map(host_of);
        if let Some(leader) = leader
            .filter(|leader| self.reaches(via, *leader) && self.is_old(via) == self.is_old(*leader))
        {
            let kind = ChangeKind::Once(id, Box::new(request.kind.clone()));
            let id = RequestId(id);
            self.within(10, move |world| {
                world.step_manager(leader, Input::Request { id, kind })
            });
        }
        self.later_in_manager(via, REPEAT_MS, move |world| {
            world.ask_leader(number, attempts - 1)
        });
    }

    /// Checks the answer of a leader, and takes it to the follower. It may get lost.
    pub(crate) fn answer_follower(
        &mut self,
        leader: usize,
        id: u64,
        result: &Result<Applied, Failure>,
    ) -> Result<(), Violation> {
        let result = match result {
            Ok(applied) => Ok(*applied),
            Err(Failure::Refused(refusal)) => Err(refusal.clone()),
            Err(_) => return Ok(()),
        };
        let number = (id - FIRST_FORWARDED) as usize;
        let via = self.followers.requests[number].via;
        let arrives = self.reaches(leader, via) && !(self.faults && self.rng.percent(10));
        let request = &mut self.followers.requests[number];
        request.is_answered |= arrives;
        let kind = Kind::of(&request.kind).expect("only requests are forwarded");
        if via != leader && result.as_ref().is_ok_and(|applied| applied.changed) {
            self.followers.effective.insert(kind);
        }
        let single = self.checks.single.as_ref().expect("it starts first");
        single.check_answer(id, self.managers[leader].recorder.run_of(id), &result)?;
        match result {
            Err(refusal) if kind == Kind::Rollback => {
                Err(format!("a rollback is refused: {refusal}"))
            }
            _ => Ok(()),
        }
    }
}
