//! The faults that the simulator injects. `tests/e2e/faults.md` lists those with a number, and their comments.

use cluster::{Availability, ChangeKind, ManagersAction, MembershipAction, Role};
use manager::core::Input;

use crate::world::{World, host_of, node_of};

const HOUR_MS: i64 = 60 * 60 * 1_000;

/// A fault with its name.
pub(crate) type Fault = (&'static str, fn(&mut World));

macro_rules! named {
    ($($fault:ident),*) => { [$((stringify!($fault), $fault)),*] };
}

/// The faults that must not affect any container.
pub(crate) const MANAGER_FAULTS: [Fault; 6] = named![
    f02_all_managers_are_killed,
    manager_is_killed,
    leader_hands_over,
    f10_disk_fills_up,
    f11_disk_stalls,
    f22_all_agents_reconnect
];

/// All other faults. Some are listed twice, so that they occur more often.
pub(crate) const FAULTS: [Fault; 25] = named![
    f03_engine_is_killed,
    f04_container_is_killed,
    f04_container_is_killed,
    f07_machine_loses_power,
    f08_bit_flips,
    f09_snapshot_is_damaged,
    f10_node_is_nearly_full,
    f12_write_fails,
    f14_disk_is_wiped,
    disk_goes_back_in_time,
    f15_network_splits,
    f16_link_is_cut,
    f16_link_is_cut,
    f17_messages_go_astray,
    f18_node_is_cut_off,
    f18_node_is_cut_off,
    f20_all_machines_reboot,
    f21_role_changes,
    f21_role_changes,
    f23_old_reports_arrive,
    f25_clock_jumps,
    f36_containers_crash,
    node_is_set,
    node_is_set,
    node_timeout_is_set
];

/// Injects faults until they are switched off.
pub(crate) fn inject_at_random(world: &mut World) {
    if world.faults {
        world.inject(&[&FAULTS[..], &MANAGER_FAULTS[..]].concat());
        world.within(4_000, inject_at_random);
    }
}

/// The engines of all managers are killed at once.
fn f02_all_managers_are_killed(world: &mut World) {
    (0..world.managers.len()).for_each(|host| world.kill_engine(host, 2_000));
}

fn manager_is_killed(world: &mut World) {
    let host = world.choose_manager();
    world.kill_engine(host, 4_000);
}

fn leader_hands_over(world: &mut World) {
    (0..world.managers.len()).for_each(|host| world.step_manager(host, Input::HandOver));
}

/// The engine of a node is killed, and stays away for up to a minute.
fn f03_engine_is_killed(world: &mut World) {
    let (host, ms) = (
        world.choose_host(),
        world.rng.choose(&[3_000, 3_000, 60_000]),
    );
    world.kill_engine(host, ms);
}

/// A container is killed.
fn f04_container_is_killed(world: &mut World) {
    let host = world.choose_host();
    let machine = &mut world.agents[host].machine;
    let running = Vec::from_iter(machine.running());
    if !running.is_empty() {
        machine.plan_exit(world.rng.choose(&running), 0, 137);
        world.follow_machine(host);
    }
}

/// A machine loses power. Its log ends somewhere among the writes that were not synced. `manager/src/disk/tests.rs`
/// tears a write of the real log at each sector.
fn f07_machine_loses_power(world: &mut World) {
    let host = world.choose_host();
    world.reboot(host);
}

/// A bit flips in the rows of a manager: it detects that, and joins as a new member. `manager/src/disk/tests.rs` flips
/// bits in the real files.
fn f08_bit_flips(world: &mut World) {
    if let Some(host) = world.kill_redundant_manager()
        && let Some(disk) = &mut world.managers[host].disk
    {
        let bytes = &mut disk.snapshot.rows.0;
        let position = world.rng.index(bytes.len());
        bytes[position] ^= 1 << world.rng.range(0, 8);
    }
}

/// The next snapshot for each manager arrives incomplete: none of it is applied.
fn f09_snapshot_is_damaged(world: &mut World) {
    world
        .managers
        .iter_mut()
        .for_each(|manager| manager.gets_damaged_snapshot = true);
}

/// The disk of a manager is full for some seconds.
fn f10_disk_fills_up(world: &mut World) {
    let host = world.stall_disk();
    world.step_manager(host, Input::HandOver);
}

/// A node is nearly full for up to 20 s, so that tasks and spare images go elsewhere.
fn f10_node_is_nearly_full(world: &mut World) {
    let host = world.rng.index(world.agents.len());
    world.set_full(host, true);
    world.within(20_000, move |world| world.set_full(host, false));
}

/// The disk of a manager stalls for some seconds.
fn f11_disk_stalls(world: &mut World) {
    world.stall_disk();
}

/// A write fails, and may or may not be on the disk. The engine stops without acknowledging it.
fn f12_write_fails(world: &mut World) {
    let host = world.choose_manager();
    world.managers[host].fails_to_write = true;
}

/// The disk of a manager is wiped: it joins as a new member.
pub(crate) fn f14_disk_is_wiped(world: &mut World) {
    if let Some(host) = world.kill_redundant_manager() {
        world.managers[host].disk = None;
    }
}

/// The disk of a manager is restored from a snapshot that is some seconds old. No protocol can save an entry of which
/// it had one of the last copies, so this happens only if the other voters have its whole log.
pub(crate) fn disk_goes_back_in_time(world: &mut World) {
    let host = world.choose_manager();
    let members = |world: &World| {
        world
            .redundant_voters()
            .filter(|voters| world.setup.loses_disks && voters.len() > 1)?;
        Some(world.leader()?.1.members().clone())
    };
    let Some((before, snapshot)) = members(world).zip(world.managers[host].disk.clone()) else {
        return;
    };
    world.within(5_000, move |world| {
        let end = |host: usize| {
            let disk = world.managers[host].disk.as_ref()?;
            let last = disk
                .entries
                .last()
                .map_or((disk.snapshot.term, disk.snapshot.index), |last| {
                    (last.term, last.index)
                });
            Some((disk.vote.term, last))
        };
        let is_safe = members(world).as_ref() == Some(&before)
            && world.managers[host].writing.is_empty()
            && before
                .voters
                .iter()
                .all(|voter| end(host_of(*voter)) == end(host));
        if is_safe && world.faults {
            world.occurred.insert("a disk is restored from a snapshot");
            world.checks.group.restored_members.insert(snapshot.member);
            world.kill_engine(host, 1_000);
            world.managers[host].disk = Some(snapshot);
        }
    });
}

/// The nodes form two halves that cannot reach each other.
fn f15_network_splits(world: &mut World) {
    let (one, other): (Vec<_>, Vec<_>) =
        (0..world.agents.len()).partition(|_| world.rng.percent(50));
    world.cut(
        one.iter()
            .flat_map(|a| other.iter().flat_map(move |b| [(*a, *b), (*b, *a)]))
            .collect(),
    );
}

/// The link between two managers is cut in one direction, or in both.
fn f16_link_is_cut(world: &mut World) {
    let (one, other) = (world.choose_manager(), world.choose_manager());
    let directions = 1 + world.rng.index(2);
    world.cut([(one, other), (other, one)][..directions].to_vec());
}

/// Up to 30 % of the messages between managers are lost, duplicated, delayed or reordered from now on.
fn f17_messages_go_astray(world: &mut World) {
    world.setup.trouble_percent = world.rng.range(0, 31);
}

/// A node is cut off for up to a minute, which is longer than its lease.
fn f18_node_is_cut_off(world: &mut World) {
    // Few of the nodes have a lease, so chance alone would rarely end one.
    let holder = world
        .agents
        .iter()
        .rposition(|agent| !agent.machine.lease.0.is_empty());
    let host = holder
        .filter(|_| world.rng.percent(50))
        .unwrap_or_else(|| world.choose_host());
    world.agents[host].offline_until = world.now.plus_ms(world.rng.range(500, 60_000));
}

/// All machines reboot at once.
fn f20_all_machines_reboot(world: &mut World) {
    // More of these would leave few containers for the other faults.
    if world.rng.percent(25) {
        (0..world.agents.len()).for_each(|host| world.reboot(host));
    }
}

/// A node is promoted or demoted, whatever else has failed.
pub(crate) fn f21_role_changes(world: &mut World) {
    let (host, role) = (
        world.rng.index(world.managers.len()),
        world.rng.choose(&[Role::Manager, Role::Worker]),
    );
    if !world.setup.loses_disks {
        world.user.roles_known_at = world.checks.group.acknowledged + 2;
        world.submit(&ChangeKind::Managers(ManagersAction::SetRole(
            node_of(host),
            role,
        )));
    }
}

/// All agents lose their sessions, and connect again at once. `benches/scale.sh` reconnects 10,000.
fn f22_all_agents_reconnect(world: &mut World) {
    (0..world.agents.len()).for_each(|host| world.break_session(host, 1));
}

/// All reports of a node's former sessions arrive again, and it reports tasks that no longer exist.
fn f23_old_reports_arrive(world: &mut World) {
    let host = world.choose_host();
    let Some((leader, _)) = world.leader() else {
        return;
    };
    for (session, mut report) in std::mem::take(&mut world.agents[host].uplink.history) {
        if world.agents[host]
            .uplink
            .session_id()
            .is_some_and(|current| current != session)
        {
            world.step_manager(
                leader,
                Input::Report {
                    session,
                    report: report.clone(),
                },
            );
        }
        report
            .statuses
            .retain(|(task, _)| world.checks.is_forgotten(*task));
        report.ended = Default::default();
        world.send_report(host, report);
    }
}

/// The clock of a machine jumps forward or back, by an hour or a year.
fn f25_clock_jumps(world: &mut World) {
    let host = world.choose_host();
    world.agents[host].machine.clock_error_ms +=
        HOUR_MS * world.rng.choose(&[1, -1, 365 * 24, -365 * 24]);
    world.announce_clock(host);
}

/// For some seconds, every container exits as soon as it starts: the log stays short.
fn f36_containers_crash(world: &mut World) {
    let until = world.now.plus_ms(world.rng.range(0, 5_000));
    for host in 0..world.agents.len() {
        let machine = &mut world.agents[host].machine;
        machine.crashes_until = until;
        Vec::from_iter(machine.running())
            .into_iter()
            .for_each(|task| machine.plan_exit(task, 0, 1));
        world.follow_machine(host);
    }
}

/// A user cordons, drains or activates a node.
fn node_is_set(world: &mut World) {
    let host = world.choose_host();
    let availability = world.rng.choose(&[
        Availability::Drained,
        Availability::Cordoned,
        Availability::Active,
    ]);
    world.set_availability(host, availability);
}

/// A user raises or lowers the node timeout, which changes the length of leases.
fn node_timeout_is_set(world: &mut World) {
    let timeout = cluster::NodeTimeout(world.rng.choose(&[2_000, 10_000, 15_000]));
    let action = cluster::ManagersAction::SetNodeTimeout(timeout);
    world.submit(&ChangeKind::Managers(action));
}

impl World {
    pub(crate) fn inject(&mut self, faults: &[Fault]) {
        let (name, fault) = self.rng.choose(faults);
        self.occurred.insert(name);
        self.log(format_args!("fault {name}"));
        fault(self);
    }

    /// Sends a request about a node. It may get lost with the leader.
    pub(crate) fn set_availability(&mut self, host: usize, availability: Availability) {
        self.submit(&ChangeKind::Membership(MembershipAction::SetNode {
            node: node_of(host),
            labels: Default::default(),
            resources: Default::default(),
            availability: Some(availability),
        }));
    }

    /// Chooses a manager, and prefers the leader.
    fn choose_manager(&mut self) -> usize {
        let any = self.rng.index(self.managers.len());
        let leader = self.leader().map_or(any, |(host, _)| host);
        self.rng.choose(&[any, leader])
    }

    /// Chooses a manager or a node with containers. The faults of other nodes have little effect.
    fn choose_host(&mut self) -> usize {
        let matters =
            |host: &usize| *host < self.managers.len() || !self.agents[*host].machine.is_empty();
        let hosts = Vec::from_iter((0..self.agents.len()).filter(matters));
        self.rng.choose(&hosts)
    }

    fn reboot(&mut self, host: usize) {
        self.kill_engine(host, 5_000);
        self.agents[host].machine.reboot(self.now);
        self.follow_machine(host);
    }

    fn stall_disk(&mut self) -> usize {
        let (host, until) = (
            self.choose_manager(),
            self.now.plus_ms(self.rng.range(0, 4_000)),
        );
        self.managers[host].busy_until = until.max(self.managers[host].busy_until);
        host
    }

    /// Kills a manager if the group can do without its disk.
    fn kill_redundant_manager(&mut self) -> Option<usize> {
        self.redundant_voters().filter(|_| self.setup.loses_disks)?;
        self.occurred.insert("a disk loses its data");
        let host = self.choose_manager();
        self.kill_engine(host, 4_000);
        Some(host)
    }

    /// Cuts these directions for up to 20 s.
    fn cut(&mut self, directions: Vec<(usize, usize)>) {
        self.cuts.extend(&directions);
        self.within(20_000, move |world| {
            directions
                .iter()
                .for_each(|direction| _ = world.cuts.remove(direction))
        });
    }
}
