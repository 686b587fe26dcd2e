//! The functions that Docker adds to Go templates.

use std::sync::Arc;

use gotmpl::{MissingKey, TemplateError, Value};

use super::Labels;

/// Compiles a template with the functions of Go and Docker.
pub(super) fn compile(text: &str, labels: Option<&Labels>) -> gotmpl::Result<gotmpl::Template> {
    // The template engine has no methods, so Docker's `.Label "NAME"` becomes a function call.
    let text = text
        .replace(".Label \"", "label \"")
        .replace(".Label `", "label `");
    let labels = labels.cloned();
    let on_text =
        |change: fn(&str) -> String| move |args: &[Value]| Ok(string(&change(&text_of(args, 0)?)));
    gotmpl::Template::new("--format")
        .missing_key(MissingKey::Error)
        .func("json", |args| {
            Ok(string(
                &json(args.first().unwrap_or(&Value::Nil)).to_string(),
            ))
        })
        .func("label", move |args| {
            let unsupported = || TemplateError::Exec("only `ps` supports `.Label`".to_owned());
            let name = text_of(args, 0)?;
            let mut labels = labels.as_ref().ok_or_else(unsupported)?.iter();
            let found = labels.rfind(|(key, _)| **key == *name);
            Ok(string(found.map_or("", |(_, value)| value.as_str())))
        })
        .func("lower", on_text(|text| text.to_lowercase()))
        .func("upper", on_text(|text| text.to_uppercase()))
        .func("join", |args| match args.first() {
            Some(Value::List(list)) => {
                let texts: Vec<String> = list.iter().map(ToString::to_string).collect();
                Ok(string(&texts.join(&text_of(args, 1)?)))
            }
            _ => Err(TemplateError::Exec(
                "join: expected a list and a text".to_owned(),
            )),
        })
        .func("split", |args| {
            let (text, separator) = (text_of(args, 0)?, text_of(args, 1)?);
            Ok(Value::List(text.split(&*separator).map(string).collect()))
        })
        .func("truncate", |args| {
            let length = args
                .get(1)
                .and_then(Value::as_int)
                .and_then(|length| usize::try_from(length).ok());
            Ok(string(
                &text_of(args, 0)?
                    .chars()
                    .take(length.unwrap_or(usize::MAX))
                    .collect::<String>(),
            ))
        })
        .parse(&text)
}

fn string(text: &str) -> Value {
    Value::String(text.into())
}

fn text_of(args: &[Value], index: usize) -> gotmpl::Result<Arc<str>> {
    match args.get(index) {
        Some(Value::String(text)) => Ok(text.clone()),
        _ => Err(TemplateError::Exec("expected a text".to_owned())),
    }
}

/// Converts a value of a template to JSON.
fn json(value: &Value) -> serde_json::Value {
    match value {
        Value::Bool(value) => (*value).into(),
        Value::Int(value) => (*value).into(),
        Value::Uint(value) => (*value).into(),
        Value::Float(value) => (*value).into(),
        Value::String(text) => (&**text).into(),
        Value::List(list) => list.iter().map(json).collect(),
        Value::Map(map) => map
            .iter()
            .map(|(name, value)| (name.to_string(), json(value)))
            .collect(),
        Value::Nil | Value::Function(_) => serde_json::Value::Null,
    }
}
