//! Gives the builder's errors and warnings the forms that clients print.

use std::collections::BTreeMap;

use api::node::{BuildFinding, ImageBuildRequest};
use base64::prelude::{BASE64_STANDARD, Engine};
use prost::Message;
use serde_json::{Value, json};
use tonic::{Code, Status};

use crate::error;
use crate::limits::QUOTED_BYTES;
use crate::proto::{Detail, Failure};

fn source(request: &ImageBuildRequest) -> Value {
    let data = BASE64_STANDARD.encode(&request.dockerfile);
    json!({"filename": request.file, "data": data, "language": "Dockerfile"})
}

fn ranges(line: usize) -> Value {
    json!([{"start": {"line": line}, "end": {"line": line}}])
}

fn with_hint(finding: &BuildFinding) -> String {
    match finding.hint.as_str() {
        "" => finding.message.clone(),
        hint => format!("{} ({hint})", finding.message),
    }
}

/// Returns an error, for which the client shows a line of the Dockerfile. Line 0 stands for none.
pub(crate) fn at_line(request: &ImageBuildRequest, line: usize, message: &str) -> Status {
    if line == 0 {
        return error(message);
    }
    let message = format!("{}:{line}: {message}", request.file);
    let detail = (request.dockerfile.len() <= QUOTED_BYTES).then(|| Detail {
        kind: "github.com/moby/buildkit/errdefs.Source+json".to_owned(),
        value: json!({"info": source(request), "ranges": ranges(line)})
            .to_string()
            .into(),
    });
    let failure = Failure {
        code: Code::Unknown as i32,
        message: message.clone(),
        details: Vec::from_iter(detail),
    };
    Status::with_details(Code::Unknown, message, failure.encode_to_vec().into())
}

/// Returns all errors of a build as one, if it has any.
pub(crate) fn failure(request: &ImageBuildRequest, findings: &[BuildFinding]) -> Option<Status> {
    let mut errors = findings.iter().filter(|finding| finding.is_error);
    let first = errors.next()?;
    let text = |finding: &BuildFinding| match finding.rule.as_str() {
        "" => with_hint(finding),
        rule => format!("{rule}: {}", with_hint(finding)),
    };
    let others = errors.map(|other| format!("\n{}:{}: {}", request.file, other.line, text(other)));
    let message = text(first) + &others.take(crate::limits::ERRORS).collect::<String>();
    Some(at_line(request, first.line as usize, &message))
}

pub(crate) fn warnings(findings: &[BuildFinding]) -> Vec<String> {
    let text = |finding: &BuildFinding| match finding.line {
        0 => format!("{}: {}", finding.rule, with_hint(finding)),
        line => format!("{}: {} (line {line})", finding.rule, with_hint(finding)),
    };
    findings
        .iter()
        .filter(|finding| !finding.is_error)
        .map(text)
        .collect()
}

/// Returns the answer to `--check`.
pub(crate) fn report(
    request: &ImageBuildRequest,
    findings: &[BuildFinding],
) -> BTreeMap<String, Vec<u8>> {
    let warning = |finding: &BuildFinding| {
        let location = match finding.line {
            0 => json!({"sourceIndex": -1}),
            line => json!({"ranges": ranges(line as usize)}),
        };
        json!({"ruleName": finding.rule, "detail": with_hint(finding), "location": location})
    };
    let warnings = Vec::from_iter(findings.iter().map(warning));
    let code = u8::from(!warnings.is_empty()).to_string();
    let report = json!({"warnings": warnings, "sources": [source(request)]}).to_string();
    let values = [
        ("result.json", report),
        ("result.statuscode", code),
        ("version", "1.0.0".to_owned()),
    ];
    values
        .map(|(key, value)| (key.to_owned(), value.into_bytes()))
        .into()
}
