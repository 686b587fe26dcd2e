//! Tests of waiting until a stack has reached a goal.

use cluster::ContainerState;
use cluster::limits::STEADY_MS;
use cluster::view::Wait;

use super::*;
use crate::status::pulls::tests::{pull, task_of};
use crate::status::task_text::tests::{service, stack, task};

/// Keeps the last step.
#[derive(Default)]
struct Last(Option<Step>);

impl Renderer for Last {
    fn update(&mut self, _: &str, step: Step) {
        self.0 = Some(step);
    }
}

#[test]
fn the_reason_is_shown_at_the_moment_when_only_a_blocked_replica_is_left() {
    let mut young = task(1, Some(ContainerState::Running));
    let container = young.task.status.container.as_mut().expect("a container");
    container.started_at = Some(Timestamp(0));
    let mut service = service(2, vec![young]);
    let wait = Wait {
        reason: "its port is taken".into(),
        permanent: false,
        needs_node: false,
        since: Timestamp(0),
    };
    service.pending = [(2, wait)].into();
    let stack = stack(vec![("web", service)]);
    let condition = WaitCondition::new(["web".to_owned()], Goal::Healthy);
    let look = |ms: u64| {
        let mut last = Last::default();
        let done = &mut BTreeSet::new();
        let pulls = Pulls::default();
        let convergence = condition.show_at(
            Some(&stack),
            (&pulls, &Default::default()),
            &mut last,
            done,
            Timestamp(ms),
        );
        (convergence, last.0.expect("a step").note)
    };
    let steady = Timestamp(STEADY_MS);
    assert_eq!(
        look(STEADY_MS - 1),
        (
            Convergence::Pending {
                look_again: Some(steady)
            },
            String::new()
        )
    );
    assert_eq!(
        look(STEADY_MS),
        (
            Convergence::Pending { look_again: None },
            "its port is taken".to_owned()
        )
    );
}

#[test]
fn a_waiting_service_shows_the_pull_of_its_image() {
    let stack = stack(vec![("web", service(1, vec![task_of("nginx", None)]))]);
    let condition = WaitCondition::new(["web".to_owned()], Goal::Started);
    let (mut last, done) = (Last::default(), &mut BTreeSet::new());
    let pulls = pull("nginx", 31, 97);
    condition.show_at(
        Some(&stack),
        (&pulls, &Default::default()),
        &mut last,
        done,
        Timestamp(0),
    );
    let step = last.0.expect("a step");
    assert_eq!(
        (step.note.as_str(), step.transfer.map(|t| t.to_string())),
        ("pulling nginx", Some("31/97 MB".to_owned()))
    );
}
