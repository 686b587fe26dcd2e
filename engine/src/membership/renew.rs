//! Keeps the certificate of this node valid. A manager signs its own; other nodes ask any manager.
//!
//! The state records which key belongs to each node, so any manager can issue a new certificate, even when there is no
//! leader and the node has no valid certificate left.

use std::net::SocketAddr;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use api::convert::{from_json, to_json};
use api::identity::Issued;
use api::managers::{CertificateReport, RenewRequest};
use api::now;
use api::pki::NodeKey;
use api::{Identity, tls};
use cluster::{Generation, Role};
use tokio::sync::{Mutex, watch};
use tokio::time::{Instant, sleep, timeout};
use tonic::transport::Channel;

use super::Refused;
use crate::limits::{CUT_OFF, RENEWAL_CHECK, RENEWAL_RETRY_LONGEST, ROUTE_WAIT};
use crate::node_file::NodeFile;
use crate::uplink::{Uplink, retry_delay};

/// The fields of [`super::MembershipService`] that a renewal needs. They exist before the agent, whose start can depend
/// on a valid certificate.
pub(crate) struct Renewer {
    pub(crate) data: PathBuf,
    pub(crate) group: Option<manager::Group>,
    pub(crate) restart: watch::Sender<bool>,
    pub(crate) busy: Arc<Mutex<()>>,
}

impl Renewer {
    /// Renews the certificate when it is due, and when the cluster has changed its settings.
    pub(crate) async fn run(self, uplink: Uplink) {
        let mut rosters = uplink.roster.subscribe();
        let (mut attempts, mut failures) = (0, 0_u64);
        loop {
            let (identity, start) = (uplink.identity.get(), Instant::now());
            let mut wanted = identity.trust.generation;
            tokio::select! {
                () = becomes_due(&identity) => {}
                _ = rosters.wait_for(|roster| roster.generation > wanted) => {}
                // The authority may have been replaced while this node was away.
                () = uplink.stays_down(CUT_OFF) => {}
            }
            // Successes count, too: with a wrong clock, a new certificate is due at once.
            attempts = if start.elapsed() > 2 * CUT_OFF {
                0
            } else {
                attempts + 1
            };
            let is_due = identity.needs_renewal(now());
            let is_needed = is_due || rosters.borrow_and_update().generation > wanted;
            wanted.changes += u64::from(!is_due);
            match self.renew(&uplink, wanted).await {
                Ok(()) => failures = 0,
                Err(refused) if is_needed => {
                    failures += 1;
                    // The first attempt can reach a manager that has not applied the change yet.
                    if failures == 2 {
                        tracing::warn!(
                            "cannot renew the certificate of this node: {}",
                            refused.reason
                        );
                    }
                }
                Err(_) => {}
            }

            let _ = timeout(
                retry_delay(attempts, RENEWAL_RETRY_LONGEST),
                rosters.changed(),
            )
            .await;
        }
    }

    /// Gets a certificate of at least this generation, saves it, and uses it for new connections.
    async fn renew(&self, uplink: &Uplink, wanted: Generation) -> Result<(), Refused> {
        let identity = uplink.identity.get();
        let own = match &self.group {
            Some(group) => group.renew_own(request(&identity, wanted)?).await.ok(),
            None => None,
        };
        let issued = match own {
            Some(issued) => issued,
            None => ask_managers(&identity, wanted, uplink.addresses()).await?,
        };
        let generation = issued.trust.generation;
        // With that certificate, the manager would give up its state without the user's `orc join`.
        if self
            .group
            .as_ref()
            .is_some_and(|group| generation.recoveries >= group.view().epoch)
        {
            return Err("the cluster was recovered without this manager"
                .to_owned()
                .into());
        }
        let _busy = self.busy.lock().await;
        let file = NodeFile::read(&self.data, identity.node)?;
        let Some(mut file) = file.filter(|_| !*self.restart.borrow()) else {
            return Ok(());
        };
        file.identity.renew(issued);
        let saved = file.write(&self.data);
        // A full disk must not let the certificate expire. But the cluster forgets an authority once all nodes have
        // reported its successor, so a new generation must be on the disk.
        if saved.is_ok() || generation == identity.trust.generation {
            uplink.identity.set(file.identity);
            tracing::info!("renewed the certificate of this node");
        }
        Ok(saved?)
    }
}

/// Reports each certificate to the leader.
pub(crate) async fn report_certificates(uplink: Uplink, manager: Channel) {
    let (mut identities, mut rosters) = (uplink.identity.subscribe(), uplink.roster.subscribe());
    let mut failures = 0;
    // The waits cannot fail: `uplink` has the senders.
    loop {
        let status_json = to_json(&identities.borrow_and_update().status());
        let mut leader = api::roster_client(manager.clone());
        if leader
            .report_certificate(CertificateReport { status_json })
            .await
            .is_ok()
        {
            failures = 0;
            let _ = identities.changed().await;
        } else {
            failures += 1;
            let _ = timeout(
                retry_delay(failures, RENEWAL_RETRY_LONGEST),
                rosters.changed(),
            )
            .await;
        }
    }
}

/// Asks the first manager that answers for a certificate of at least this generation.
pub(super) async fn ask_managers(
    identity: &Identity,
    wanted: Generation,
    addresses: Vec<SocketAddr>,
) -> Result<Issued, Refused> {
    let mut manager = api::renewal_client(tls::connect_as_stranger(
        Arc::new(identity.clone()),
        addresses,
    ));
    let reply = timeout(ROUTE_WAIT, manager.renew(request(identity, wanted)?)).await;
    let reply = reply.map_err(|_| "no manager responds".to_owned())??;
    Ok(from_json(&reply.get_ref().issued_json, "the certificate")?)
}

fn request(identity: &Identity, wanted: Generation) -> Result<RenewRequest, Refused> {
    let key = NodeKey::from_der(&identity.key).map_err(|error| error.to_string())?;
    Ok(RenewRequest {
        node: identity.node.0,
        public_key: key.public_key(),
        is_manager: identity.role == Role::Manager,
        generation_json: to_json(&wanted),
    })
}

async fn becomes_due(identity: &Identity) {
    while !identity.needs_renewal(now()) {
        let left = identity.status().renew_at().ms_since(now());
        sleep(Duration::from_millis(left).min(RENEWAL_CHECK)).await;
    }
}
