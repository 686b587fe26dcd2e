//! The HTTP headers that a route names.

use std::collections::BTreeMap;

use crate::project::place::Place;
use crate::{RuleError, limits};

/// A wrong value in one of these would let one message pass for two.
const CONNECTION_HEADERS: [&str; 9] = [
    "connection",
    "content-length",
    "keep-alive",
    "proxy-authenticate",
    "proxy-authorization",
    "proxy-connection",
    "te",
    "transfer-encoding",
    "upgrade",
];

/// Reads a list of names, such as header or method names. Returns `None` if it is missing.
pub(super) fn names(list: &Place<'_>, expected: &str) -> Result<Option<Vec<String>>, RuleError> {
    let name = |name: &str| is_header_name(name).then(|| name.to_owned());
    let items = list.items(limits::ROUTE_ENTRIES)?;
    let read = items.iter().map(|item| item.read(expected, name));
    list.value.map(|_| read.collect()).transpose()
}

fn is_header_name(name: &str) -> bool {
    let is_allowed = |byte: u8| byte.is_ascii_alphanumeric() || b"-_.".contains(&byte);
    (1..=128).contains(&name.len())
        && name.bytes().all(is_allowed)
        && !CONNECTION_HEADERS.contains(&name.to_ascii_lowercase().as_str())
}

/// Reads the headers to set or to remove.
pub(super) fn edits(place: &Place<'_>) -> Result<BTreeMap<String, String>, RuleError> {
    let Some(value) = place.value else {
        return Ok(BTreeMap::new());
    };
    let most = limits::ROUTE_ENTRIES;
    let names = value.as_object().filter(|all| all.len() <= most);
    let names = names
        .ok_or_else(|| place.error(format!("must be a mapping with at most {most} headers")))?;
    let header = |name: &String| {
        let entry = place.key(name);
        if !is_header_name(name) {
            return Err(entry.error("is not a header that a route can set".to_owned()));
        }
        let line = |text: &str| (!text.contains(char::is_control)).then(|| text.to_owned());
        Ok((
            name.clone(),
            entry.read("one line of text; `\"\"` removes the header", line)?,
        ))
    };
    names.keys().map(header).collect()
}
