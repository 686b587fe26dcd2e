//! Turns weights into a list for a load balancer that takes its backends in turn.

use cluster::TaskId;
use cluster::load::Weights;
use overlay_net::limits::MAX_BACKENDS;

/// Repeats each target according to its weight, or returns `None` if none has one. A target without a weight gets an equal share.
pub(super) fn repeat<T: Copy>(
    targets: &[(TaskId, T)],
    weights: &Weights,
) -> Option<Vec<(TaskId, T)>> {
    let weight = |task: &TaskId| weights.get(task).map(|weight| usize::from(*weight));
    let known = Vec::from_iter(targets.iter().filter_map(|(task, _)| weight(task)));
    let mean = known.iter().sum::<usize>().checked_div(known.len())?;
    // Each target has one place, and the others are shared. A target may have an address in both families.
    let (room, total) = (
        (MAX_BACKENDS / 2).saturating_sub(targets.len()),
        (mean + 1) * targets.len(),
    );
    let mut places = Vec::new();
    for target in targets {
        let further = weight(&target.0).unwrap_or(mean).saturating_sub(1);
        let count = 1 + further * room.min(total) / total;
        // Even distances avoid bursts of connections to one target.
        places.extend((0..count).map(|index| ((2 * index + 1) * MAX_BACKENDS / count, *target)));
    }
    places.sort_by_key(|(position, _)| *position);
    Some(places.into_iter().map(|(_, target)| target).collect())
}

#[cfg(test)]
mod tests {
    use super::*;

    fn order(weights: &[Option<u8>]) -> Option<Vec<usize>> {
        let targets = Vec::from_iter((0..weights.len()).map(|index| (TaskId(index as u64), index)));
        let weights = targets
            .iter()
            .filter_map(|(task, index)| Some((*task, weights[*index]?)));
        repeat(&targets, &weights.collect())
            .map(|all| all.into_iter().map(|(_, index)| index).collect())
    }

    #[test]
    fn targets_take_turns_by_their_weights() {
        assert_eq!(order(&[None, None]), None);
        assert_eq!(
            order(&[Some(4), Some(1), Some(2)]).unwrap(),
            [0, 2, 0, 1, 0, 2, 0]
        );
        assert_eq!(
            order(&[Some(3), Some(1), None]).unwrap(),
            [0, 2, 0, 1, 2, 0]
        );
    }

    #[test]
    fn many_targets_fit_and_each_has_a_place() {
        for count in [4, 30, 127, 250] {
            let all = order(&Vec::from_iter(
                (0..count).map(|index| Some(if index == 0 { 1 } else { 32 })),
            ))
            .unwrap();
            assert!(
                all.len() <= count.max(MAX_BACKENDS / 2)
                    && (0..count).all(|index| all.contains(&index)),
                "{count}"
            );
        }
    }
}
