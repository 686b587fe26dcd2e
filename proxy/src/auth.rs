//! Authenticates clients by a password, or by asking a login service.

use std::collections::{BTreeMap, HashMap};
use std::sync::{Arc, OnceLock};

use base64::prelude::{BASE64_STANDARD, Engine};
use http::request::Parts;
use http::{HeaderMap, HeaderName, HeaderValue, Request, Uri, header};
use ring::hmac;
use tokio::sync::Semaphore;

use crate::body::Upload;
use crate::headers;
use crate::limits::BCRYPT_COST;

/// The users of a route with basic authentication.
pub(crate) struct Basic {
    users: HashMap<Vec<u8>, User>,
    /// A random key for the digests of verified passwords.
    key: hmac::Key,
    /// Allows one bcrypt check at a time, so that wrong passwords for a route cannot occupy every processor.
    turn: Arc<Semaphore>,
}

struct User {
    name: HeaderValue,
    hash: String,
    /// The digest of the password, once bcrypt has accepted it. Browsers send the password with each request.
    /// From then on, a quick answer reveals a correct guess: bcrypt protects the stored hash, but does not slow down guessing.
    verified: OnceLock<hmac::Tag>,
}

impl Basic {
    pub(crate) fn new(users: &BTreeMap<String, String>) -> Result<Self, String> {
        let parse = |(name, hash): (&String, &String)| {
            let shown = name.escape_debug();
            let cost = hash
                .parse()
                .map(|parts: bcrypt::HashParts| parts.get_cost());
            if !hash.is_ascii() || !cost.is_ok_and(|cost| (4..=BCRYPT_COST).contains(&cost)) {
                return Err(format!(
                    "the password of `{shown}` is not a bcrypt hash with a cost from 4 to {BCRYPT_COST}"
                ));
            }
            let value = name.parse().ok().filter(|_| !name.contains(':'));
            let user = User {
                name: value.ok_or_else(|| format!("`{shown}` is not a user name"))?,
                hash: hash.clone(),
                verified: OnceLock::new(),
            };
            Ok((name.clone().into_bytes(), user))
        };
        let key = hmac::Key::generate(hmac::HMAC_SHA256, &ring::rand::SystemRandom::new());
        Ok(Self {
            users: users.iter().map(parse).collect::<Result<_, _>>()?,
            key: key.map_err(|_| "the system has no random numbers")?,
            turn: Arc::new(Semaphore::new(1)),
        })
    }

    /// Returns the name of the user whose password a request has.
    pub(crate) async fn check(&self, headers: &HeaderMap) -> Option<HeaderValue> {
        let value = headers.get(header::AUTHORIZATION)?.to_str().ok()?;
        let (scheme, encoded) = value.split_once(' ')?;
        let decoded = BASE64_STANDARD.decode(encoded.trim()).ok();
        let decoded = decoded.filter(|_| scheme.eq_ignore_ascii_case("basic"))?;
        let mut parts = decoded.splitn(2, |byte| *byte == b':');
        let (user, password) = (self.users.get(parts.next()?), parts.next()?);
        let remembered = || {
            let (user, digest) = (user?, user?.verified.get()?);
            hmac::verify(&self.key, password, digest.as_ref()).ok()?;
            Some(user.name.clone())
        };
        if let Some(name) = remembered() {
            return Some(name);
        }
        let turn = self.turn.clone().acquire_owned().await.ok()?;
        // A page sends many requests at once, and the first has done the work.
        if let Some(name) = remembered() {
            return Some(name);
        }
        // An unknown user takes as long as a known one, so that the time reveals no names.
        let hash = user.or(self.users.values().next())?.hash.clone();
        let owned = password.to_vec();
        let verify = move || (bcrypt::verify(owned, &hash).unwrap_or(false), turn);
        let (is_valid, _turn) = tokio::task::spawn_blocking(verify).await.ok()?;
        let user = user.filter(|_| is_valid)?;
        user.verified
            .get_or_init(|| hmac::sign(&self.key, password));
        Some(user.name.clone())
    }
}

/// The way to ask a login service.
pub(crate) struct Login {
    pub(crate) uri: Uri,
    pub(crate) headers: Vec<HeaderName>,
}

impl Login {
    /// Creates the question about a request. It has the request's headers, but not its body.
    pub(crate) fn question(
        &self,
        request: &Parts,
        uri: &Uri,
        scheme: &'static str,
    ) -> Option<Request<Upload>> {
        let mut question = Request::new(Upload::default());
        *question.uri_mut() = self.uri.clone();
        let headers = question.headers_mut();
        headers.clone_from(&request.headers);
        headers.remove(header::CONTENT_LENGTH);
        headers::describe_target(headers, scheme)?;
        headers.insert(headers::METHOD, request.method.as_str().try_into().ok()?);
        headers.insert(headers::URI, uri.to_string().try_into().ok()?);
        Some(question)
    }

    /// Copies the chosen headers of a positive answer to the request. Returns the cookies among them, which are for
    /// the client.
    pub(crate) fn copy_headers(
        &self,
        answer: &HeaderMap,
        request: &mut HeaderMap,
    ) -> Vec<HeaderValue> {
        let mut cookies = Vec::new();
        for name in self
            .headers
            .iter()
            .filter(|name| answer.contains_key(*name))
        {
            if name == header::SET_COOKIE {
                cookies = answer.get_all(name).iter().cloned().collect();
            }
            request.remove(name);
            for value in answer.get_all(name) {
                request.append(name, value.clone());
            }
        }
        cookies
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    async fn check(basic: &Basic, credentials: &str) -> bool {
        let value = format!("bAsIc {}", BASE64_STANDARD.encode(credentials));
        let headers = HeaderMap::from_iter([(header::AUTHORIZATION, value.parse().unwrap())]);
        basic.check(&headers).await.is_some()
    }

    #[tokio::test]
    async fn bcrypt_runs_once_for_a_correct_password() {
        let users = [("ann".to_owned(), bcrypt::hash("a:b", 4).unwrap())];
        let basic = Basic::new(&users.into()).unwrap();
        for (credentials, expect) in [
            ("ann:a", false),
            ("ann:a:b", true),
            ("ann:a", false),
            ("bob:a:b", false),
            ("ann", false),
        ] {
            assert_eq!(check(&basic, credentials).await, expect, "{credentials}");
        }
        // From here on, no check gets a turn with bcrypt.
        basic.turn.close();
        assert!(check(&basic, "ann:a:b").await);
    }
}
