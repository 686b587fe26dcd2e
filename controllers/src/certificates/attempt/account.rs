//! Finds or creates the account at an authority.

use cluster::FileKind;
use cluster::routes::Action;
use instant_acme::{Account, ExternalAccountKey, NewAccount};

use super::{Attempt, of_client};
use crate::certificates::authority::Authority;
use crate::certificates::core::Failure;

impl Attempt {
    pub(super) async fn account(&mut self, authority: &Authority) -> Result<Account, Failure> {
        let mut known_contact = self.shared.accounts.clone().lock_owned().await;
        let settings = self.settings.clone();
        let (failed, directory) = (|error| authority.explain(error), settings.directory());
        let contact = (!settings.email.is_empty()).then(|| format!("mailto:{}", settings.email));
        let contacts = Vec::from_iter(contact.as_deref());
        let wanted_contact = Some((directory.to_owned(), settings.email.clone()));
        let key = directory.to_owned();
        let digest = self
            .shared
            .read(move |state| state.routing.accounts.get(&key).cloned());
        if let Some(digest) = digest.await? {
            let stored = serde_json::from_slice(&self.shared.blob(&digest).await?)
                .map_err(|_| "the ACME account is damaged")?;
            let account = authority.account().from_credentials(stored).await;
            let account = account.map_err(failed)?;
            if contact.is_some() && *known_contact != wanted_contact {
                // A refused address must not keep a certificate from being renewed.
                match account.update_contacts(&contacts).await.map_err(failed) {
                    Ok(()) => *known_contact = wanted_contact,
                    Err(failure) => {
                        tracing::warn!("cannot change the ACME contact: {}", failure.text)
                    }
                }
            }
            return Ok(account);
        }
        let new = NewAccount {
            contact: &contacts,
            terms_of_service_agreed: true,
            only_return_existing: false,
        };
        let binding = self.external_key().await?;
        let created = authority
            .account()
            .create(&new, directory.to_owned(), binding.as_ref());
        let (account, credentials) = created.await.map_err(failed)?;
        let credentials = api::convert::to_json(&credentials);
        let digest = self.shared.client.put_blob(&credentials).await;
        let action = Action::Account(directory.to_owned(), Some(digest.map_err(of_client)?));
        self.shared.change(action).await?;
        *known_contact = wanted_contact;
        Ok(account)
    }

    /// Returns the key for external account binding (RFC 8555, section 7.3.4), if the user has set one.
    async fn external_key(&mut self) -> Result<Option<ExternalAccountKey>, Failure> {
        let (id, name) = (
            self.settings.eab_key_id.clone(),
            self.settings.eab_secret.clone(),
        );
        if id.is_empty() {
            return Ok(None);
        }
        let key = FileKind::Secret.key(&name);
        let digest = self
            .shared
            .read(move |state| Some(state.files.get(&key)?.digest.clone()));
        let digest = digest.await?.ok_or_else(|| {
            format!("secret `{name}` does not exist; create it with `orc secret create {name}`, and run `orc route retry`")
        })?;
        let content = self.shared.blob(&digest).await?;
        let key = api::hex::from_base64(String::from_utf8_lossy(&content).trim());
        let key = key.ok_or_else(|| format!("secret `{name}` is not a key in Base64"))?;
        Ok(Some(ExternalAccountKey::new(id, &key)))
    }
}
