//! Values in the form that Docker's JSON has.

use std::collections::BTreeMap;

use axum::response::{IntoResponse, Response};
use bytes::Bytes;
use http::StatusCode;
use http::header::CONTENT_TYPE;
use serde_json::{Map, Value};

/// A JSON object.
pub(crate) type Object = Map<String, Value>;

/// Returns the fields of a JSON object; none for other values.
pub(crate) fn object(value: Value) -> Object {
    match value {
        Value::Object(fields) => fields,
        _ => Object::new(),
    }
}

/// Returns the entries of a JSON object whose values are texts, such as labels.
pub(crate) fn texts(value: Option<&Value>) -> BTreeMap<String, String> {
    let entries = value.and_then(Value::as_object).into_iter().flatten();
    entries
        .filter_map(|(name, value)| Some((name.clone(), value.as_str()?.to_owned())))
        .collect()
}

/// Formats a time with nine decimals, which some clients rely on. `None` is the zero time of Go.
pub(crate) fn time(at: impl Into<Option<cluster::Timestamp>>) -> String {
    let at = at
        .into()
        .and_then(|at| jiff::Timestamp::from_millisecond(at.0.try_into().ok()?).ok());
    at.map_or_else(
        || "0001-01-01T00:00:00Z".to_owned(),
        |at| format!("{at:.9}"),
    )
}

pub(crate) fn json_response(status: StatusCode, value: &Value) -> Response {
    (
        status,
        [(CONTENT_TYPE, "application/json")],
        json_line(value),
    )
        .into_response()
}

pub(crate) fn json_line(value: &Value) -> Bytes {
    let mut line = api::convert::to_json(value);
    line.push(b'\n');
    line.into()
}
