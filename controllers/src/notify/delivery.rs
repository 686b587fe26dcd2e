//! Posts one message to one receiver.

use client::monitor::ReceiverFormat;
use manager::StateHandle;
use outbound::{Failure, Tls};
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
    let request = outbound::http_client(&Tls::default())
        .connect_timeout(DELIVERY_TIME / 2)
        .timeout(DELIVERY_TIME)
        .build()?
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
        Self {
            reason: Failure::of_request(&error).reason,
            // A receiver that accepted the connection may have the message, although it did not answer.
            can_retry: error.is_connect(),
        }
    }
}
