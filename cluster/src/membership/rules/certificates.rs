//! Applies changes to the certificates of a cluster.

use crate::apply::{Step, conflict, conflict_with_hint};
use crate::limits::{CERTIFICATE_LIFE_RANGE_MS, FORMER_AUTHORITIES};
use crate::{Authority, CertificatesAction, Event, Generation, Node, Refusal, age, node_names};

impl Step<'_> {
    pub(crate) fn change_certificates(
        &mut self,
        action: CertificatesAction,
    ) -> Result<(), Refusal> {
        match action {
            CertificatesAction::Report(node, status) => {
                // Only a rotation makes a decision depend on it.
                self.state.touched.nodes_changed |=
                    self.cluster()?.managers.certificates.is_rotating;
                self.node(node)?.member.certificate = Some(status);
                self.events.insert(Event::Node(node));
                return Ok(());
            }
            CertificatesAction::SetLife(ms) if CERTIFICATE_LIFE_RANGE_MS.contains(&ms) => {
                let certificates = &mut self.cluster()?.managers.certificates;
                certificates.life_ms = ms;
                certificates.changes += 1;
            }
            CertificatesAction::SetLife(_) => {
                let (least, most) = CERTIFICATE_LIFE_RANGE_MS.into_inner();
                let [least, most] = [least, most].map(|ms| age(ms / 1_000));
                return Err(conflict(format!(
                    "the certificate lifetime must be between {least} and {most}"
                )));
            }
            CertificatesAction::Rotate(authority) => self.start_rotation(authority)?,
            CertificatesAction::FinishRotation if self.state.can_finish_rotation() => {
                let former = self.needed_authorities();
                let certificates = &mut self.cluster()?.managers.certificates;
                (certificates.former, certificates.is_rotating) = (former, false);
                certificates.changes += 1;
            }
            CertificatesAction::FinishRotation => return Ok(()),
        }
        self.events.insert(Event::Membership);
        Ok(())
    }

    fn start_rotation(&mut self, authority: Authority) -> Result<(), Refusal> {
        if self.cluster()?.managers.certificates.is_rotating {
            let message = "the last rotation has not finished".to_owned();
            return Err(conflict_with_hint(
                message,
                "`orc cluster status` names the nodes that it waits for",
            ));
        }
        let mut former = self.needed_authorities();
        if former.len() >= FORMER_AUTHORITIES {
            let absent = node_names(
                self.state
                    .nodes
                    .values()
                    .filter(|node| node.generation() < former[0].0),
            );
            return Err(conflict_with_hint(
                format!(
                    "{absent} missed {FORMER_AUTHORITIES} rotations, and could not return after another one"
                ),
                "start each of these nodes, or remove it with `orc node rm`",
            ));
        }
        let cluster = self.cluster()?;
        // Tokens contain the hash of the authority.
        cluster.tokens.clear();
        let managers = &mut cluster.managers;
        managers.certificates.changes += 1;
        former.push((
            managers.generation(),
            std::mem::replace(&mut cluster.authority, authority),
        ));
        (
            managers.certificates.former,
            managers.certificates.is_rotating,
        ) = (former, true);
        Ok(())
    }

    /// Returns the replaced authorities whose successor some node may not know.
    fn needed_authorities(&self) -> Vec<(Generation, Authority)> {
        let oldest = self.state.nodes.values().map(Node::generation).min();
        let former = self
            .state
            .managers()
            .into_iter()
            .flat_map(|all| &all.certificates.former);
        former
            .filter(|(since, _)| Some(*since) > oldest)
            .cloned()
            .collect()
    }
}
