//! Finds the tasks that would be placed on another node if they were created now.

use cluster::view::Move;
use cluster::{Demand, NodeId, Service, ServiceKey, State, Task, Timestamp};

use super::{Predecessor, choose, pins, placement};
use crate::decide::Round;

/// Returns the moves that spread the tasks over the nodes again. Tasks that are bound to a node or to other services
/// stay.
#[must_use]
pub fn rebalance(state: &State) -> Vec<Move> {
    let mut round = Round::new(state, Timestamp::default());
    let services = state.services();
    let moves = services.flat_map(|(key, service)| moves_of(&mut round, &key, service, true));
    moves.collect()
}

/// Returns the moves that spread a service's replicas again after it has shrunk. It loses its highest numbers, wherever
/// they run.
pub(crate) fn spread_again(state: &State, key: &ServiceKey, service: &Service) -> Vec<Move> {
    moves_of(
        &mut Round::new(state, Timestamp::default()),
        key,
        service,
        false,
    )
}

/// `evens_load` also moves a task to a node with fewer tasks of other services.
fn moves_of(
    round: &mut Round<'_>,
    key: &ServiceKey,
    service: &Service,
    evens_load: bool,
) -> Vec<Move> {
    let (state, spec, mut moves) = (round.state, &service.spec, Vec::new());
    let stays = spec.is_global() || spec.is_job() || spec.one_off.is_some();
    // An exclusive task would have to stop before its successor starts.
    if stays || state.is_exclusive(service) || pins::group(state, key, service).len() > 1 {
        return moves;
    }
    let is_movable =
        |task: &&Task| service.is_current(task) && task.is_ready() && state.is_up(task.node);
    let mut tasks: Vec<&Task> = state.tasks_of(key).filter(is_movable).collect();
    // Each move changes which node is the fullest.
    while let Some(fullest) = (0..tasks.len()).max_by_key(|index| {
        let task = tasks[*index];
        (load(round, key, service, task.node), task.slot)
    }) {
        let task = tasks.swap_remove(fullest);
        match plan_move(round, service, task, evens_load) {
            None if !evens_load && pins::slot_pin(round, key, service, task.slot).is_none() => {
                break;
            }
            planned => moves.extend(planned),
        }
    }
    moves
}

/// Returns the number of a service's tasks on a node, and that of all tasks.
fn load(
    round: &mut Round<'_>,
    key: &ServiceKey,
    service: &Service,
    node: NodeId,
) -> (usize, usize) {
    let (placement, load) = placement(round, key, service);
    (placement.ranking.replicas_on(node), load.of(node).tasks)
}

/// Plans to move a task, if its node has more work even without it than the best other node.
fn plan_move(
    round: &mut Round<'_>,
    service: &Service,
    task: &Task,
    evens_load: bool,
) -> Option<Move> {
    let key = &task.service;
    let to = choose(round, key, service, (task.slot, Predecessor::Stops(task))).ok()?;
    let (here, there) = (
        load(round, key, service, task.node),
        load(round, key, service, to),
    );
    let (more, what, fewer) = if here.0 > there.0 + 1 {
        (here.0, format!("replicas of {}", key.service), there.0)
    } else if evens_load && here.0 > there.0 && here.1 > there.1 + 1 {
        (here.1, "tasks".to_owned(), there.1)
    } else {
        return None;
    };
    let ((placement, load), demand) = (placement(round, key, service), Demand::of(&task.spec));
    placement.ranking.count(load, task.node, &demand, -1);
    placement.ranking.count(load, to, &demand, 1);
    let fewer = if fewer == 0 {
        "none".to_owned()
    } else {
        fewer.to_string()
    };
    let (source, target) = (round.name_of(task.node), round.name_of(to));
    let reason = format!("{source} runs {more} {what}, {target} {fewer}");
    Some(Move {
        task: task.id,
        to,
        reason,
    })
}
