//! Performs the work for one host, and writes each step of it into the state.

mod account;

use std::sync::Arc;

use api::now;
use api::x509::Leaf;
use client::Client;
use cluster::routes::{AcmeSettings, Action, Certificate, Issued};
use cluster::{State, Timestamp};
use instant_acme::{
    Account, AuthorizationStatus, CertificateIdentifier, ChallengeType, Error, Identifier,
    NewOrder, Order, OrderStatus, RetryPolicy,
};
use rcgen::{CertificateParams, DistinguishedName, KeyPair};
use tokio::sync::Mutex;

use super::authority::Authority;
use super::core::{self, Failure, Work};
use super::limits::{ADVICE_PAUSE_MS, CHECK_PAUSE_MS, VALIDATION_TIME};
use super::proof;

const POLLING: RetryPolicy = RetryPolicy::new().backoff(1.3).timeout(VALIDATION_TIME);

/// The parts that all attempts use.
#[derive(Clone)]
pub(crate) struct Shared {
    state: manager::StateHandle,
    client: Client,
    /// Held while an account is looked up, so that only one is created. It has the directory and the email address
    /// that were last sent.
    accounts: Arc<Mutex<Option<(String, String)>>>,
}

impl Shared {
    pub(crate) fn new(state: manager::StateHandle, client: Client) -> Self {
        Self {
            state,
            client,
            accounts: Arc::default(),
        }
    }

    async fn change(&mut self, action: Action) -> Result<(), Failure> {
        self.client.change_routing(action).await.map_err(of_client)
    }

    async fn read<T: Send + 'static>(
        &mut self,
        part: impl FnOnce(&State) -> T + Send + 'static,
    ) -> Result<T, Failure> {
        self.state
            .read(part)
            .await
            .map_err(|status| status.message().into())
    }

    async fn blob(&mut self, digest: &str) -> Result<Vec<u8>, Failure> {
        self.state
            .blob(digest)
            .await
            .map_err(|_| "the leader has not received a key from the other managers yet".into())
    }
}

pub(crate) struct Attempt {
    shared: Shared,
    settings: Arc<AcmeSettings>,
    host: String,
    record: Certificate,
    /// The value of a DNS record that must be removed.
    presented: Option<String>,
}

impl Attempt {
    pub(crate) fn new(
        shared: &Shared,
        settings: Arc<AcmeSettings>,
        host: &str,
        record: Certificate,
    ) -> Self {
        let (shared, host) = (shared.clone(), host.to_owned());
        Self {
            shared,
            settings,
            host,
            record,
            presented: None,
        }
    }

    /// Returns the milliseconds before the same work makes sense again, beyond the pauses in the state.
    pub(crate) async fn perform(mut self, work: Work, obstacle: Option<&'static str>) -> u64 {
        let result = match work {
            Work::Order => self.check_and_order(obstacle).await,
            Work::Ask => Ok(self.ask().await.unwrap_or(*ADVICE_PAUSE_MS.start() * 6)),
            Work::Forget => (self
                .shared
                .change(Action::Certificate(self.host.clone(), None))
                .await)
                .map(|()| 0),
        };
        result.unwrap_or_else(|failure| {
            tracing::warn!(
                "cannot store the certificate of {}: {}",
                self.host,
                failure.text
            );
            CHECK_PAUSE_MS
        })
    }

    async fn store(&mut self) -> Result<(), Failure> {
        let record = Some(self.record.clone());
        self.shared
            .change(Action::Certificate(self.host.clone(), record))
            .await
    }

    async fn check_and_order(&mut self, known: Option<&'static str>) -> Result<u64, Failure> {
        let mut obstacle = core::obstacle(&self.host, &self.settings).or(known);
        let mut addresses = Vec::new();
        if obstacle.is_none() && !self.settings.uses_dns(&self.host) {
            addresses = proof::resolve(&self.host).await;
            obstacle = addresses.is_empty().then_some(
                "the name does not resolve; orc orders a certificate as soon as it does",
            );
        }
        if let Some(text) = obstacle {
            if self.record.error != text {
                core::fail(&mut self.record, &text.into(), now());
                self.store().await?;
            }
            return Ok(CHECK_PAUSE_MS);
        }
        if self.record.attempts == 0 && self.record.issued.is_none() {
            self.record.error.clear();
        }
        core::begin(&mut self.record, now());
        self.store().await?;
        match self.order().await {
            Ok(record) => self.record = record,
            Err(mut failure) => {
                let of_nodes = |state: &State| {
                    Vec::from_iter(
                        state
                            .nodes
                            .values()
                            .flat_map(|node| node.description.addresses.clone()),
                    )
                };
                let stray = core::stray_address(&addresses, &self.shared.read(of_nodes).await?);
                if let Some(cause) = stray.filter(|_| self.record.challenge.is_some()) {
                    failure.text = format!("{cause}; {}", failure.text);
                }
                tracing::warn!(
                    "cannot get a certificate for {}: {}",
                    self.host,
                    failure.text
                );
                core::fail(&mut self.record, &failure, now());
            }
        }
        let stored = self.store().await;
        if let Some(value) = &self.presented {
            // A record that stays does no harm, and the program's error is in the log.
            let _ = proof::change_record(&self.settings.dns_program, "cleanup", &self.host, value)
                .await;
        }
        stored.map(|()| 0)
    }

    async fn order(&mut self) -> Result<Certificate, Failure> {
        let authority = Authority::new(&self.settings)?;
        let failed = |error| authority.explain(error);
        let account = self.account(&authority).await?;
        let names = [Identifier::Dns(self.host.clone())];
        // Naming the old certificate exempts a renewal from rate limits. Not every authority accepts that, nor twice.
        let mut order = Err(Error::Unsupported("the first certificate replaces none"));
        if let Some(old) = self.name_of_current().await {
            order = account
                .new_order(&request(&names, &self.settings).replaces(old))
                .await;
        }
        let mut order = match order {
            Ok(order) => order,
            Err(_) => self.new_order(&authority, &account, &names).await?,
        };
        self.prove(&authority, &mut order).await?;
        let key = KeyPair::generate().map_err(|error| error.to_string())?;
        let request = CertificateParams::new([self.host.clone()]).and_then(|mut params| {
            params.distinguished_name = DistinguishedName::new();
            params.serialize_request(&key)
        });
        let request = request.map_err(|error| error.to_string())?;
        order.finalize_csr(request.der()).await.map_err(failed)?;
        let chain = order.poll_certificate(&POLLING).await.map_err(failed)?;
        let pem = format!("{}\n{}", chain.trim_end(), key.serialize_pem());
        api::x509::check_for_host(pem.as_bytes(), &self.host)
            .map_err(|problem| format!("the certificate authority's response {problem}"))?;
        let end = Leaf::of_pem(pem.as_bytes()).and_then(|leaf| leaf.expires_at());
        let end = end
            .filter(|end| *end > now())
            .ok_or("the new certificate has expired; check the leader's clock")?;
        let digest = self
            .shared
            .client
            .put_blob(pem.as_bytes())
            .await
            .map_err(of_client)?;
        Ok(core::issued(digest, self.settings.directory(), now(), end))
    }

    /// An authority that has lost the account, or has closed it, gets a new one at the next attempt.
    async fn new_order(
        &mut self,
        authority: &Authority,
        account: &Account,
        names: &[Identifier],
    ) -> Result<Order, Failure> {
        let profile = &self.settings.profile;
        if !profile.is_empty() && account.profiles().all(|offered| offered.name != profile) {
            let offered = Vec::from_iter(account.profiles().map(|offered| offered.name));
            return Err(format!(
                "the certificate authority has no profile `{profile}`; it offers [{}], so change `orc route set --acme-profile`",
                offered.join(", ")
            )
            .into());
        }
        let order = account.new_order(&request(names, &self.settings)).await;
        if let Err(Error::Api(problem)) = &order
            && problem.r#type.as_ref().is_some_and(|kind| {
                kind.ends_with(":accountDoesNotExist") || kind.ends_with(":unauthorized")
            })
        {
            self.shared
                .change(Action::Account(self.settings.directory().to_owned(), None))
                .await?;
        }
        order.map_err(|error| authority.explain(error))
    }

    /// Answers the challenge of an order, and waits for the verdict.
    async fn prove(&mut self, authority: &Authority, order: &mut Order) -> Result<(), Failure> {
        let (failed, uses_dns) = (
            |error| authority.explain(error),
            self.settings.uses_dns(&self.host),
        );
        let mut all = order.authorizations();
        while let Some(mut own) = all.next().await.transpose().map_err(failed)? {
            if own.status == AuthorizationStatus::Valid {
                continue;
            }
            let kind = if uses_dns {
                ChallengeType::Dns01
            } else {
                ChallengeType::Http01
            };
            let mut challenge = own
                .challenge(kind)
                .ok_or("the certificate authority does not offer this challenge type")?;
            let answer = challenge.key_authorization();
            if uses_dns {
                let value = self.presented.insert(answer.dns_value());
                proof::change_record(&self.settings.dns_program, "present", &self.host, value)
                    .await?;
            } else {
                self.record.challenge = Some((challenge.token.clone(), answer.as_str().to_owned()));
                self.store().await?;
                // The authority may ask any node. A node that does not answer here is probably down.
                let look = |state: &State| (state.routing.version, state.ready_proxies());
                let (version, nodes) = self.shared.read(look).await?;
                self.shared
                    .client
                    .proxy_statuses(nodes.into_keys(), version)
                    .await;
            }
            challenge.set_ready().await.map_err(failed)?;
        }
        let verdict = match order.poll_ready(&POLLING).await {
            Ok(OrderStatus::Ready) => return Ok(()),
            other => other.err().map(failed),
        };
        // The challenge has the details.
        let mut all = order.authorizations();
        if let Some(Ok(mut own)) = all.next().await
            && let Ok(now) = own.refresh().await
            && let Some(problem) = now
                .challenges
                .iter()
                .find_map(|challenge| challenge.error.as_ref())
        {
            return Err(authority.refusal(problem));
        }
        Err(verdict.unwrap_or_else(|| "the certificate authority refused the order".into()))
    }

    fn current(&self) -> Option<Issued> {
        self.record
            .issued
            .clone()
            .filter(|own| own.directory == self.settings.directory())
    }

    async fn name_of_current(&mut self) -> Option<CertificateIdentifier<'static>> {
        let digest = self.current()?.digest;
        let (key, serial) = Leaf::of_pem(&self.shared.blob(&digest).await.ok()?)?.name()?;
        Some(CertificateIdentifier::new(key.into(), serial.into()))
    }

    /// Asks the authority when to renew (RFC 9773). Returns the milliseconds until the next question.
    async fn ask(&mut self) -> Option<u64> {
        let (mut issued, name) = (self.current()?, self.name_of_current().await?);
        let account = self
            .account(&Authority::new(&self.settings).ok()?)
            .await
            .ok()?;
        let (advice, pause) = account.renewal_info(&name).await.ok()?;
        let [start, end] =
            [advice.suggested_window.start, advice.suggested_window.end].map(|time| {
                Timestamp(u64::try_from(time.unix_timestamp()).unwrap_or_default() * 1_000)
            });
        let renew_at = core::advised(&issued, start, end);
        if std::mem::replace(&mut issued.renew_at, renew_at) != renew_at {
            self.record.issued = Some(issued);
            self.store().await.ok()?;
        }
        Some(
            pause
                .as_secs()
                .saturating_mul(1_000)
                .clamp(*ADVICE_PAUSE_MS.start(), *ADVICE_PAUSE_MS.end()),
        )
    }
}

fn request<'a>(names: &'a [Identifier], settings: &'a AcmeSettings) -> NewOrder<'a> {
    match settings.profile.as_str() {
        "" => NewOrder::new(names),
        profile => NewOrder::new(names).profile(profile),
    }
}

fn of_client(failure: client::failure::Failure) -> Failure {
    failure.in_one_line().into()
}
