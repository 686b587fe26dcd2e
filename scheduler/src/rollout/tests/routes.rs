//! Routes as evidence against a release.

use cluster::NodeId;
use cluster::routes::{Errors, ProxyStatus, Responses};

use super::*;

/// What requests to the route get.
#[derive(Clone, Copy, PartialEq)]
enum Answer {
    Success,
    Error,
    ClosedPort,
}

/// A shop with a route, and what its proxy has seen.
struct Visited {
    shop: Shop,
    responses: Responses,
}

fn services(image: &str) -> Value {
    json!({
        "web": {"image": image, "x-routes": ["shop.test:80"]},
        "worker": {"image": "x", "deploy": {"replicas": 0}},
    })
}

impl Visited {
    fn settled() -> Self {
        let mut shop = Shop::new(1);
        shop.deploy(services("one"));
        let responses = Responses::default();
        let mut visited = Self { shop, responses };
        visited.visit(80_000, Answer::Success);
        visited
    }

    fn visit(&mut self, ms: u64, answer: Answer) {
        for _ in 0..ms / 1_000 {
            self.shop.run_for(1_000);
            let (state, now) = (&self.shop.bench.state, self.shop.bench.now);
            let Responses { worked_at, errors } = &mut self.responses;
            *errors = (answer != Answer::Success).then(|| Errors {
                count: errors.map_or(0, |errors| errors.count) + 1,
                first_at: errors.map_or(now, |errors| errors.first_at),
                last_at: now,
            });
            *worked_at = errors.is_none().then_some(now).or(*worked_at);
            let closed = (format!("{}:80", key("web")), "nothing listens".to_owned());
            let routes = state.served_routes().into_keys();
            let status = ProxyStatus {
                responses: routes.map(|id| (id, self.responses)).collect(),
                closed_ports: (answer == Answer::ClosedPort)
                    .then_some(closed)
                    .into_iter()
                    .collect(),
                ..ProxyStatus::default()
            };
            for change in state.judge_routes(&[(NodeId(1), status)].into(), now) {
                self.shop.bench.apply(change).unwrap();
            }
        }
    }
}

#[test]
fn only_a_release_whose_requests_fail_is_rolled_back() {
    for (answer, image) in [
        (Answer::Success, "two"),
        (Answer::Error, "one"),
        (Answer::ClosedPort, "one"),
    ] {
        let mut visited = Visited::settled();
        visited.shop.deploy(services("two"));
        visited.visit(50_000, answer);
        assert_eq!(visited.shop.running("web"), [image]);
    }
}

#[test]
fn a_kept_release_stays_failed_until_its_route_works() {
    let mut visited = Visited::settled();
    visited.shop.up(services("two"));
    visited.visit(50_000, Answer::Error);
    for _ in 0..60 {
        assert_eq!(visited.shop.results()[1], "failed");
        visited.visit(1_000, Answer::Error);
    }
    visited.visit(70_000, Answer::Success);
    assert_eq!(visited.shop.results()[1], "succeeded");
}

#[test]
fn a_server_may_open_its_port_slowly_after_a_restart() {
    let mut visited = Visited::settled();
    visited.shop.deploy(services("two"));
    visited.visit(10_000, Answer::Success);
    let restart = ChangeKind::SetRun {
        services: vec![key("web")],
        action: cluster::RunAction::Restart(Default::default()),
    };
    visited.shop.bench.apply(restart).unwrap();
    visited.visit(40_000, Answer::ClosedPort);
    visited.visit(90_000, Answer::Success);
    assert_eq!(visited.shop.results(), ["succeeded", "succeeded"]);
}

#[test]
fn a_closed_port_counts_without_requests_if_it_was_open_under_the_previous_release() {
    let services = |port: u16, worker: &str| {
        json!({
            "web": {"image": "web", "x-routes": [format!("shop.test:{port}")]},
            "worker": {"image": worker},
        })
    };
    // Each release has its routed port, and the port on which the server listens.
    for (first, second, result) in [
        ((80, 80), (81, 80), "rolled back"),
        ((80, 80), (81, 81), "succeeded"),
        ((81, 80), (81, 80), "succeeded"),
        ((81, 80), (82, 80), "succeeded"),
        ((80, 80), (80, 81), "succeeded"),
    ] {
        let mut shop = Shop::new(1);
        for (worker, (routed, listening)) in [("one", first), ("two", second)] {
            shop.deploy(services(routed, worker));
            let endpoint = format!("{}:{routed}", key("web"));
            let mut status = ProxyStatus::default();
            match routed == listening {
                true => status.open_ports = [endpoint].into(),
                false => status.closed_ports = [(endpoint, "closed".to_owned())].into(),
            }
            let proxies = [(NodeId(1), status)].into();
            for _ in 0..35 {
                shop.run_for(2_000);
                for change in shop.bench.state.judge_routes(&proxies, shop.bench.now) {
                    shop.bench.apply(change).unwrap();
                }
            }
        }
        assert_eq!(shop.results()[1], result, "{first:?} {second:?}");
    }
}

#[test]
fn a_port_that_always_opens_late_fails_no_release_without_requests() {
    let mut shop = Shop::new(1);
    for image in ["one", "two"] {
        shop.deploy(json!({"web": {"image": image, "x-routes": ["shop.test:80"]}}));
        let endpoint = format!("{}:80", key("web"));
        for step in 0..35 {
            let mut status = ProxyStatus::default();
            match step < 20 {
                true => status.closed_ports = [(endpoint.clone(), "closed".to_owned())].into(),
                false => status.open_ports = [endpoint.clone()].into(),
            }
            shop.run_for(2_000);
            let proxies = [(NodeId(1), status)].into();
            for change in shop.bench.state.judge_routes(&proxies, shop.bench.now) {
                shop.bench.apply(change).unwrap();
            }
        }
    }
    assert_eq!(shop.results()[1], "succeeded");
}
