//! The program of `benches/scale.sh`: measures a real manager with simulated agents. The manager has its own process and
//! disk. Each agent has its own TLS connection, sends heartbeats, and reports its tasks as running without starting them.

#![allow(
    clippy::print_stdout,
    clippy::unwrap_used,
    reason = "a measurement prints its results, and ends at any error"
)]

mod agents;
mod fixtures;
mod leader;
mod placement;
mod server;

use std::time::{Duration, Instant};

use agents::Agents;
use leader::Leader;

/// Tasks on each node, and replicas in each stack.
const TASKS_PER_NODE: usize = 10;
const REPLICAS: usize = 100;
/// Enough entries for many saves of the rows.
const ENTRIES: usize = 1_100;

#[tokio::main(worker_threads = 2)]
async fn main() {
    let arguments: Vec<String> = std::env::args().skip(1).collect();
    match Vec::from_iter(arguments.iter().map(String::as_str))[..] {
        ["serve", directory, node] => {
            server::serve(directory.as_ref(), cluster::NodeId(node.parse().unwrap())).await
        }
        ["commits", directory] => {
            let commits = Leader::create(directory.as_ref(), 3)
                .await
                .measure_commits()
                .await;
            row(
                &format!(
                    "commits per second, 3 managers, {} writers",
                    server::WRITERS
                ),
                &commits,
            );
        }
        ["place", nodes] => placement::measure(nodes.parse().unwrap()),
        ["agents", nodes, directory] => measure(nodes.parse().unwrap(), directory).await,
        _ => panic!("run benches/scale.sh"),
    }
}

async fn measure(nodes: usize, directory: &str) {
    let mut leader = Leader::create(directory.as_ref(), nodes).await;
    let mut agents = Agents::new();
    agents.connect(&leader, nodes / 20).await;
    spread_of_a_state(&leader, &mut agents).await;
    agents.connect(&leader, nodes / 2).await;
    new_services(&leader, &mut agents).await;
    // The manager's own node has a session, too.
    agents.connect(&leader, nodes - 1).await;

    let (began, tasks) = (Instant::now(), nodes * TASKS_PER_NODE);
    while agents.running < tasks {
        let replicas = REPLICAS.min(tasks - agents.running);
        leader
            .apply(fixtures::stack(&format!("s{}", agents.running), replicas))
            .await;
        agents.wait_for_tasks(replicas).await;
    }
    row(
        &format!("{tasks} simulated tasks start, one stack of {REPLICAS} after the other"),
        &time(began.elapsed()),
    );
    agents.wait_for_silence().await;
    row(
        &format!("memory of the leader, {nodes} simulated agents, {tasks} tasks"),
        &leader.memory(),
    );
    heartbeats(&leader).await;
    let mut longest = Duration::ZERO;
    for entry in 0..ENTRIES {
        let began = Instant::now();
        agents.report(entry % 2 == 1).await;
        longest = longest.max(began.elapsed());
    }
    row(
        &format!("longest of {ENTRIES} commits, with their snapshots"),
        &time(longest),
    );
    agents.disconnect().await;
    row(
        "start with that state after `kill -9`",
        &time(leader.restart()),
    );
    row(
        "memory with that state, before agents connect",
        &leader.memory(),
    );
    let (began, mut agents) = (Instant::now(), Agents::new());
    agents.connect(&leader, nodes - 1).await;
    row(
        &format!("{nodes} simulated agents reconnect, and get their tasks"),
        &time(began.elapsed()),
    );
    agents.disconnect().await;
}

/// Measures how a task's new state reaches all nodes. Each of them has two tasks in its network.
async fn spread_of_a_state(leader: &Leader, agents: &mut Agents) {
    let nodes = agents.count();
    leader.apply(fixtures::stack("wide", 2 * nodes)).await;
    agents.wait_for_tasks(2 * nodes).await;
    agents.wait_for_silence().await;
    let mut results = Vec::new();
    for is_healthy in [false, true].repeat(10) {
        let began = Instant::now();
        agents.report(is_healthy).await;
        let bytes = agents.wait_for_updates(nodes).await;
        results.push((began.elapsed(), bytes));
    }
    results.sort();
    let (median, bytes) = results[results.len() / 2];
    row(
        &format!("a task's new state reaches all {nodes} simulated nodes of its network"),
        &format!("{:.1} KB / {}", bytes as f64 / 1e3, time(median)),
    );
}

/// Measures the time from the request for a new stack, with its network, until an agent has its task.
async fn new_services(leader: &Leader, agents: &mut Agents) {
    agents.wait_for_silence().await;
    let mut times = Vec::new();
    for number in 0..200 {
        let (stack, began) = (fixtures::stack(&format!("new{number}"), 1), Instant::now());
        leader.apply(stack).await;
        agents.wait_for_tasks(1).await;
        times.push(began.elapsed());
    }
    times.sort();
    row(
        &format!(
            "new service until its task reaches the agent, {} simulated nodes, p99",
            agents.count()
        ),
        &time(times[times.len() * 99 / 100 - 1]),
    );
}

async fn heartbeats(leader: &Leader) {
    const SECONDS: u64 = 15;
    let (ticks, written) = (leader.ticks(), leader.written_bytes());
    tokio::time::sleep(Duration::from_secs(SECONDS)).await;
    let percent = (leader.ticks() - ticks) as f64 / SECONDS as f64;
    row(
        "its heartbeats: share of one core / bytes written to the log",
        &format!("{percent:.1} % / {}", leader.written_bytes() - written),
    );
}

fn time(duration: Duration) -> String {
    format!("{:.1} ms", duration.as_secs_f64() * 1e3)
}

fn row(metric: &str, result: &str) {
    println!("{metric:<78} {result:>18}");
}
