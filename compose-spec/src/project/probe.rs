//! orc's own attributes for health checks. `x-probe` sends requests from outside the container and needs no tool in
//! the image. `x-on-unhealthy` defines what happens when checks fail.

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use super::fields::{Either, PortNumber, fields, keyword};
use super::place::Place;
use super::{RuleError, Service};

pub(crate) const PROBE: &str = "x-probe";
pub(crate) const ON_UNHEALTHY: &str = "x-on-unhealthy";

/// A request that checks a container's health from outside. Written as `PORT` or `PORT/REST`; a colon may precede it.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Probe {
    /// `http: 8080/healthz`: succeeds if the response to a GET request has a status below 400.
    Http {
        /// The port in the container.
        port: u16,
        /// The path, with its leading slash.
        path: String,
    },
    /// `tcp: 5432`: succeeds if the container accepts a connection.
    Tcp {
        /// The port in the container.
        port: u16,
    },
    /// `grpc: 50051/SERVICE`: succeeds if `grpc.health.v1.Health/Check` answers SERVING.
    Grpc {
        /// The port in the container.
        port: u16,
        /// The service to check; empty means the whole server.
        service: String,
    },
}

/// The reaction to failed health checks of a container. It is only restarted if its restart policy allows it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum OnUnhealthy {
    /// The service does not say.
    Default,
    /// `restart`: restarts the container.
    Restart,
    /// `none`: keeps the container running.
    Nothing,
}

fields! {
    #[schemars(extend("maxProperties" = 1))]
    pub(super) struct ProbeFields {
        /// `PORT[/PATH]`. The container is healthy if a GET request gets a status below 400.
        #[schemars(with = "Either<PortNumber, String>")]
        http,
        /// A port. The container is healthy if it accepts a TCP connection.
        #[schemars(with = "Either<PortNumber, String>")]
        tcp,
        /// `PORT[/SERVICE]`. The container is healthy if the standard gRPC health check returns `SERVING`.
        #[schemars(with = "Either<PortNumber, String>")]
        grpc,
    }
}

#[derive(Deserialize, JsonSchema)]
#[serde(rename_all = "lowercase")]
pub(super) enum OnUnhealthyKeyword {
    Restart,
    None,
}

impl Service {
    /// Parses `x-probe`.
    ///
    /// # Errors
    /// The value is invalid.
    pub fn probe(&self) -> Result<Option<Probe>, RuleError> {
        let rule = Place::of(&[PROBE], self.extensions.0.get(PROBE));
        rule.value.map(|_| probe(&rule)).transpose()
    }

    /// Parses `x-on-unhealthy`.
    ///
    /// # Errors
    /// The value is neither `restart` nor `none`.
    pub fn on_unhealthy(&self) -> Result<OnUnhealthy, RuleError> {
        let rule = Place::of(&[ON_UNHEALTHY], self.extensions.0.get(ON_UNHEALTHY));
        Ok(match rule.optional("`restart` or `none`", keyword)? {
            None => OnUnhealthy::Default,
            Some(OnUnhealthyKeyword::Restart) => OnUnhealthy::Restart,
            Some(OnUnhealthyKeyword::None) => OnUnhealthy::Nothing,
        })
    }
}

fn probe(rule: &Place<'_>) -> Result<Probe, RuleError> {
    let ProbeFields { http, tcp, grpc } = ProbeFields::of(rule)?;
    match (http.value, tcp.value, grpc.value) {
        (Some(_), None, None) => http.read("`PORT/PATH`, such as `8080/healthz`", |text| {
            let (port, rest) = split(text)?;
            let is_path = !rest.contains(|c: char| c.is_control() || c == ' ');
            let path = format!("/{rest}");
            is_path.then_some(Probe::Http { port, path })
        }),
        (None, Some(_), None) => tcp.read("a port of the container", |text| {
            let (port, rest) = split(text)?;
            rest.is_empty().then_some(Probe::Tcp { port })
        }),
        (None, None, Some(_)) => grpc.read("`PORT` or `PORT/SERVICE`", |text| {
            let (port, rest) = split(text)?;
            let service = rest.to_owned();
            Some(Probe::Grpc { port, service })
        }),
        _ => Err(rule.error(
            "must be one of `http: PORT/PATH`, `tcp: PORT` and `grpc: PORT/SERVICE`".to_owned(),
        )),
    }
}

/// Splits `[:]PORT[/REST]`.
fn split(text: &str) -> Option<(u16, &str)> {
    let text = text.strip_prefix(':').unwrap_or(text);
    let (port, rest) = text.split_once('/').unwrap_or((text, ""));
    Some((port.parse().ok().filter(|port| *port > 0)?, rest))
}

#[cfg(test)]
mod tests {
    use serde_json::{Value, json};

    use super::*;

    fn parse(value: &Value) -> Result<Probe, String> {
        probe(&Place::of(&[PROBE], Some(value))).map_err(|error| error.to_string())
    }

    #[test]
    fn probes_are_parsed_or_refused() {
        let http = |port, path: &str| Probe::Http {
            port,
            path: path.into(),
        };
        let grpc = Probe::Grpc {
            port: 50051,
            service: "my.Service".into(),
        };
        for (value, expect) in [
            (json!({"http": 80}), http(80, "/")),
            (json!({"http": ":8080/a/b?c=d"}), http(8080, "/a/b?c=d")),
            (json!({"tcp": "5432"}), Probe::Tcp { port: 5432 }),
            (json!({"grpc": "50051/my.Service"}), grpc),
        ] {
            assert_eq!(parse(&value), Ok(expect), "{value}");
        }
        for (value, expect) in [
            (
                json!({"http": "web/x"}),
                "`x-probe.http` must be `PORT/PATH`",
            ),
            (
                json!({"http": "80/a b"}),
                "`x-probe.http` must be `PORT/PATH`",
            ),
            (json!(80), "must be a mapping with `http`, `tcp`, `grpc`"),
            (json!({}), "must be one of"),
            (json!({"udp": 53}), "`x-probe.udp` is unknown"),
            (json!({"tcp": 1, "http": 1}), "must be one of"),
            (json!({"tcp": [1]}), "`x-probe.tcp` must be a port"),
        ] {
            let error = parse(&value).unwrap_err();
            assert!(error.contains(expect), "{value}: {error}");
        }
    }
}
