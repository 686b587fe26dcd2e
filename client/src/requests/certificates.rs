//! The certificates of a cluster: changing their life and their authority, and naming their problems.

use std::time::Duration;

use api::pki::Authority;
use cluster::problems::Survey;
use cluster::view::ClusterView;
use cluster::{CertificatesAction, ManagersAction, NodeState, Timestamp};

use crate::client::Client;
use crate::failure::{Context, Outcome};

impl Client {
    /// Sets the life of certificates. Returns the cluster once all connected nodes have a new one, or after ten seconds.
    pub async fn set_certificate_life(&mut self, life: Duration) -> Outcome<ClusterView> {
        let ms = u64::try_from(life.as_millis()).unwrap_or(u64::MAX);
        self.change_certificates(CertificatesAction::SetLife(ms), "cannot change the cluster")
            .await
    }

    /// Replaces the authority. Returns the cluster once no connected node trusts the old one, or after ten seconds.
    pub async fn rotate_authority(&mut self) -> Outcome<ClusterView> {
        let doing = "cannot replace the certificate authority";
        let authority = Authority::create().doing(|| doing.to_owned())?;
        self.change_certificates(CertificatesAction::Rotate((&authority).into()), doing)
            .await
    }

    async fn change_certificates(
        &mut self,
        action: CertificatesAction,
        doing: &str,
    ) -> Outcome<ClusterView> {
        let action = ManagersAction::Certificates(action);
        self.set_managers(&action, doing).await?;
        self.wait_for_cluster(|cluster| {
            let mut connected = cluster
                .nodes
                .iter()
                .filter(|view| view.node.state == NodeState::Ready);
            let settings = &cluster.certificates;
            !settings.is_rotating
                && connected.all(|view| view.node.generation() >= settings.generation)
        })
        .await
    }
}

/// Returns the problems of the nodes' certificates as of `now`, each with its remedy.
pub fn problems(cluster: &ClusterView, now: Timestamp) -> Vec<String> {
    let nodes = Vec::from_iter(cluster.nodes.iter().map(|view| &view.node));
    let problems = Survey::run(now, |survey| {
        survey.check_node_certificates(&nodes, cluster.certificates.authority_since, &cluster.group)
    });
    problems.iter().map(ToString::to_string).collect()
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::requests::membership::nodes::tests::{cluster, node};

    #[test]
    fn a_certificate_is_a_problem_in_the_last_quarter_of_its_life() {
        const DAY_MS: u64 = 86_400_000;
        let cases = [
            (Some(100), 70, ""),
            (Some(100), 80, "expires in 20d; see `orc engine logs` on n1"),
            (
                Some(100),
                103,
                "expired 3d ago; see `orc engine logs` on n1",
            ),
            (None, 400, ""),
        ];
        for (life, today, expect) in cases {
            let mut cluster = cluster(vec![node(1, "n1")]);
            let node = &mut cluster.nodes[0].node;
            cluster.group.leader = Some(node.id);

            node.member.certificate = life.map(|days| cluster::CertificateStatus {
                expires_at: Timestamp(days * DAY_MS),
                ..Default::default()
            });
            let found = problems(&cluster, Timestamp(today * DAY_MS)).concat();
            assert_eq!(found.trim_start_matches("the certificate of n1 "), expect);
        }
    }
}
