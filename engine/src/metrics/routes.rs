//! The metrics of this node's proxy.

use std::fmt::Write;

use agent::{LATENCY_BOUNDS, RouteCounters};
use cluster::routes::ProxyStatus;

use super::Page;

const LATENCY: &str = "orc_route_latency_seconds";

pub(super) fn text((counters, status): (RouteCounters, ProxyStatus)) -> String {
    let mut page = Page::default();
    for (host, end) in &status.expiries {
        let (name, help) = (
            "route_certificate_expiry_timestamp_seconds",
            "When the certificate of a host expires",
        );
        page.add(name, help, &[("host", host)], end.0 as f64 / 1e3);
    }
    for (route, own) in &counters {
        page.add(
            "route_requests_total",
            "Requests that have arrived",
            &[("route", route)],
            own.requests as f64,
        );
        for (class, count) in (1..).zip(own.statuses) {
            let labels = [("route", route.as_str()), ("status", &format!("{class}xx"))];
            page.add(
                "route_responses_total",
                "Responses, by the class of their status",
                &labels,
                count as f64,
            );
        }
    }
    page.text() + &latency(&counters)
}

/// The histograms of `prometheus_client` take only single values. The ids of routes need no escapes.
fn latency(counters: &RouteCounters) -> String {
    let mut text = String::new();
    if !counters.is_empty() {
        text = format!(
            "# HELP {LATENCY} Time until the headers of the response.\n# TYPE {LATENCY} histogram\n"
        );
    }
    for (route, own) in counters {
        let bounds = LATENCY_BOUNDS
            .iter()
            .map(|bound| bound.as_secs_f64().to_string());
        let (mut total, sum) = (0, own.latency_sum.as_secs_f64());
        // Writing to a string cannot fail.
        for (bound, count) in bounds.chain(["+Inf".to_owned()]).zip(own.latency) {
            total += count;
            let _ = writeln!(
                text,
                "{LATENCY}_bucket{{route=\"{route}\",le=\"{bound}\"}} {total}"
            );
        }
        let _ = writeln!(
            text,
            "{LATENCY}_sum{{route=\"{route}\"}} {sum}\n{LATENCY}_count{{route=\"{route}\"}} {total}"
        );
    }
    text
}
