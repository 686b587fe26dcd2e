//! Connects to servers outside the cluster: registries, certificate authorities, notification receivers and log collectors.
//!
//! This crate decides which certificates are trusted, which proxy is used, and what a failed connection is called. It
//! follows Docker's rules, because users have set up their hosts for them.
//!
//! Log collectors are the exception to the choice of proxy, because they have their own options.

mod failure;
mod limits;
mod proxy;
mod signatures;
#[cfg(test)]
mod tests;
mod tls;
mod verifier;

use std::net::{Ipv4Addr, Ipv6Addr, SocketAddr};

pub use failure::{Cause, Failure};
pub use limits::CONNECT_TIMEOUT;
pub use proxy::is_loopback;
use reqwest::redirect::Policy;
pub use tls::{Identity, Tls, Trust, provider};

/// Returns the builder of an HTTP client that uses the proxies in the environment, and does not follow redirects.
pub fn http_client(tls: &Tls) -> reqwest::ClientBuilder {
    let proxies = proxy::Proxies::from_env();
    reqwest::Client::builder()
        .tls_backend_preconfigured(tls.config())
        .proxy(reqwest::Proxy::custom(move |url| {
            proxies.for_url(url).cloned()
        }))
        .redirect(Policy::none())
        .connect_timeout(CONNECT_TIMEOUT)
        .resolve_to_addrs("localhost", &localhost(0))
        .user_agent(concat!("orc/", env!("CARGO_PKG_VERSION")))
}

/// Returns the addresses of `localhost`. Some hosts know this name only through a plug-in of their C library.
#[must_use]
pub fn localhost(port: u16) -> [SocketAddr; 2] {
    [
        (Ipv4Addr::LOCALHOST, port).into(),
        (Ipv6Addr::LOCALHOST, port).into(),
    ]
}
