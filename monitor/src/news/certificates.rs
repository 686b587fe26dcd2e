//! The messages about the certificates of routes. Authorities send no mail before one expires.

use std::collections::BTreeSet;

use cluster::{State, Timestamp, age};

use super::{Event, Message, News};

impl News {
    pub(super) fn look_at_certificates(
        &mut self,
        state: &State,
        now: Timestamp,
        messages: &mut Vec<Message>,
    ) {
        let failed = state
            .certificates
            .iter()
            .filter(|(_, own)| !own.error.is_empty());
        // A new name that does not resolve yet needs no notification.
        let failed = failed.filter(|(_, own)| own.issued.is_some() || own.attempts > 0);
        let mut failed = BTreeSet::from_iter(failed.map(|(host, _)| host.clone()));
        if !failed.is_empty() {
            failed = &failed & &state.certified_hosts();
        }
        for (host, own) in failed
            .symmetric_difference(&self.uncertified)
            .filter_map(|host| state.certificates.get_key_value(host))
        {
            let left = own
                .issued
                .as_ref()
                .map(|own| age(own.expires_at.ms_since(now) / 1_000));
            let (event, text) = match (failed.contains(host), left) {
                (true, Some(left)) => (
                    Event::CertificateFailing,
                    format!(
                        "The certificate of {host} ends in {left}, and cannot be renewed: {}",
                        own.error
                    ),
                ),
                (true, None) => (
                    Event::CertificateFailing,
                    format!("{host} gets no certificate: {}", own.error),
                ),
                (false, Some(left)) if own.error.is_empty() && own.attempts == 0 => (
                    Event::CertificateIssued,
                    format!("{host} has a new certificate for {left}"),
                ),
                (false, _) => continue,
            };
            messages.push(Message::new(event, host, &text));
        }
        self.uncertified = failed;
    }
}
