//! Requests about the load of services, and about the receivers of notifications.

use api::control::{FindingsReply, FindingsRequest, TestReceiverRequest};
use api::convert::from_json;
use cluster::load::LoadView;
use cluster::{FileKind, ReceiverAddress, ReceiverFormat, ResourceAction, StoredFile, Timestamp};
use tonic::transport::Uri;

use crate::failure::{Failure, Outcome};
use crate::limits::{FINDINGS_ANSWER, RECEIVER_URL_BYTES, RECEIVERS};
use crate::{Client, Reply};

/// A receiver of notifications. Its URL is a secret.
#[derive(Clone, Debug)]
pub struct Receiver {
    /// The host of its URL, with a number if several have that host.
    pub name: String,
    pub file: StoredFile,
    /// The result of the last message from the current leader; may be empty.
    pub delivery: String,
}

impl Receiver {
    fn has_url(&self, url: &str) -> bool {
        let mut contents = ReceiverFormat::ALL
            .iter()
            .map(|format| stored(url, *format));
        contents.any(|content| api::hex::sha256(content.as_bytes()) == self.file.digest)
    }
}

fn stored(url: &str, format: ReceiverFormat) -> String {
    let url = url.to_owned();
    ReceiverAddress { url, format }.to_stored()
}

impl Client {
    /// Returns nothing without a leader.
    async fn findings(&mut self) -> FindingsReply {
        let reply =
            tokio::time::timeout(FINDINGS_ANSWER, self.monitor.findings(FindingsRequest {})).await;
        reply
            .ok()
            .and_then(Result::ok)
            .map(tonic::Response::into_inner)
            .unwrap_or_default()
    }

    /// Returns the reasons for the numbers of replicas, and for their shares of connections. The leader is only asked if `is_needed`.
    pub async fn load(&mut self, is_needed: bool) -> LoadView {
        if !is_needed {
            return LoadView::default();
        }
        from_json(&self.findings().await.load_json, "the load").unwrap_or_default()
    }

    pub async fn receivers(&mut self) -> Outcome<Vec<Receiver>> {
        let (files, mut deliveries) = (
            self.resources().await?.files,
            self.findings().await.deliveries,
        );
        let receivers = files.into_iter().filter_map(|view| {
            let name = FileKind::Receiver.name_in(&view.key)?.to_owned();
            Some(Receiver {
                delivery: deliveries.remove(&name).unwrap_or_default(),
                name,
                file: view.file,
            })
        });
        Ok(receivers.collect())
    }

    /// Adds a receiver, and returns its name. Without a format, the URL chooses it. If a receiver has this URL already,
    /// only its format changes.
    pub async fn add_receiver(
        &mut self,
        url: &str,
        format: Option<ReceiverFormat>,
    ) -> Outcome<String> {
        let uri = url.parse::<Uri>().ok().filter(|uri| {
            url.len() <= RECEIVER_URL_BYTES && matches!(uri.scheme_str(), Some("http" | "https"))
        });
        let host = uri.as_ref().and_then(Uri::host).filter(|host| !host.is_empty()).ok_or_else(|| {
            Failure::new("cannot add the receiver: its URL is not valid")
                .hint(format!("it must begin with `https://` or `http://`, and have at most {RECEIVER_URL_BYTES} characters"))
        })?;
        let format = format.unwrap_or_else(|| ReceiverFormat::of(host, url));
        let (mut known, stored) = (self.receivers().await?, stored(url, format));
        let same = known.extract_if(.., |known| known.has_url(url)).next();
        if let Some(same) = &same {
            if same.file.digest == api::hex::sha256(stored.as_bytes()) {
                return Ok(same.name.clone());
            }
            self.remove_receiver(&same.name).await?;
        }
        let mut names =
            std::iter::once(host.to_owned()).chain((2..).map(|number| format!("{host}-{number}")));
        let is_free = |name: &String| known.iter().all(|receiver| receiver.name != *name);
        let name = same.map(|same| same.name).or_else(|| names.find(is_free));
        let name = name.filter(|_| known.len() < RECEIVERS).ok_or_else(|| {
            Failure::new(format!(
                "there are already {RECEIVERS} receivers, which is the limit"
            ))
            .hint("remove one with `orc notify rm`")
        })?;
        let file = StoredFile {
            digest: self.put_blob(stored.as_bytes()).await?,
            size: stored.len() as u64,
            created_at: Timestamp::default(),
        };
        self.set_resource(
            &ResourceAction::CreateFile {
                key: FileKind::Receiver.key(&name),
                file,
            },
            "cannot add the receiver",
        )
        .await?;
        Ok(name)
    }

    /// Lets the leader send a test message to a receiver. Fails unless the receiver accepts the message.
    pub async fn test_receiver(&mut self, name: &str) -> Outcome {
        let doing = format!("cannot send a test message to {name}");
        let name = name.to_owned();
        let reply = self.monitor.test_receiver(TestReceiverRequest { name });
        let problem = reply.await.or_refused(&doing)?.problem;
        match problem.is_empty() {
            true => Ok(()),
            false => Err(Failure::new(format!("{doing}: {problem}"))),
        }
    }

    /// Removes the receiver with this name or URL, and returns its name.
    pub async fn remove_receiver(&mut self, which: &str) -> Outcome<String> {
        let found = self
            .receivers()
            .await?
            .into_iter()
            .find(|receiver| receiver.name == which || receiver.has_url(which));
        let name = found
            .ok_or_else(|| {
                Failure::new("there is no such receiver").hint("`orc notify ls` lists their names")
            })?
            .name;
        self.set_resource(
            &ResourceAction::RemoveFile(FileKind::Receiver.key(&name)),
            "cannot remove the receiver",
        )
        .await?;
        Ok(name)
    }
}
