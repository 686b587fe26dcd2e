//! Sends the messages of [`News`] to the receivers. Each has a queue of its own, so a slow one delays nothing else.

use std::collections::BTreeMap;
use std::time::Duration;

use client::NodeProblem;
use client::monitor::ReceiverFormat;
use cluster::{FileKind, State, Timestamp};
use reqwest::StatusCode;
use serde_json::{Value, json};
use tokio::sync::{mpsc, watch};
use tokio::task::{AbortHandle, JoinSet};
use tokio::time::sleep;
use tonic::Status;

use crate::Monitor;
use crate::limits::{ATTEMPT_DELAYS, DELIVERY_TIME, LOOK_PAUSE, WAITING_MESSAGES};
use crate::news::{Event, Message, News};

/// The digest of each receiver's URL, by its name.
pub(crate) fn receivers(state: &State) -> BTreeMap<String, String> {
    let files = state.files.iter();
    files
        .filter_map(|(key, file)| {
            Some((
                FileKind::Receiver.name_in(key)?.to_owned(),
                file.digest.clone(),
            ))
        })
        .collect()
}

/// Returns all fields of a message. `index` counts the messages of one moment.
fn stamp(message: &Message, now: Timestamp, index: usize, cluster: Value) -> Value {
    let mut body = json!(message);
    (body["id"], body["time"], body["cluster"]) = (
        json!(format!("{}-{index}", now.0)),
        json!(client::docker::rfc3339(now)),
        cluster,
    );
    body
}

impl Monitor {
    /// Sends a test message once, past the receiver's queue. Returns the reason of a failure, or an empty text.
    pub(crate) async fn send_test(&self, name: &str) -> Result<String, Status> {
        let look = |state: &State| {
            let cluster = state.cluster.as_ref().map(|cluster| &cluster.id);
            (receivers(state), json!(cluster))
        };
        let (receivers, cluster) = self.state.read(look).await?;
        let missing = || Status::not_found("there is no such receiver");
        let digest = receivers.get(name).ok_or_else(missing)?;
        let text = "Test message from orc: notifications will arrive here";
        let message = Message::new(Event::Test, name, text);
        // No other message has this index, so the id is unique.
        let body = stamp(
            &message,
            Timestamp(api::now_ms()),
            u32::MAX as usize,
            cluster,
        );
        let result = self.attempt(name, digest, &body).await;
        Ok(result.err().unwrap_or_default().0)
    }

    pub(crate) async fn notify(
        &self,
        mut checked: watch::Receiver<Vec<NodeProblem>>,
    ) -> Result<(), Status> {
        let (mut changes, mut news) = (self.state.changes().await?, None::<News>);
        let (mut queues, mut tasks) = (
            BTreeMap::<_, (mpsc::Sender<Value>, AbortHandle)>::new(),
            JoinSet::new(),
        );
        loop {
            changes.mark_unchanged();
            let (now, problems) = (
                Timestamp(api::now_ms()),
                checked.borrow_and_update().clone(),
            );
            let look = move |state: &State| {
                let receivers = receivers(state);
                let mut news =
                    (!receivers.is_empty()).then(|| news.unwrap_or_else(|| News::of(state, now)));
                let messages = news
                    .as_mut()
                    .map(|news| [news.look(state, now), news.look_at_checks(&problems)].concat())
                    .unwrap_or_default();
                (
                    receivers,
                    news,
                    messages,
                    state.cluster.as_ref().map(|cluster| cluster.id.clone()),
                )
            };
            let (receivers, next, messages, cluster) = self.state.read(look).await?;
            news = next;
            queues
                .extract_if(.., |(name, digest), _| receivers.get(name) != Some(digest))
                .for_each(|(_, (_, task))| task.abort());
            while tasks.try_join_next().is_some() {}
            self.deliveries
                .send_modify(|results| results.retain(|name, _| receivers.contains_key(name)));
            for (index, message) in messages.iter().enumerate() {
                let body = stamp(message, now, index, json!(cluster));
                for receiver in receivers.clone() {
                    let (queue, _) = queues.entry(receiver.clone()).or_insert_with(|| {
                        let (queue, bodies) = mpsc::channel(WAITING_MESSAGES);
                        (
                            queue,
                            tasks.spawn(self.clone().deliver(receiver.clone(), bodies)),
                        )
                    });
                    if queue.try_send(body.clone()).is_err() {
                        tracing::warn!(
                            "a notification for {} is dropped, because {WAITING_MESSAGES} are waiting",
                            receiver.0
                        );
                    }
                }
            }
            // Without receivers, the look is cheap, and the first must not miss what follows its addition.
            if news.is_some() {
                sleep(LOOK_PAUSE).await;
            }
            if !news.as_ref().is_some_and(News::needs_time) {
                let changed = tokio::select! {
                    changed = changes.changed() => changed,
                    changed = checked.changed() => changed,
                };
                changed.map_err(|_| crate::stopped())?;
            }
        }
    }

    async fn deliver(self, (name, digest): (String, String), mut bodies: mpsc::Receiver<Value>) {
        while let Some(body) = bodies.recv().await {
            for delay in ATTEMPT_DELAYS {
                // A receiver that has failed needs time to recover.
                sleep(Duration::from_secs(delay)).await;
                if !matches!(self.attempt(&name, &digest, &body).await, Err((_, true))) {
                    break;
                }
            }
        }
    }

    /// Posts a message, and records the result.
    async fn attempt(&self, name: &str, digest: &str, body: &Value) -> Result<(), (String, bool)> {
        let result = self.post(digest, body).await;
        let text = result.as_ref().map_or_else(
            |(problem, _)| format!("failed: {problem}"),
            |()| "delivered".to_owned(),
        );
        if result.is_err() {
            tracing::warn!("a notification for {name} has {text}");
        }
        self.deliveries
            .send_modify(|results| drop(results.insert(name.to_owned(), text)));
        result
    }

    /// An error has its reason, and whether to try again. A receiver that has not answered may have the message.
    async fn post(&self, digest: &str, message: &Value) -> Result<(), (String, bool)> {
        let url = self
            .state
            .blob(digest)
            .await
            .map_err(|_| ("this manager does not have the URL".to_owned(), true))?;
        let url = String::from_utf8_lossy(&url);
        let (kind, body) = crate::body::body(ReceiverFormat::of_stored(&url), message);
        let send = async {
            client_for(&url)?
                .post(&*url)
                .header("content-type", kind)
                .body(body)
                .send()
                .await
        };
        match send.await.map(|answer| answer.status()) {
            Ok(status) if status.is_success() => Ok(()),
            Ok(status) => Err((
                format!("it answers {status}"),
                status.is_server_error() || status == StatusCode::TOO_MANY_REQUESTS,
            )),
            Err(error) => {
                let (is_unsent, error) = (error.is_connect(), error.without_url());
                let causes =
                    std::iter::successors(Some(&error as &dyn std::error::Error), |error| {
                        error.source()
                    });
                Err((
                    causes.last().map(ToString::to_string).unwrap_or_default(),
                    is_unsent,
                ))
            }
        }
    }
}

fn client_for(url: &str) -> reqwest::Result<reqwest::Client> {
    // An error means that the program has chosen a provider already.
    let _ = rustls::crypto::ring::default_provider().install_default();
    let builder = || {
        reqwest::Client::builder()
            .redirect(reqwest::redirect::Policy::none())
            .user_agent("orc")
            .connect_timeout(DELIVERY_TIME / 2)
            .timeout(DELIVERY_TIME)
    };
    match builder().build() {
        // The library refuses a host that trusts nobody, although plain HTTP works there.
        Err(_) if url.starts_with("http:") => builder().tls_certs_only([]).build(),
        built => built,
    }
}
