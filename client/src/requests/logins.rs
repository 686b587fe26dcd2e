//! Stores, lists and removes the registry logins of stacks.

use api::node::LoginRequest;
use cluster::{LoginScope, RegistryLogin, ResourceAction, StoredFile, Timestamp};

use crate::Client;
use crate::failure::{Failure, Outcome};
use crate::limits::{LOGIN_BYTES, LOGINS};

/// A stored login, without its secret content.
#[derive(Clone, Debug)]
pub struct StoredLogin {
    pub registry: String,
    /// See [`LoginScope::stacks`].
    pub stacks: String,
    pub created_at: Timestamp,
}

impl StoredLogin {
    fn key(&self) -> String {
        let (registry, stacks) = (&self.registry, &self.stacks);
        LoginScope { registry, stacks }.key()
    }
}

impl Client {
    pub async fn stored_logins(&mut self) -> Outcome<Vec<StoredLogin>> {
        let files = self.resources().await?.files.into_iter();
        let logins = files.filter_map(|view| {
            let scope = LoginScope::of_key(&view.key)?;
            Some(StoredLogin {
                registry: scope.registry.to_owned(),
                stacks: scope.stacks.to_owned(),
                created_at: view.file.created_at,
            })
        });
        Ok(logins.collect())
    }

    /// Checks a login with its registry, and stores it for the stacks that match some patterns, in place of an earlier one.
    pub async fn store_login(
        &mut self,
        registry: &str,
        patterns: &[String],
        login: RegistryLogin,
    ) -> Outcome {
        const DOING: &str = "cannot store the login";
        let content = api::convert::to_json(&login);
        let known = Vec::from_iter(self.stored_logins().await?.iter().map(StoredLogin::key));
        let keys = Vec::from_iter(
            patterns
                .iter()
                .map(|stacks| LoginScope { registry, stacks }.key()),
        );
        let added = keys.iter().filter(|key| !known.contains(key)).count();
        if content.len() > LOGIN_BYTES || known.len() + added > LOGINS {
            return Err(Failure::new(format!(
                "{DOING}: the limit is {LOGINS} logins of {LOGIN_BYTES} bytes each"
            )));
        }
        // An engine of an earlier release would store the password in a file instead of only checking it.
        if cluster::ClusterVersion::parse(&self.version().await?.program)
            < Some(cluster::ClusterVersion::CURRENT)
        {
            return Err(
                Failure::new(format!("{DOING}: the engine runs an earlier release"))
                    .hint("upgrade it first"),
            );
        }
        self.log_in(LoginRequest {
            registry: registry.to_owned(),
            user: login.username,
            password: login.password,
            only_checks: true,
            ..LoginRequest::default()
        })
        .await?;
        let file = StoredFile {
            digest: self.put_blob(&content).await?,
            size: content.len() as u64,
            created_at: Timestamp::default(),
        };
        for key in keys {
            let file = file.clone();
            let action = match known.contains(&key) {
                true => ResourceAction::UpdateFile {
                    key,
                    file,
                    author: String::new(),
                },
                false => ResourceAction::CreateFile { key, file },
            };
            self.set_resource(&action, DOING).await?;
        }
        Ok(())
    }

    pub async fn remove_login(&mut self, login: &StoredLogin) -> Outcome {
        let action = ResourceAction::RemoveFile(login.key());
        self.set_resource(&action, "cannot remove the login")
            .await
            .map(drop)
    }
}
