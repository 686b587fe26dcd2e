//! Warns about values that Compose accepts but that are probably mistakes.

use crate::diagnostic::report::Report;
use crate::diagnostic::suggest;
use crate::diagnostic::{Code, Diagnostic};
use crate::format::attribute_path::AttributePath;
use crate::yaml::node::{Node, Value};

/// Attributes of services with a fixed set of values. Compose accepts other values, and ignores them.
const WORDS: &[(&[&str], &[&str])] = &[
    (
        &["deploy", "mode"],
        &["replicated", "global", "replicated-job", "global-job"],
    ),
    (&["deploy", "endpoint_mode"], &["vip", "dnsrr"]),
    (
        &["deploy", "restart_policy", "condition"],
        RESTART_CONDITIONS,
    ),
    (
        &["deploy", "update_config", "failure_action"],
        &["pause", "continue", "rollback"],
    ),
    (
        &["deploy", "rollback_config", "failure_action"],
        &["pause", "continue"],
    ),
];

/// Values of `deploy.restart_policy.condition`: those of Swarm, and the equivalent ones of `restart`.
pub(crate) const RESTART_CONDITIONS: &[&str] = &[
    "none",
    "on-failure",
    "any",
    "no",
    "always",
    "unless-stopped",
];

impl crate::Requirement {
    /// Returns whether the attribute takes one of a few words. The loader warns about other words, and suggests a spelling.
    #[must_use]
    pub fn has_fixed_values(&self) -> bool {
        let path: Vec<&str> = self.attribute.split('.').collect();
        path.ends_with(&["restart"]) || WORDS.iter().any(|(end, _)| path.ends_with(end))
    }
}

/// Checks a merged tree whose values are still in the syntax of the file.
pub(crate) fn check(tree: &Node, report: &mut Report) {
    let services = AttributePath::TOP.key("services");
    for (name, entry) in tree.get("services").into_iter().flat_map(Node::entries) {
        let place = services.key(name);
        check_restart(&entry.node, report);
        check_words(&entry.node, report);
        check_clock_numbers(&entry.node, &place, report);
        check_quotes(&entry.node, &place, report);
        check_host_access(&entry.node, report);
        check_changed_values(&entry.node, report);
    }
}

fn check_restart(service: &Node, report: &mut Report) {
    let Some(node) = service.get("restart") else {
        return;
    };
    let Some(text) = node.as_str() else { return };
    let known = ["no", "always", "on-failure", "unless-stopped"];
    let counted = text
        .strip_prefix("on-failure:")
        .is_some_and(|count| count.parse::<u32>().is_ok());
    if !text.is_empty() && !known.contains(&text) && !counted {
        unknown_word(node, text, &known, "restart policy", report);
    }
}

fn check_words(service: &Node, report: &mut Report) {
    for (path, words) in WORDS {
        let node = path.iter().try_fold(service, |node, key| node.get(key));
        if let Some(node) = node
            && let Some(text) = node.as_str()
            && !text.is_empty()
            && !words.contains(&text)
        {
            let kind = format!("`{}`", path.join("."));
            unknown_word(node, text, words, &kind, report);
        }
    }
}

fn unknown_word(node: &Node, text: &str, words: &[&str], kind: &str, report: &mut Report) {
    let finding = Diagnostic::warning(
        Code::Suspicious,
        node.span,
        format!("`{text}` is not a valid {kind}"),
    );
    let expected = format!("expected one of {}", suggest::listed(words.iter().copied()));
    report.add(match suggest::nearest(text, words.iter().copied()) {
        Some(near) => finding.hint(format!("{expected}; did you mean `{near}`?")),
        None => finding.hint(expected),
    });
}

/// Warns about ports such as `22:22` without quotes: YAML 1.1 reads them as numbers to base 60.
fn check_clock_numbers(service: &Node, place: &AttributePath<'_>, report: &mut Report) {
    let place = place.key("ports");
    for (index, port) in service
        .get("ports")
        .and_then(Node::as_seq)
        .unwrap_or_default()
        .iter()
        .enumerate()
    {
        let Some(text) = port.as_str() else { continue };
        let plain = port.span.length as usize == text.chars().count();
        let clock = text.split_once(':').is_some_and(|(high, low)| {
            high.parse::<u32>().is_ok()
                && low.len() <= 2
                && low.parse::<u8>().is_ok_and(|low| low < 60)
        });
        if plain && clock {
            report.add(
                Diagnostic::warning(
                    Code::Suspicious,
                    port.span,
                    format!(
                        "`{}` is a number for tools that use YAML 1.1",
                        place.index(index)
                    ),
                )
                .hint(format!("put it in quotes: \"{text}\"")),
            );
        }
    }
}

/// Attributes of services whose values reach a program as text.
const TEXTS: [&[&str]; 6] = [
    &["environment"],
    &["labels"],
    &["annotations"],
    &["build", "args"],
    &["build", "labels"],
    &["deploy", "labels"],
];

/// Warns about unquoted values that YAML changes, such as `1.10` to `1.1`.
fn check_changed_values(service: &Node, report: &mut Report) {
    let find = |path: &&[&str]| path.iter().try_fold(service, |node, key| node.get(key));
    for pairs in TEXTS.iter().filter_map(find) {
        // A merge turns a mapping into a list, whose entries keep the locations of the values.
        let values = pairs.entries().map(|(_, entry)| &entry.node);
        for value in values.chain(pairs.as_seq().unwrap_or_default()) {
            if let Some((written, read)) = report.changed.remove(&value.span) {
                let message = format!("YAML reads the unquoted `{written}` as `{read}`");
                report.add(
                    Diagnostic::warning(Code::Suspicious, value.span, message)
                        .hint(format!("put it in quotes: \"{written}\"")),
                );
            }
        }
    }
}

/// Ends of the paths of sockets that control a container engine.
const ENGINE_SOCKETS: [&str; 4] = [
    "/docker.sock",
    "/podman.sock",
    "/containerd.sock",
    "/engine.sock",
];

/// Returns whether a path is that of a socket which controls a container engine.
#[must_use]
pub fn is_engine_socket(path: &str) -> bool {
    ENGINE_SOCKETS.iter().any(|socket| path.ends_with(socket))
}

/// Warns about mounts that give a container root access to the host, no matter how it is confined.
fn check_host_access(service: &Node, report: &mut Report) {
    for volume in service
        .get("volumes")
        .and_then(Node::as_seq)
        .unwrap_or_default()
    {
        let (source, read_only) = match volume.as_str() {
            Some(short) => {
                let mut parts = short.split(':');
                let source = parts.next().filter(|_| short.contains(':'));
                (
                    source,
                    parts
                        .next_back()
                        .is_some_and(|flags| flags.split(',').any(|flag| flag == "ro")),
                )
            }
            None => {
                let read_only = volume
                    .get("read_only")
                    .is_some_and(|node| node.as_bool() == Some(true));
                (volume.get("source").and_then(Node::as_str), read_only)
            }
        };
        let what = match source {
            Some("/") if !read_only => "mount",
            // orc answers at these paths, and only lets the container read. `up` says so if a real Docker is there.
            Some("/var/run/docker.sock" | "/run/docker.sock" | "/run/orc/docker.sock") => continue,
            Some(source) if is_engine_socket(source) => "socket",
            _ => continue,
        };
        report.add(
            Diagnostic::warning(
                Code::Suspicious,
                volume.span,
                format!("this {what} gives the container root access to the host"),
            )
            .hint("mount only what the container needs"),
        );
    }
}

/// Warns about quotes after `=` in a list, because they are part of the value.
fn check_quotes(service: &Node, place: &AttributePath<'_>, report: &mut Report) {
    let place = place.key("environment");
    let items = service
        .get("environment")
        .and_then(Node::as_seq)
        .unwrap_or_default();
    for (index, item) in items.iter().enumerate() {
        let Value::String(text) = &item.value else {
            continue;
        };
        let Some((name, value)) = text.split_once('=') else {
            continue;
        };
        let quoted = |quote| value.len() > 1 && value.starts_with(quote) && value.ends_with(quote);
        if quoted('"') || quoted('\'') {
            report.add(
                Diagnostic::warning(
                    Code::Suspicious,
                    item.span,
                    format!(
                        "`{}`: the quotes are part of the value of `{name}`",
                        place.index(index)
                    ),
                )
                .hint("put the whole entry in quotes, or write a mapping"),
            );
        }
    }
}
