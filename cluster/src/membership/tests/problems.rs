//! The problems that follow from a cluster's settings and members.

use super::joining::{add_worker, change, cluster, disconnect};
use crate::apply::fixtures::*;
use crate::problems::{Kind, Survey};
use crate::{ManagersAction, MembershipAction, Role};

fn has(state: &State, kind: Kind) -> bool {
    let check = |survey: &mut Survey| {
        survey.check_state(state, &Default::default(), &Default::default());
    };
    let problems = Survey::run(Timestamp(0), check);
    problems.iter().any(|problem| problem.kind == kind)
}

#[test]
fn plain_text_is_a_problem_until_the_owner_has_decided() {
    for is_encrypted in [true, false] {
        let mut state = cluster();
        state.cluster.as_mut().unwrap().allows_plain_text = false;
        assert!(has(&state, Kind::TrafficUnencrypted));
        change(&mut state, 0, MembershipAction::SetEncrypted(is_encrypted)).unwrap();
        assert!(!has(&state, Kind::TrafficUnencrypted));
    }
}

#[test]
fn each_way_to_lose_a_voter_is_a_problem_until_it_is_replaced_or_accepted() {
    let managers = |state: &mut State, action| {
        let (at, kind) = (Timestamp(0), ChangeKind::Managers(action));
        state.apply(Change { at, kind }).unwrap();
    };
    let role = |node, role| ManagersAction::SetRole(NodeId(node), role);
    let mut three = cluster();
    (2..=4).for_each(|node| add_worker(&mut three, node));
    assert!(!has(&three, Kind::VotersLost), "it has never had more");
    (2..=3).for_each(|node| managers(&mut three, role(node, Role::Manager)));
    let remove = |state: &mut State, node| {
        disconnect(state, node);
        let action = MembershipAction::RemoveNode {
            node: NodeId(node),
            lose_volumes: false,
            force: true,
            leaving: false,
        };
        change(state, 0, action).unwrap();
    };
    let [mut demoted, mut removed, mut recovered] = [(); 3].map(|()| three.clone());
    managers(&mut demoted, role(2, Role::Worker));
    remove(&mut removed, 2);
    managers(&mut recovered, ManagersAction::Recover(NodeId(1)));
    for mut state in [demoted, removed, recovered] {
        assert!(has(&state, Kind::VotersLost));
        let mut accepted = state.clone();
        managers(&mut accepted, ManagersAction::AcceptVoters);
        assert!(!has(&accepted, Kind::VotersLost));
        (3..=4).for_each(|node| managers(&mut state, role(node, Role::Manager)));
        assert!(!has(&state, Kind::VotersLost));
    }
    let mut without_worker = three.clone();
    remove(&mut without_worker, 4);
    managers(&mut three, role(4, Role::Manager));
    remove(&mut three, 2);
    assert!(!has(&without_worker, Kind::VotersLost) && !has(&three, Kind::VotersLost));
}

#[test]
fn a_refused_node_counts_as_ahead_only_while_it_is_not_ready() {
    let mut state = cluster();
    add_worker(&mut state, 2);
    state.nodes.get_mut(&NodeId(2)).unwrap().state = crate::NodeState::Ready;
    let kind = ChangeKind::Managers(ManagersAction::RefuseNode(NodeId(2)));
    let at = Timestamp(0);
    state.apply(Change { at, kind }).unwrap();
    assert!(!state.has_node_ahead());
    disconnect(&mut state, 2);
    assert!(state.has_node_ahead());
}

#[test]
fn only_a_diverged_manager_is_ahead_of_the_others_and_cannot_be_demoted() {
    use crate::view::{GroupView, ManagerFault};
    for (fault, behind) in [
        (ManagerFault::Diverged, [true, false]),
        (ManagerFault::DiskFull, [false, false]),
    ] {
        let view = GroupView {
            problems: [(NodeId(2), fault.text().to_owned())].into(),
            ..GroupView::default()
        };
        let found = [1, 2].map(|node| view.is_behind_another(NodeId(node)));
        assert_eq!(found, behind);
        assert_eq!(view.check_demotion(NodeId(2)).is_err(), behind[0]);
        assert!(view.check_demotion(NodeId(1)).is_ok());
    }
}
