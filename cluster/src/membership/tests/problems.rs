//! The problems that follow from a cluster's settings and members.

use super::joining::{change, cluster};
use crate::MembershipAction;
use crate::apply::fixtures::*;
use crate::problems::{Kind, Survey};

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
