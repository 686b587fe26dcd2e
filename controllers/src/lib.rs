//! The managers' background work: jobs and backups, certificates, autoscaling, Git syncs, problems and notifications.
//!
//! Each of them is a [`Controller`], a pure state machine that says which work should be running, with an executor that
//! performs one piece of work. `drive.rs` connects the two.
//!
//! ```text
//! state, time ──► controller ──► agenda ──► driver ──► executor ──► nodes, servers, the Raft log
//!                     ▲                                    │
//!                     └──────────────── answers ───────────┘
//! ```
//!
//! When a manager loses leadership, the driver cancels the work, and the next leader continues from the replicated
//! state. `notify` also runs on followers, so that it can report a lost quorum.

#[cfg(test)]
extern crate skip;

mod alarm;
mod certificates;
mod core;
mod drive;
mod git;
pub mod jobs;
mod limits;
mod load;
mod notify;
mod problems;
mod service;

use api::Router;
use client::Client;
use client::engine::dirs::Dirs;
use manager::{Group, Manager, StateHandle};
use tokio::sync::watch;
use tonic::Status;

pub use crate::core::{Agenda, Controller, Input};

/// The controllers of one manager. Clones share their state.
#[derive(Clone)]
pub struct Controllers {
    context: Context,
    git: gitops::Follower,
    jobs: jobs::Jobs,
    load: load::Load,
    problems: problems::Problems,
    notifications: notify::Notifications,
}

/// What all executors work with.
#[derive(Clone)]
struct Context {
    state: StateHandle,
    full_disks: manager::FullDisks,
    /// `None` on a single machine.
    group: Option<Group>,
    /// The client calls the controllers' own services too, so it can only be created after them.
    client: watch::Sender<Option<Client>>,
}

impl Context {
    /// Returns a client that reaches all nodes.
    async fn client(&self) -> Result<Client, Status> {
        let mut slot = self.client.subscribe();
        let client = slot
            .wait_for(Option::is_some)
            .await
            .map_err(|_| stopped())?;
        client.clone().ok_or_else(stopped)
    }
}

fn stopped() -> Status {
    Status::unavailable("the manager has stopped")
}

impl Controllers {
    /// Creates the controllers without starting them.
    #[must_use]
    pub fn new(manager: &Manager, dirs: &Dirs) -> Self {
        let context = Context {
            state: manager.state(),
            full_disks: manager.full_disks(),
            group: manager.group().cloned(),
            client: watch::Sender::default(),
        };
        let git = git::follower(manager.state(), dirs);
        let problems = problems::Problems::new(context.clone(), git.clone());
        Self {
            jobs: jobs::Jobs::new(context.clone(), manager.whole_state(), dirs.data.clone()),
            load: load::Load::default(),
            notifications: notify::Notifications::new(context.clone(), &problems),
            problems,
            git,
            context,
        }
    }

    /// Returns the gRPC services, which only the leader can provide.
    #[must_use]
    pub fn services(&self) -> Router {
        Router::new()
            .with(api::sources_server(self.git.clone()))
            .with(api::monitor_server(self.clone()))
            .with(api::jobs_server(self.jobs.clone()))
    }

    /// Runs until the manager stops. `client` must reach all nodes.
    pub async fn run(self, client: Client) {
        self.context.client.send_replace(Some(client.clone()));
        // Followers also receive webhooks, and report a lost quorum.
        tokio::join!(
            self.git.listen(),
            self.notifications.run(),
            self.run_while_leading(&client)
        );
    }

    async fn run_while_leading(&self, client: &Client) {
        let Some(group) = &self.context.group else {
            return self.lead(client).await;
        };
        loop {
            let leader = group.leader();
            tokio::select! {
                () = self.lead(client), if leader == Some(group.node()) => return,
                () = group.clone().leader_changes(leader) => self.problems.forget(),
            }
        }
    }

    /// Dropping this future cancels all work. The next leader continues from the replicated state.
    async fn lead(&self, client: &Client) {
        let state = &self.context.state;
        tokio::join!(
            git::run(state, &self.git),
            self.jobs.run(),
            certificates::run(state, client.clone()),
            self.load.run(state, client.clone()),
            self.problems.run(),
        );
    }
}
