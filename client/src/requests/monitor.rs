//! Requests about the load of services, and about the receivers of notifications.

use std::collections::BTreeMap;
use std::time::Duration;

use api::control::{FindingsRequest, OutlookRequest, TestReceiverRequest};
use api::convert::from_json;
use cluster::load::LoadView;
use cluster::view::Outlook;
use cluster::{FileKind, ReceiverAddress, ReceiverFormat, ResourceAction, StoredFile, Timestamp};
use tonic::transport::Uri;
use tonic::{Code, Response, Status};

use crate::failure::{Failure, Outcome};
use crate::limits::{FINDINGS_ANSWER, RECEIVER_URL_BYTES, RECEIVERS};
use crate::report::Report;
use crate::{Client, Reply};

/// A receiver of notifications. Its URL is a secret.
#[derive(Clone, Debug)]
pub struct Receiver {
    /// The host of its URL, with a number if several have that host.
    pub name: String,
    pub file: StoredFile,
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

/// Waits for a reply that only adds to a view. If there is none, it warns that the view lacks `what`.
async fn optional_reply<T>(
    what: &str,
    patience: Duration,
    call: impl Future<Output = Result<Response<T>, Status>>,
    output: &dyn Report,
) -> Option<T> {
    let reason = match tokio::time::timeout(patience, call).await {
        Ok(Ok(reply)) => return Some(reply.into_inner()),
        // This user never sees it, so nothing is missing.
        Ok(Err(status)) if status.code() == Code::PermissionDenied => return None,
        Ok(Err(status)) => status.message().to_owned(),
        Err(_) => format!(
            "the engine did not answer within {} seconds",
            patience.as_secs()
        ),
    };
    output.warning(&format!("cannot show {what}: {reason}"));
    None
}

impl Client {
    /// Returns the leader's judgement. Warns if it does not answer.
    pub async fn outlook(&mut self, output: &dyn Report) -> Option<Outlook> {
        let what = "recovery options and the effects of losing a node";
        let call = self.monitor.outlook(OutlookRequest {});
        let reply = optional_reply(what, FINDINGS_ANSWER, call, output).await?;
        from_json(&reply.outlook_json, "the outlook").ok()
    }

    /// Returns the reasons for the numbers of replicas, and for their shares of connections. The leader is only asked if
    /// `is_needed`. Warns if it does not answer.
    pub async fn load(&mut self, is_needed: bool, output: &dyn Report) -> LoadView {
        if !is_needed {
            return LoadView::default();
        }
        let call = self.monitor.findings(FindingsRequest {});
        let reply = optional_reply("the load of services", FINDINGS_ANSWER, call, output).await;
        from_json(&reply.unwrap_or_default().load_json, "the load").unwrap_or_default()
    }

    /// Returns the result of the current leader's last message to each receiver. Warns if it does not answer.
    pub async fn deliveries(&mut self, output: &dyn Report) -> BTreeMap<String, String> {
        let call = self.monitor.findings(FindingsRequest {});
        let reply = optional_reply("the last messages", FINDINGS_ANSWER, call, output).await;
        reply.unwrap_or_default().deliveries.into_iter().collect()
    }

    pub async fn receivers(&mut self) -> Outcome<Vec<Receiver>> {
        let files = self.resources().await?.files;
        let receivers = files.into_iter().filter_map(|view| {
            let name = FileKind::Receiver.name_in(&view.key)?.to_owned();
            Some(Receiver {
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

#[cfg(test)]
mod tests {
    use super::*;
    use crate::report::{Message, Messages};

    #[tokio::test]
    async fn a_late_or_failed_reply_is_reported() {
        let check = async |reply: Option<Result<u8, Status>>| {
            let call = async {
                match reply {
                    Some(reply) => reply.map(Response::new),
                    None => std::future::pending().await,
                }
            };
            let messages = Messages::default();
            let found = optional_reply("the load", Duration::ZERO, call, &messages).await;
            match &messages.take()[..] {
                [Message::Warning(text)] => Err(text.clone()),
                _ => Ok(found),
            }
        };
        assert_eq!(check(Some(Ok(1))).await, Ok(Some(1)));
        let denied = Status::permission_denied("no role");
        assert_eq!(check(Some(Err(denied))).await, Ok(None));
        let failed = check(Some(Err(Status::unavailable("no leader")))).await;
        assert_eq!(failed.unwrap_err(), "cannot show the load: no leader");
        assert_eq!(
            check(None).await.unwrap_err(),
            "cannot show the load: the engine did not answer within 0 seconds"
        );
    }
}
