//! Seeing a cluster, and letting it follow its load.

mod cluster;
mod dashboard;
mod every_day;
mod inspection;
mod load;
mod notify;
mod output;
mod parity;
mod status;
mod usability;
mod verdicts;

use crate::support::Machine;

/// Returns the number of running containers of the stack in the working directory.
fn running(machine: &Machine) -> usize {
    machine
        .run("ps --format json")
        .json()
        .iter()
        .filter(|row| row["State"] == "running")
        .count()
}

/// Returns how many of some requests the first replica of `demo work` answers.
fn share_of_first(machine: &Machine, ask: impl Fn() -> String) -> usize {
    let name = machine.run("exec -T --index 1 web demo cat /etc/hostname");
    (0..100).filter(|_| ask().contains(name.ok())).count()
}

/// Makes a replica serve a page with metrics on port 81.
fn set_page(machine: &Machine, replica: usize, page: &str) {
    let exec = format!("{} exec --index {replica}", machine.orc_path());
    machine
        .shell(&format!("{exec} -d -e DATA=/tmp web demo store 81"))
        .ok();
    let put = format!("{exec} -T web demo put http://127.0.0.1:81/kv/page '{page}'");
    crate::support::eventually("the replica takes its page", || {
        machine.shell(&put).code == 0
    });
}
