//! Posts one message to one receiver.

use std::error::Error;

use client::monitor::ReceiverFormat;
use manager::StateHandle;
use reqwest::StatusCode;

use super::core::{Delivery, DeliveryError};
use crate::limits::DELIVERY_TIME;

pub(super) async fn post(state: &StateHandle, delivery: &Delivery) -> Result<(), DeliveryError> {
    let url = state.blob(&delivery.receiver.url_digest).await;
    let url = url.map_err(|_| DeliveryError {
        reason: "this manager does not have the URL".to_owned(),
        can_retry: true,
    })?;
    let url = String::from_utf8_lossy(&url);
    let (content_type, body) = super::body::body(ReceiverFormat::of_stored(&url), &delivery.body);
    let request = client_for(&url)?
        .post(&*url)
        .header("content-type", content_type)
        .body(body);
    match request.send().await?.status() {
        status if status.is_success() => Ok(()),
        status => Err(DeliveryError {
            reason: format!("it responded with {status}"),
            // Some reverse proxies answer with 404 while the receiver behind them is down.
            can_retry: status.is_server_error()
                || matches!(
                    status,
                    StatusCode::TOO_MANY_REQUESTS | StatusCode::NOT_FOUND
                ),
        }),
    }
}

impl From<reqwest::Error> for DeliveryError {
    fn from(error: reqwest::Error) -> Self {
        // The URL is a secret.
        let error = error.without_url();
        let causes = std::iter::successors(Some(&error as &dyn Error), |&cause| cause.source());
        Self {
            reason: causes.last().map(ToString::to_string).unwrap_or_default(),
            // A receiver that accepted the connection may have the message, although it did not answer.
            can_retry: error.is_connect(),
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
