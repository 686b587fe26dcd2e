//! Posts one message to one receiver.

use cluster::ReceiverAddress;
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
    send(&String::from_utf8_lossy(&url), &delivery.body).await
}

async fn send(stored: &str, message: &serde_json::Value) -> Result<(), DeliveryError> {
    let ReceiverAddress { url, format } = ReceiverAddress::from_stored(stored);
    let (content_type, body) = super::body::body(format, message);
    let request = outbound::http_client(&Tls::default())
        .connect_timeout(DELIVERY_TIME / 2)
        .timeout(DELIVERY_TIME)
        .build()?
        .post(url)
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
            // A receiver that did not respond may have the message, but a repeated alert is better than a lost one.
            can_retry: !error.is_builder(),
        }
    }
}

#[cfg(test)]
mod tests {
    use tokio::io::{AsyncReadExt, AsyncWriteExt};
    use tokio::net::TcpListener;

    #[tokio::test]
    async fn a_message_is_retried_unless_the_receiver_has_refused_it() {
        for (response, can_retry) in [
            ("", true),
            ("HTTP/1.1 503 -\r\n\r\n", true),
            ("HTTP/1.1 400 -\r\n\r\n", false),
        ] {
            let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
            let url = format!("http://{}/hook", listener.local_addr().unwrap());
            let receive = async {
                let (mut stream, _) = listener.accept().await.unwrap();
                while stream.read_u8().await.unwrap() != b'}' {}
                stream.write_all(response.as_bytes()).await.unwrap();
            };
            let message = serde_json::json!({"event": "test"});
            let (result, ()) = tokio::join!(super::send(&url, &message), receive);
            assert_eq!(result.unwrap_err().can_retry, can_retry, "{response}");
        }
    }
}
