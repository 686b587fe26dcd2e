//! Checks that the sender of a webhook knows the secret. The body is hashed while it arrives, and not stored.

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use http::HeaderMap;
use ring::hmac;

use crate::limits::WEBHOOK_CLOCK_SECONDS;

/// Headers with the HMAC-SHA256 of the body in hexadecimal. Those of GitHub and Bitbucket begin with `sha256=`.
const SIGNATURES: [&str; 4] = [
    "x-hub-signature",
    "x-hub-signature-256",
    "x-gitea-signature",
    "x-forgejo-signature",
];

/// The check of one request.
pub(crate) struct Check {
    /// The hashes of the body so far, each with the signatures that the sender offers for it.
    hashes: Vec<(hmac::Context, Vec<Vec<u8>>)>,
    /// Whether a header contains the secret itself.
    has_token: bool,
    has_secret: bool,
}

impl Check {
    /// Begins the check with the headers of a request. An empty secret is never right.
    pub(crate) fn new(secret: &str, headers: &HeaderMap, now_seconds: u64) -> Self {
        let text = |name: &str| headers.get(name).and_then(|value| value.to_str().ok());
        let signatures = SIGNATURES
            .iter()
            .filter_map(|name| api::hex::decode(text(name)?.trim_start_matches("sha256=")));
        let mut hashes = vec![(hash(secret.as_bytes(), ""), signatures.collect())];
        if let [Some(id), Some(time), Some(list)] =
            ["webhook-id", "webhook-timestamp", "webhook-signature"].map(text)
            && time
                .parse()
                .is_ok_and(|time| now_seconds.abs_diff(time) <= WEBHOOK_CLOCK_SECONDS)
        {
            let signatures = list
                .split(' ')
                .filter_map(|text| STANDARD.decode(text.strip_prefix("v1,")?).ok());
            // Standard Webhooks write their keys in base64. Some senders use the text itself.
            let decoded = STANDARD.decode(secret.trim_start_matches("whsec_"));
            for key in [
                decoded.as_deref().unwrap_or(secret.as_bytes()),
                secret.as_bytes(),
            ] {
                hashes.push((
                    hash(key, &format!("{id}.{time}.")),
                    signatures.clone().collect(),
                ));
            }
        }
        let bearer = text("authorization").and_then(|value| value.strip_prefix("Bearer "));
        let mut tokens = text("x-gitlab-token").into_iter().chain(bearer);
        Self {
            hashes,
            has_token: tokens.any(|token| is_equal(token.as_bytes(), secret.as_bytes())),
            has_secret: !secret.is_empty(),
        }
    }

    /// Adds a part of the body.
    pub(crate) fn update(&mut self, part: &[u8]) {
        self.hashes
            .iter_mut()
            .for_each(|(hash, _)| hash.update(part));
    }

    /// Returns whether the sender knows the secret.
    pub(crate) fn finish(self) -> bool {
        let is_signed = self.hashes.into_iter().any(|(hash, signatures)| {
            let expected = hash.sign();
            signatures
                .iter()
                .any(|signature| is_equal(signature, expected.as_ref()))
        });
        self.has_secret && (is_signed || self.has_token)
    }
}

fn hash(key: &[u8], start: &str) -> hmac::Context {
    let mut hash = hmac::Context::with_key(&hmac::Key::new(hmac::HMAC_SHA256, key));
    hash.update(start.as_bytes());
    hash
}

/// Compares two texts in a time that does not depend on their content.
fn is_equal(a: &[u8], b: &[u8]) -> bool {
    let key = hmac::Key::new(hmac::HMAC_SHA256, &[]);
    hmac::verify(&key, a, hmac::sign(&key, b).as_ref()).is_ok()
}

#[cfg(test)]
mod tests {
    use super::*;

    /// GitHub's published example.
    const SECRET: &str = "It's a Secret to Everybody";
    const SIGNATURE: &str = "757107ea0eb2509fc211221cce984b8a37570b6d7586c22c46f4379c8b043e17";

    #[test]
    fn only_a_sender_with_the_secret_is_accepted() {
        let check = |secret: &str, header: &'static str, value: &str, expect: bool| {
            let headers = HeaderMap::from_iter([(
                http::HeaderName::from_static(header),
                http::HeaderValue::from_str(value).expect("a header"),
            )]);
            let mut check = Check::new(secret, &headers, 0);
            check.update(b"Hello, ");
            check.update(b"World!");
            assert_eq!(check.finish(), expect, "{header}: {value}");
        };
        let github = format!("sha256={SIGNATURE}");
        check(SECRET, "x-hub-signature-256", &github, true);
        check(
            SECRET,
            "x-hub-signature-256",
            &github.replace("e17", "e18"),
            false,
        );
        check(SECRET, "x-hub-signature", &github, true);
        check("other", "x-hub-signature-256", &github, false);
        check(SECRET, "x-gitea-signature", SIGNATURE, true);
        check(SECRET, "x-forgejo-signature", &SIGNATURE[..62], false);
        check(SECRET, "x-gitlab-token", SECRET, true);
        check(SECRET, "x-gitlab-token", "", false);
        check(SECRET, "authorization", &format!("Bearer {SECRET}"), true);
        check(SECRET, "authorization", SECRET, false);
        check("", "authorization", "Bearer ", false);
    }

    #[test]
    fn a_standard_webhook_signs_its_id_and_time() {
        let check = |secret: &str, id: &str, now: u64| {
            let mut headers = HeaderMap::new();
            let signatures = "v1,b2xk v1,erwiqKpQfjLq6kdYVFAUD7y1gXDhHJsd7m5+RLfY4k8=";
            headers.insert("webhook-id", id.parse().unwrap());
            headers.insert("webhook-timestamp", 1000.into());
            headers.insert("webhook-signature", signatures.parse().unwrap());
            let mut check = Check::new(secret, &headers, now);
            check.update(b"{}");
            check.finish()
        };
        assert!(check("whsec_b3VyIGtleQ==", "push-1", 1010) && check("our key", "push-1", 990));
        assert!(!check("other", "push-1", 1000) && !check("our key", "push-2", 1000));
        assert!(!check("our key", "push-1", 2000));
    }

    #[test]
    fn fuzz_webhooks_without_the_secret_are_refused() {
        let signed = format!("x-hub-signature-256:sha256={SIGNATURE}\nauthorization:Bearer a");
        let standard =
            "webhook-id:a\nwebhook-timestamp:1\nwebhook-signature:v1,YQ== v1,Yg==\nx-gitlab-token:";
        crate::fuzz::text(&[&signed, standard], |text| {
            let headers = text.lines().filter_map(|line| {
                let (name, value) = line.split_once(':')?;
                Some((name.parse::<http::HeaderName>().ok()?, value.parse().ok()?))
            });
            // A fuzzer would learn a constant, but this secret is longer than its input.
            let mut check = Check::new(&format!("{text}!"), &headers.collect(), 0);
            check.update(text.as_bytes());
            assert!(!check.finish());
        });
    }
}
