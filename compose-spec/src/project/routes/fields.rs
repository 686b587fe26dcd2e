//! The keys of a route in the long syntax. Their doc comments are the descriptions that editors show.

use std::collections::BTreeMap;

use schemars::{JsonSchema, Schema};
use serde::Deserialize;

use crate::project::fields::{
    Count, Flag, Keyword, Percentage, Period, PortNumber, Scalar, fields,
};

fields! {
    #[schemars(transform = require_host)]
    pub(in crate::project) struct RouteFields {
        /// The hostname, such as `shop.example.org`, or a wildcard such as `*.example.org`.
        #[schemars(with = "String")]
        host,
        /// A path prefix, such as `/admin`. By default, the route matches all paths.
        #[schemars(with = "String")]
        path,
        /// Match only this path itself, and not the paths below it.
        #[schemars(with = "Flag")]
        exact,
        /// The container port. Defaults to the only port in `ports` and `expose`, or to 80 if there is none.
        #[schemars(with = "PortNumber")]
        port,
        /// The protocol of the service: `http` (default), `https`, or `h2c` for HTTP/2 without TLS, as used by gRPC.
        #[schemars(with = "Keyword<Protocol>")]
        protocol,
        /// Remove the path prefix before passing the request to the service.
        #[schemars(with = "Flag")]
        strip_path,
        /// Redirect clients to this hostname or URL instead of passing requests to the service.
        #[schemars(with = "String")]
        redirect,
        /// The percentage of requests that this service takes over from another service with the same host and path.
        #[schemars(with = "Percentage")]
        share,
        /// The IP addresses and subnets of the clients that may use the route. By default, all clients may.
        #[schemars(with = "Vec<String>")]
        allow,
        /// Require a login, with either `basic` or `forward` authentication.
        #[schemars(with = "AuthFields<'static>")]
        auth,
        /// HTTP headers to set or remove.
        #[schemars(with = "HeaderFields<'static>")]
        headers,
        /// The secret that holds your own TLS certificate and its private key. By default, orc obtains one with ACME.
        #[schemars(with = "String")]
        certificate,
        /// Set to `false` to serve plain HTTP, without a certificate or a redirect to HTTPS.
        #[schemars(with = "Flag")]
        tls,
        /// Send each client to the same replica, using a cookie.
        #[schemars(with = "Flag")]
        sticky,
        /// The largest request body, such as `10m`. By default, there is no limit.
        #[schemars(with = "Scalar")]
        max_body_size,
        /// Answer CORS preflight requests, and let scripts from other origins read the responses.
        #[schemars(with = "CorsFields<'static>")]
        cors,
        /// Compress text responses with zstd or gzip.
        #[schemars(with = "Flag")]
        compress,
        /// Limit the requests of each client IP address. Further requests get status 429.
        #[schemars(with = "RateLimitFields<'static>")]
        rate_limit,
        /// Rules that rewrite or redirect the paths that match a regular expression. The first matching rule applies.
        #[schemars(with = "Vec<RewriteFields<'static>>")]
        rewrite,
        /// Take this hostname and path over from the stack that has them now.
        #[schemars(with = "Flag")]
        takeover,
    }
}

/// Override files replace or append whole routes, so each route must be complete.
fn require_host(schema: &mut Schema) {
    schema.insert("required".to_owned(), ["host"].into());
}

fields! {
    pub(super) struct AuthFields {
        /// The secret that holds usernames and password hashes for HTTP basic authentication.
        #[schemars(with = "String")]
        basic,
        /// The service that authorizes each request, as `SERVICE:PORT/PATH`.
        #[schemars(with = "String")]
        forward,
        /// The stack of the `forward` service. Defaults to this stack.
        #[schemars(with = "String")]
        stack,
        /// The headers to copy from the response of the `forward` service to the request.
        #[schemars(with = "Vec<String>")]
        headers,
    }
}

fields! {
    pub(super) struct HeaderFields {
        /// Headers to set on requests. An empty string removes the header.
        #[schemars(with = "BTreeMap<String, Scalar>")]
        request,
        /// Headers to set on responses. An empty string removes the header.
        #[schemars(with = "BTreeMap<String, Scalar>")]
        response,
    }
}

fields! {
    pub(super) struct CorsFields {
        /// The allowed origins, such as `https://app.example.org`, or `*` for all.
        #[schemars(with = "Vec<String>")]
        origins,
        /// The allowed HTTP methods. By default, all are allowed.
        #[schemars(with = "Vec<String>")]
        methods,
        /// The allowed request headers. By default, all are allowed.
        #[schemars(with = "Vec<String>")]
        headers,
        /// Further response headers that scripts may read.
        #[schemars(with = "Vec<String>")]
        expose_headers,
        /// Allow requests with cookies or HTTP authentication.
        #[schemars(with = "Flag")]
        credentials,
        /// How long browsers may cache the answer to a preflight request.
        #[schemars(with = "Period")]
        max_age,
    }
}

fields! {
    pub(super) struct RateLimitFields {
        /// The average number of requests that a client may send per period.
        #[schemars(with = "Count")]
        requests,
        /// The length of the period. Defaults to `1s`.
        #[schemars(with = "Period")]
        period,
        /// The number of requests that a client may send at once. Defaults to `requests`.
        #[schemars(with = "Count")]
        burst,
    }
}

fields! {
    pub(super) struct RewriteFields {
        /// A regular expression for the request's path, such as `^/old/(.*)`.
        #[schemars(with = "String")]
        from,
        /// The path that the service receives instead, such as `/new/$1`.
        #[schemars(with = "String")]
        to,
        /// The path or URL to which the client is redirected, such as `/new/$1`.
        #[schemars(with = "String")]
        redirect,
        /// The status of the redirect: 301, 302, 303, 307 or 308 (default).
        #[schemars(with = "Count")]
        status,
    }
}

#[derive(Deserialize, JsonSchema, PartialEq)]
#[serde(rename_all = "lowercase")]
pub(super) enum Protocol {
    Http,
    Https,
    H2c,
}
