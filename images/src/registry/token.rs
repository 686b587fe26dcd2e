//! Logs in to a registry, and protects the user's password.
//!
//! A registry that requires a token names the URL that issues it (its realm), and the user's password is sent
//! there. This URL must use TLS, unless both registry and realm are on this machine or in `insecure-registries`.
//! Otherwise others could read the password. The password is not sent to other hosts if the realm redirects.

use reqwest::{Method, Response, Url, header};
use serde::Deserialize;

use super::Access;
use super::http::{self, Auth, Http, Request};
use super::retry::Failure;
use crate::{Reference, limits};

/// Begins the reason of a failure to get a token.
pub(super) const LOGIN_FAILED: &str = "login failed";

/// The headers of an answer that say how to log in.
#[derive(Debug)]
pub(super) struct Challenges {
    from: Url,
    headers: Vec<String>,
}

impl Challenges {
    pub(super) fn of(response: &Response) -> Challenges {
        let headers = response.headers().get_all(header::WWW_AUTHENTICATE).iter();
        Challenges {
            from: response.url().clone(),
            headers: headers
                .filter_map(|value| Some(value.to_str().ok()?.to_owned()))
                .collect(),
        }
    }
}

/// Logs in as a refused request has asked, or else as `base` does. Returns the authentication for further requests: a token
/// for `known`, or the password itself.
///
/// # Errors
/// The registry or its realm does not respond or denies access, or the password must not be sent there.
pub(super) async fn exchange(
    http: &Http,
    reference: &Reference,
    access: Access,
    base: &Url,
    known: &Auth,
    asked: Option<&Challenges>,
) -> Result<Auth, Failure> {
    // A host that the registry redirects to must not choose where the password goes.
    let challenges = match asked
        .filter(|asked| asked.from.origin() == base.origin() && !asked.headers.is_empty())
    {
        Some(asked) => asked.headers.clone(),
        None => Challenges::of(&http.get(base.clone(), &Auth::Anonymous, &[]).await?).headers,
    };
    let Some(challenge) = challenges.iter().find_map(|text| Challenge::parse(text)) else {
        return Ok(if challenges.is_empty() {
            Auth::Anonymous
        } else {
            known.clone()
        });
    };
    let has_password = *known != Auth::Anonymous;
    let is_listed = match Url::parse(&challenge.realm) {
        Ok(url) => http.is_insecure(&url).await?,
        Err(_) => false,
    };
    let needs_tls = has_password && !is_listed;
    let mut realm = realm(&challenge.realm, needs_tls, reference.is_loopback())?;
    let actions = match access {
        Access::Login => None,
        Access::Pull => Some("pull"),
        Access::Push => Some("pull,push"),
    };
    let scope = actions.map(|actions| format!("repository:{}:{actions}", reference.repository()));
    let mut scopes: Vec<String> = scope
        .into_iter()
        .chain(challenge.scope.filter(|_| asked.is_some()))
        .collect();
    scopes.dedup();
    if let Auth::IdentityToken(token) = known {
        let request = refresh_request(
            realm,
            token,
            challenge.service.as_deref(),
            &scopes.join(" "),
        );
        return read_token(http.send(request, &Auth::Anonymous).await?).await;
    }
    for scope in &scopes {
        realm.query_pairs_mut().append_pair("scope", scope);
    }
    if let Some(service) = &challenge.service {
        realm.query_pairs_mut().append_pair("service", service);
    }
    read_token(http.get(realm, known, &[]).await?).await
}

/// Exchanges a token that `docker login` stored instead of a password, as in RFC 6749, section 6.
fn refresh_request(realm: Url, token: &str, service: Option<&str>, scope: &str) -> Request {
    let mut form = realm.clone();
    form.query_pairs_mut()
        .clear()
        .append_pair("grant_type", "refresh_token")
        .append_pair("client_id", "orc")
        .append_pair("refresh_token", token)
        .append_pair("service", service.unwrap_or_default())
        .append_pair("scope", scope);
    let mut request = Request::new(Method::POST, realm);
    request.header(header::CONTENT_TYPE, "application/x-www-form-urlencoded");
    request.body = Some(form.query().unwrap_or_default().to_owned().into());
    request
}

async fn read_token(response: Response) -> Result<Auth, Failure> {
    let login_failed = |failure: Failure| Failure {
        reason: format!("{LOGIN_FAILED}: {}", failure.reason),
        // Another login would fail in the same way.
        is_unauthorized: false,
        ..failure
    };
    let response = http::check(response).await.map_err(login_failed)?;
    let text = http::read(response, "token", limits::TOKEN_BYTES)
        .await
        .map_err(login_failed)?;
    let token = serde_json::from_slice::<Token>(&text).ok();
    let token = token
        .and_then(|token| token.token.or(token.access_token))
        .filter(|token| !token.is_empty());
    token
        .map(Auth::Token)
        .ok_or_else(|| Failure::permanent(format!("{LOGIN_FAILED}: no token in the response")))
}

/// Returns the URL that issues tokens, if it is safe to send the password there.
fn realm(text: &str, needs_tls: bool, registry_is_loopback: bool) -> Result<Url, Failure> {
    let url = Url::parse(text).map_err(|error| {
        Failure::permanent(format!(
            "the registry requires a login at an invalid URL `{text}`: {error}"
        ))
    })?;
    let refusal = Failure::permanent(format!(
        "the registry requires sending the password to `{text}`, where others could read it"
    ));
    match url.scheme() {
        "https" => Ok(url),
        "http" if !needs_tls || outbound::is_loopback(&url) && registry_is_loopback => Ok(url),
        "http" => Err(refusal.insecure_at(&url)),
        _ => Err(refusal),
    }
}

/// The challenge `Bearer realm="https://...",service="..."` (RFC 6750).
#[derive(Debug, PartialEq, Eq)]
struct Challenge {
    realm: String,
    service: Option<String>,
    scope: Option<String>,
}

impl Challenge {
    /// Parses a header. Returns `None` for other kinds of challenges, and if there is no realm.
    fn parse(text: &str) -> Option<Challenge> {
        let (kind, mut rest) = text.trim().split_once(' ')?;
        if !kind.eq_ignore_ascii_case("bearer") {
            return None;
        }
        let (mut realm, mut service, mut scope) = (None, None, None);
        while let Some((name, after)) = rest.split_once('=') {
            let (value, after) = match after.strip_prefix('"') {
                Some(quoted) => quoted.split_once('"')?,
                None => after.split_once(',').unwrap_or((after, "")),
            };
            match name.trim_matches([' ', ',']).to_ascii_lowercase().as_str() {
                "realm" => realm = Some(value.to_owned()),
                "service" => service = Some(value.to_owned()),
                "scope" => scope = Some(value.to_owned()),
                _ => {}
            }
            rest = after;
        }
        Some(Challenge {
            realm: realm?,
            service,
            scope,
        })
    }
}

/// The response of a realm. Older ones call the token `access_token`.
#[derive(Deserialize)]
struct Token {
    token: Option<String>,
    access_token: Option<String>,
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn challenges_are_parsed() {
        let check = |text: &str, expect: Option<(&str, Option<&str>)>| {
            let found = Challenge::parse(text);
            let found = found
                .as_ref()
                .map(|c| (c.realm.as_str(), c.service.as_deref()));
            assert_eq!(found, expect, "{text}");
        };
        check(
            r#"Bearer realm="https://auth.example/token",service="registry.example",scope="a,b""#,
            Some(("https://auth.example/token", Some("registry.example"))),
        );
        check(
            r#"bearer Service=x, realm="https://a/?b=c""#,
            Some(("https://a/?b=c", Some("x"))),
        );
        check(r#"Bearer service="x""#, None);
        check(r#"Bearer realm="unfinished"#, None);
        check(r#"Basic realm="https://a""#, None);
        check("", None);
    }

    #[test]
    fn passwords_are_only_sent_over_tls_or_locally() {
        let check = |text: &str, is_loopback: bool, expect: bool| {
            assert_eq!(realm(text, true, is_loopback).is_ok(), expect, "{text}");
        };
        assert!(
            realm("http://auth.example/token", false, false).is_ok(),
            "there is no password to protect"
        );
        check("https://auth.example/token", false, true);
        check("http://auth.example/token", false, false);
        check("http://auth.example/token", true, false);
        check("http://127.0.0.1:5000/token", true, true);
        check("http://[::1]:5000/token", true, true);
        check("http://127.0.0.1:5000/token", false, false);
        check("file:///etc/passwd", true, false);
        check("no url", true, false);
    }

    #[test]
    fn fuzz_challenges_of_remote_registries_get_passwords_only_over_tls() {
        let samples = [
            r#"Bearer realm="https://a.example/token",service="a",scope="repository:b:pull,push""#,
            "bearer realm=http://[::1]:80/, service=a",
        ];
        crate::fuzz::text(&samples, |text| {
            if let Some(Ok(url)) = Challenge::parse(text).map(|it| realm(&it.realm, true, false)) {
                assert_eq!(url.scheme(), "https");
            }
        });
    }
}
