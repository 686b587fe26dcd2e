//! Pushes images, and manages the user's credentials for registries.

use std::sync::Mutex;

use api::node::{ImageProgress, ImagePushRequest, LoginReply, LoginRequest};
use images::{Credentials, ImageStore, Login, PullProgress};
use tokio::sync::mpsc;
use tokio_stream::wrappers::ReceiverStream;
use tonic::Status;

use super::Answers;
use super::images::{status, with_config};
use crate::limits::STREAM_PARTS;
use crate::logins::StoredLogins;
use crate::pull::on_own_thread;
use crate::pull_tracker::Layers;

/// Uploads an image and reports the progress.
pub(super) fn push(
    images: ImageStore,
    credentials: Credentials,
    request: ImagePushRequest,
) -> Answers<ImageProgress> {
    let (answers, stream) = mpsc::channel(STREAM_PARTS);
    let credentials = with_config(credentials, request.docker_config, request.environment);
    let (layers, takes) = (Mutex::new(Layers::default()), answers.clone());
    let progress = move |progress: PullProgress| {
        let mut layers = layers.lock().unwrap_or_else(|error| error.into_inner());
        layers.apply(&progress);
        let message = match progress {
            PullProgress::Retrying { reason, delay_ms } => {
                format!("retrying in {delay_ms} ms: {reason}")
            }
            _ => "pushing".to_owned(),
        };
        let transfer = layers.transfer();
        // Progress that a slow client does not read in time is outdated, so it is dropped.
        drop(takes.try_send(Ok(ImageProgress {
            message,
            done_bytes: transfer.done,
            total_bytes: transfer.total,
            ..ImageProgress::default()
        })));
    };
    host_ops::task::spawn(async move {
        let pushed = on_own_thread(async move || {
            let pushing = images.push(&request.reference, &credentials, progress);
            pushing.await
        });
        let last = pushed.await.map(|digest| ImageProgress {
            message: "pushed".to_owned(),
            digest: digest.to_string(),
            ..ImageProgress::default()
        });
        // The client may have disconnected.
        let _ = answers.send(last.map_err(|error| status(&error))).await;
    });
    Box::pin(ReceiverStream::new(stream))
}

impl super::NodeService {
    /// Returns the stored logins for a request, unless it names no stack.
    pub(super) fn stored_logins(&self, stack: &str) -> Option<StoredLogins> {
        (!stack.is_empty()).then(|| StoredLogins {
            manager: self.manager.clone(),
            stack: stack.to_owned(),
        })
    }
}

/// Checks and stores credentials, or removes them.
///
/// # Errors
/// The registry refuses them, or the file cannot be changed.
pub(super) async fn log_in(
    credentials: Credentials,
    request: LoginRequest,
) -> Result<LoginReply, Status> {
    let settings = with_config(credentials, request.docker_config, request.environment);
    let login = Login {
        registry: request.registry,
        user: request.user,
        password: request.password,
    };
    let done = on_own_thread(async move || match request.only_checks {
        true => images::check_login(&login, &settings)
            .await
            .map(|()| Default::default()),
        false => images::change_login(login, &settings).await,
    });
    let (changed, file) = done.await.map_err(|error| status(&error))?;
    Ok(LoginReply { changed, file })
}
