//! Crosses each workload with each exit and health state, and compares the answers of all judges. The table is here
//! because only this crate can reach all of them.

use client::status::pulls::Pulls;
use client::status::summary::Health;
use client::why::explain;
use cluster::convergence::{Convergence, Goal, convergence};
use cluster::problems::Survey;
use cluster::{
    ApplyStack, Change, ChangeKind, CheckResult, ContainerState, ContainerStatus, Exit, Gate,
    NodeDescription, NodeId, Rollout, SentSignal, ServiceKey, StackName, StackSpec, State,
    Timestamp, UpdateState,
};
use serde_json::{Value, json};

/// A server and a one-time command are not restarted here, and a periodic command is after an hour. The gate is that of
/// a new dependent, which waits for the completion of a one-time command, and for the health of the others.
const EXPECTED: &str = "
    workload  event        wait  update  gate  watch  status             replicas  why      dashboard
    server    healthy      pass  pass    pass  pass   ok                 1         Ok       running
    server    starting     wait  wait    wait  pass   service_starting   0         Waiting  starting
    server    faltering    pass  wait    pass  wait   ok                 1         Ok       running
    server    unhealthy    fail  fail    fail  fail   service_unhealthy  0         Failed   failing
    server    exit-0       fail  fail    fail  fail   service_exited     0         Failed   failing
    server    exit-1       fail  fail    fail  fail   service_exited     0         Failed   failing
    server    killed-sick  fail  fail    fail  fail   service_exited     0         Failed   failing
    server    not-found    fail  fail    fail  fail   service_exited     0         Failed   failing
    server    host         fail  pause   fail  wait   service_exited     0         Failed   failing
    server    shutdown     fail  pause   fail  wait   service_exited     0         Failed   failing
    periodic  healthy      pass  pass    pass  pass   ok                 1         Ok       running
    periodic  starting     wait  wait    wait  pass   service_starting   0         Waiting  starting
    periodic  faltering    pass  wait    pass  wait   ok                 1         Ok       running
    periodic  unhealthy    fail  fail    fail  fail   service_unhealthy  0         Failed   failing
    periodic  exit-0       pass  pass    wait  pass   ok                 1         Ok       running
    periodic  exit-1       wait  fail    wait  fail   service_exited     0         Failed   failing
    periodic  killed-sick  wait  fail    wait  fail   service_exited     0         Failed   failing
    periodic  not-found    fail  fail    fail  fail   cannot_start       0         Failed   failing
    periodic  host         pass  pass    wait  wait   ok                 1         Ok       running
    periodic  shutdown     pass  pass    wait  wait   ok                 1         Ok       running
    once      healthy      wait  wait    wait  wait   ok                 1         Ok       running
    once      starting     wait  wait    wait  wait   ok                 1         Ok       running
    once      faltering    wait  wait    wait  wait   ok                 1         Ok       running
    once      unhealthy    wait  wait    wait  wait   ok                 1         Ok       running
    once      exit-0       pass  pass    pass  pass   ok                 1         Ok       completed
    once      exit-1       fail  fail    fail  wait   service_exited     0         Failed   failing
    once      killed-sick  fail  fail    fail  wait   service_exited     0         Failed   failing
    once      not-found    fail  fail    fail  wait   service_exited     0         Failed   failing
    once      host         fail  pause   fail  wait   service_exited     0         Failed   failing
    once      shutdown     fail  pause   fail  wait   service_exited     0         Failed   failing
    unknown   healthy      pass  pass    pass  pass   ok                 1         Ok       running
    unknown   starting     wait  wait    wait  pass   service_starting   0         Waiting  starting
    unknown   faltering    pass  wait    pass  wait   ok                 1         Ok       running
    unknown   unhealthy    fail  fail    fail  fail   service_unhealthy  0         Failed   failing
    unknown   exit-0       pass  pass    fail  pass   ok                 1         Ok       completed
    unknown   exit-1       fail  fail    fail  fail   service_exited     0         Failed   failing
    unknown   killed-sick  fail  fail    fail  fail   service_exited     0         Failed   failing
    unknown   not-found    fail  fail    fail  fail   service_exited     0         Failed   failing
    unknown   host         fail  pause   fail  wait   service_exited     0         Failed   failing
    unknown   shutdown     fail  pause   fail  wait   service_exited     0         Failed   failing";

struct Shop {
    state: State,
    now: Timestamp,
}

fn key(service: &str) -> ServiceKey {
    ServiceKey::new(&StackName("shop".to_owned()), service)
}

impl Shop {
    /// Deploys releases of `app`. The event happens three seconds after the last one has started.
    fn after(releases: &[Value], event: &str) -> Self {
        let mut shop = Self {
            state: State::new(),
            now: Timestamp(1_000),
        };
        let description = NodeDescription::default();
        shop.apply(ChangeKind::PutNode {
            node: NodeId(1),
            description,
        });
        for app in releases {
            shop.up(json!({"app": app}), "app");
            while let Some(report) = scheduler::simulated_reports(&shop.state, shop.now).pop() {
                shop.apply(report);
            }
            shop.pass(3);
        }
        let task = shop.state.tasks.values().next().unwrap();
        let mut status = task.status.clone();
        let restarts = releases[0]["deploy"]["restart_policy"].is_object();
        happen(
            event,
            status.container.as_mut().unwrap(),
            restarts,
            shop.now,
        );
        status.at = shop.now;
        status.take_details();
        let statuses = vec![(task.id, status)];
        shop.apply(ChangeKind::Report {
            node: NodeId(1),
            statuses,
            ended: Default::default(),
        });
        shop.pass(70);
        shop
    }

    fn up(&mut self, services: Value, only: &str) {
        let project =
            serde_json::from_value(json!({"name": "shop", "services": services})).unwrap();
        let mut request =
            ApplyStack::new(StackSpec::from_project(&project, &Default::default()).unwrap());
        request.services = vec![only.to_owned()];
        self.apply(ChangeKind::ApplyStack(Box::new(request)));
    }

    fn apply(&mut self, kind: ChangeKind) {
        self.state.apply(Change { at: self.now, kind }).unwrap();
        self.decide();
    }

    fn decide(&mut self) {
        loop {
            let changes = scheduler::decide_all(&self.state, self.now).changes;
            if changes.is_empty() {
                return;
            }
            for kind in changes {
                self.state.apply(Change { at: self.now, kind }).unwrap();
            }
        }
    }

    fn pass(&mut self, seconds: u64) {
        for _ in 0..seconds {
            self.now = self.now.plus_ms(1_000);
            self.decide();
        }
    }
}

fn happen(event: &str, container: &mut ContainerStatus, restarts: bool, at: Timestamp) {
    let output = String::new();
    container.health = match event {
        "healthy" | "faltering" => cluster::Health::Healthy,
        "starting" => cluster::Health::Starting,
        "unhealthy" => cluster::Health::Unhealthy {
            failing_streak: 3,
            output: output.clone(),
        },
        _ => cluster::Health::None,
    };
    let code = i32::from(event != "healthy");
    container.checks = vec![CheckResult {
        began_at: at,
        ended_at: at,
        code,
        output,
    }];
    container.signal = ["shutdown", "killed-sick"]
        .contains(&event)
        .then_some(SentSignal { number: 15, at });
    let (code, error) = match event {
        "exit-0" | "shutdown" | "killed-sick" => (0, None),
        "exit-1" => (1, None),
        "not-found" => (127, Some("no such command".to_owned())),
        "host" => (137, Some("the host went down".to_owned())),
        _ => return,
    };
    container.exit = Some(Exit {
        code,
        oom: false,
        error,
        unhealthy: event == "killed-sick",
        at,
    });
    container.state = match restarts {
        true => ContainerState::Restarting {
            at: at.plus_ms(3_600_000),
        },
        false => ContainerState::Exited,
    };
}

fn answer_of_update(app: &Value, event: &str) -> &'static str {
    let mut next = app.clone();
    next["image"] = "app:2".into();
    next["deploy"]["update_config"] = json!({"failure_action": "rollback"});
    let shop = Shop::after(&[app.clone(), next], event);
    let update = shop.state.service(&key("app")).unwrap().update.as_ref();
    match update.map(|update| &update.state) {
        None => "pass",
        Some(UpdateState::Running) => "wait",
        Some(UpdateState::Paused(_)) => "pause",
        Some(UpdateState::RollingBack(_) | UpdateState::RolledBack(_)) => "fail",
    }
}

fn answer_of_gate(mut shop: Shop, app: &Value) -> &'static str {
    let condition = match app["x-workload"] == "once" {
        true => "service_completed_successfully",
        false => "service_healthy",
    };
    let user =
        json!({"image": "user", "depends_on": {"app": {"condition": condition, "required": true}}});
    shop.up(json!({"app": app, "user": user}), "user");
    let waits = &scheduler::decide_all(&shop.state, shop.now).blocked[&key("user")];
    match shop.state.tasks_of(&key("user")).next().unwrap().gate {
        Gate::Open => "pass",
        Gate::Held if waits[0].wait.permanent => "fail",
        Gate::Held => "wait",
    }
}

fn answers(workload: &str, event: &str) -> String {
    let app = match workload {
        "server" => json!({"image": "app", "ports": [{"target": 80}]}),
        "periodic" => json!({"image": "app", "deploy": {"restart_policy": {"delay": "1h"}}}),
        "once" => json!({"image": "app", "ports": [{"target": 80}], "x-workload": "once"}),
        _ => json!({"image": "app"}),
    };
    let shop = Shop::after(std::slice::from_ref(&app), event);
    let Shop { state, now } = &shop;
    let view = state
        .stack_view(&key("").stack, &Default::default())
        .unwrap();
    let wait = match convergence(&view, &["app".to_owned()].into(), Goal::Healthy, *now) {
        Convergence::Reached => "pass",
        Convergence::Pending { .. } => "wait",
        Convergence::Failed => "fail",
    };
    let history = &state.histories[&view.name];
    let watch = match history.revisions[0].rollout {
        Rollout::Succeeded if !history.is_watched(&history.revisions[0]) => "pass",
        Rollout::Failed(_) => "fail",
        _ => "wait",
    };
    let problems = Survey::run(*now, |survey| {
        survey.check_state(state, &Default::default(), &Default::default())
    });
    let status = problems
        .first()
        .map_or("ok".to_owned(), |problem| problem.kind.to_string());
    let why = explain(&view, None, "app", &Pulls::default(), *now)[0].state();
    let Health { word, ready, .. } =
        Health::of(&view, "app", &view.services["app"], &problems, *now);
    assert_eq!(
        ready,
        state
            .replicas(&key("app"), state.service(&key("app")).unwrap())
            .working()
    );
    let update = answer_of_update(&app, event);
    let gate = answer_of_gate(shop, &app);
    format!("{workload} {event} {wait} {update} {gate} {watch} {status} {ready} {why:?} {word}")
}

#[test]
fn all_judges_agree() {
    let mut wrong = Vec::new();
    for line in EXPECTED.lines().skip(2) {
        let row = Vec::from_iter(line.split_whitespace());
        wrong.extend(Some(answers(row[0], row[1])).filter(|found| *found != row.join(" ")));
    }
    assert!(wrong.is_empty(), "{wrong:#?}");
}
