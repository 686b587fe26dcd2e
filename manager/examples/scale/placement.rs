//! Measures the scheduler and the state without a log.

use std::time::Instant;

use cluster::{Change, ChangeKind, State, Timestamp};

use crate::{REPLICAS, TASKS_PER_NODE, fixtures, row};

/// Places the tasks for a cluster of this size on half of its nodes. Each task gets an address, too.
pub(crate) fn measure(size: usize) {
    let (nodes, tasks, at) = (size / 2, size * TASKS_PER_NODE, Timestamp(1));
    let mut state = State::new();
    let apply = |state: &mut State, kind| drop(state.apply(Change { at, kind }).unwrap());
    for node in (0..nodes).map(fixtures::worker) {
        let description = fixtures::description(node);
        apply(&mut state, ChangeKind::PutNode { node, description });
    }
    // The first round creates only the networks.
    for replicas in [0, REPLICAS] {
        for number in 0..tasks / REPLICAS {
            let stack = fixtures::stack(&format!("s{number}"), replicas);
            apply(&mut state, ChangeKind::ApplyStack(Box::new(stack)));
        }
        let (touched, began) = (state.take_touched(), Instant::now());
        let decision = scheduler::decide(&state, &touched, at);
        let decided = began.elapsed();
        for change in decision.changes {
            apply(&mut state, change);
        }
        let [decided, applied] = [decided, began.elapsed()]
            .map(|time| format!("{:.0}", tasks as f64 / time.as_secs_f64()));
        if replicas > 0 {
            assert_eq!(state.tasks.len(), tasks);
            row(
                &format!(
                    "placements per second without the log, {nodes} simulated nodes, {tasks} tasks"
                ),
                &decided,
            );
            row("the same, with applying them to the state", &applied);
        }
    }
}
