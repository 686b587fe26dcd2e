//! Obtains and renews the certificates of routes from an ACME certificate authority.
//!
//! Invariant: an attempt is in the state before the authority hears of it, so no restart or new leader shortens a pause.
//! Invariant: only hosts in the specs get an order, never a name that a client has sent.
//!
//! Private keys and ACME accounts are stored as blobs, like secrets.

mod attempt;
mod authority;
mod core;
mod limits;
mod proof;

use client::Client;
use cluster::Timestamp;
use manager::StateHandle;
use tonic::Status;

use self::attempt::{Attempt, Shared};
use self::core::{Assignment, CertificateController};
use crate::drive::{Executor, drive};

pub(crate) async fn run(state: &StateHandle, client: Client) {
    drive(
        state,
        CertificateController::default(),
        Shared::new(state.clone(), client),
    )
    .await;
}

impl Executor<CertificateController> for Shared {
    async fn perform(&self, assignment: Assignment) -> Result<Timestamp, Status> {
        let attempt = Attempt::new(
            self,
            assignment.settings,
            &assignment.host,
            assignment.record,
        );
        let pause_ms = attempt.perform(assignment.work, assignment.obstacle).await;
        Ok(api::now().plus_ms(pause_ms))
    }
}
