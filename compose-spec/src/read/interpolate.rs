//! Replaces variables in the values of a tree, and converts text to booleans and numbers where attributes need them.

use std::collections::BTreeMap;
use std::ops::Range;

use crate::diagnostic::report::Report;
use crate::diagnostic::source::Span;
use crate::diagnostic::{Code, Diagnostic};
use crate::format::attribute_path::AttributePath;
use crate::format::cast::{self, Cast};
use crate::format::{Rule, Shape};
use crate::limits;
use crate::read::environment::Environment;
use crate::read::template::{Lookup, TemplateError, Use, substitute};
use crate::request::{Unset, Variable};
use crate::yaml::node::{Node, Tag, Value};

/// Information about the variables that were replaced.
#[derive(Debug, Default)]
pub(crate) struct Uses {
    /// How each variable is used.
    pub(crate) variables: BTreeMap<String, Variable>,
    /// For values from environment files: the lines that set their variables.
    pub(crate) origins: BTreeMap<Span, Vec<(Span, String)>>,
    /// See `Loaded::unset`.
    pub(crate) unset: Vec<Unset>,
    bytes: usize,
}

/// Replaces variables in every value of the tree; keys stay as they are.
pub(crate) fn interpolate(
    node: &mut Node,
    rule: Option<&'static Rule>,
    place: &AttributePath<'_>,
    context: &mut Context<'_>,
) {
    if node.tag == Tag::Reset {
        // Values that `!reset` removes do not need to be valid.
        return;
    }
    match &mut node.value {
        Value::Map(map) => {
            for (key, entry) in map.iter_mut() {
                let rule = rule.and_then(|rule| rule.shape.entry(key));
                interpolate(&mut entry.node, rule, &place.key(key), context);
            }
        }
        Value::Seq(items) => {
            let rule = rule.and_then(|rule| rule.shape.item());
            for (index, item) in items.iter_mut().enumerate() {
                interpolate(item, rule, &place.index(index), context);
            }
        }
        Value::String(text) => {
            if text.contains('$') {
                match context.replace(text, node.span, place) {
                    Some(replaced) => node.value = Value::String(replaced),
                    None => return,
                }
            }
            if let Some(cast) = rule.and_then(|rule| rule.cast) {
                cast_node(node, cast, place, context.report);
            }
        }
        _ => {}
    }
}

/// The inputs and outputs of an interpolation.
pub(crate) struct Context<'a> {
    /// The variables.
    pub(crate) environment: &'a Environment,
    /// Receives information about the variables.
    pub(crate) uses: &'a mut Uses,
    /// Receives errors and warnings.
    pub(crate) report: &'a mut Report,
}

impl Context<'_> {
    fn replace(&mut self, text: &str, span: Span, place: &AttributePath<'_>) -> Option<String> {
        if self.uses.bytes > limits::INTERPOLATED_TOTAL {
            return None;
        }
        let mut lookup = Recorder {
            environment: self.environment,
            uses: self.uses,
            span,
            text,
            place,
            unset: Vec::new(),
        };
        let replaced = substitute(text, &mut lookup);
        let unset = std::mem::take(&mut lookup.unset);
        for (name, range) in unset {
            let message = format!("variable `{name}` is not set; using an empty string");
            let finding =
                Diagnostic::warning(Code::Interpolation, part(span, text, &range), message);
            let similar = (!self.report.is_full()).then(|| self.environment.similar(&name));
            self.report.add(match similar.flatten() {
                Some((near, origin)) => finding
                    .related(origin, "this similar variable is set")
                    .hint(format!("did you mean `{near}`?")),
                None => finding.hint(format!(
                    "set `{name}=...` in `.env`, or write `${{{name}:-DEFAULT}}`; for a literal `$`, write `$$`"
                )),
            });
        }
        match replaced {
            Ok(replaced) => {
                self.uses.bytes += replaced.len();
                if self.uses.bytes <= limits::INTERPOLATED_TOTAL {
                    return Some(replaced);
                }
                let message = format!(
                    "interpolation yields more than {} bytes",
                    limits::INTERPOLATED_TOTAL
                );
                self.report.error(Code::Limit, None, message);
            }
            Err(TemplateError {
                range,
                message,
                hint,
            }) => {
                let mut finding =
                    Diagnostic::error(Code::Interpolation, part(span, text, &range), message);
                finding.hint = hint;
                self.report.add(finding);
            }
        }
        None
    }
}

/// Returns the location of a part of a value. Returns that of the whole value if its text differs from the file, for
/// example because of escapes.
fn part(span: Span, text: &str, range: &Range<usize>) -> Span {
    let count = |text: &str| u32::try_from(text.chars().count()).unwrap_or(u32::MAX);
    let quotes = span.length.saturating_sub(count(text));
    if text.contains('\n') || !(quotes == 0 || quotes == 2) {
        return span;
    }
    let (Some(before), Some(inside)) = (text.get(..range.start), text.get(range.clone())) else {
        return span;
    };
    Span {
        column: span.column + quotes / 2 + count(before),
        length: count(inside),
        ..span
    }
}

struct Recorder<'a> {
    environment: &'a Environment,
    uses: &'a mut Uses,
    span: Span,
    text: &'a str,
    place: &'a AttributePath<'a>,
    unset: Vec<(String, Range<usize>)>,
}

impl Lookup for Recorder<'_> {
    fn value(&mut self, name: &str) -> Option<String> {
        let Some(setting) = self.environment.setting(name) else {
            let (variable, mut keys) = (name.to_owned(), self.place.keys());
            if self.place.name() == "environment" {
                keys.extend(self.text.split_once('=').map(|(key, _)| key.to_owned()));
            }
            self.uses.unset.push(Unset { variable, keys });
            return None;
        };
        if let Some(origin) = setting.origin {
            let origins = self.uses.origins.entry(self.span).or_default();
            if !origins.iter().any(|(known, _)| *known == origin) {
                origins.push((origin, name.to_owned()));
            }
        }
        Some(setting.value.clone())
    }

    fn used(&mut self, name: &str, how: Use<'_>, range: Range<usize>, missed: bool) {
        self.uses.note(name, how);
        if how == Use::Plain && missed && self.text.get(range.clone()).is_some() {
            self.unset.push((name.to_owned(), range));
        }
    }
}

impl Uses {
    /// Records which variables a tree uses, including those in defaults and alternatives, without replacing them.
    pub(crate) fn survey(&mut self, node: &Node) {
        match &node.value {
            Value::Map(map) => map.iter().for_each(|(_, entry)| self.survey(&entry.node)),
            Value::Seq(items) => items.iter().for_each(|item| self.survey(item)),
            // Malformed values are ignored, together with their variables.
            Value::String(text) if text.contains('$') => {
                drop(substitute(text, &mut Survey { uses: self }))
            }
            _ => {}
        }
    }

    fn note(&mut self, name: &str, how: Use<'_>) {
        let variable = self.variables.entry(name.to_owned()).or_default();
        match how {
            Use::Plain => {}
            Use::Default(text) => variable.default = Some(text.to_owned()),
            Use::Alternative(text) => variable.alternative = Some(text.to_owned()),
            Use::Required(_) => variable.required = true,
        }
    }
}

/// Records variables as if all of them were set, so that none is missing.
struct Survey<'a> {
    uses: &'a mut Uses,
}

impl Lookup for Survey<'_> {
    fn value(&mut self, _: &str) -> Option<String> {
        Some("set".to_owned())
    }

    fn used(&mut self, name: &str, how: Use<'_>, _: Range<usize>, _: bool) {
        self.uses.note(name, how);
    }
}

/// Converts text to the type of the attribute. Reports text that cannot be converted.
fn cast_node(node: &mut Node, cast: Cast, place: &AttributePath<'_>, report: &mut Report) {
    let Value::String(text) = &node.value else {
        return;
    };
    let value = match cast {
        Cast::Bool => cast::to_bool(text).map(Value::Bool),
        Cast::Int => cast::to_int(text).map(Value::Int),
        Cast::Float => cast::to_float(text).map(Value::Float),
    };
    match value {
        Some(value) => {
            if let Value::Bool(value) = value
                && !matches!(
                    text.as_str(),
                    "true" | "false" | "True" | "False" | "TRUE" | "FALSE"
                )
            {
                let message = format!("`{place}: {text}` is read as `{value}`");
                report.add(
                    Diagnostic::warning(Code::Suspicious, node.span, message)
                        .hint(format!("write `{value}` instead")),
                );
            }
            node.value = value;
        }
        None => {
            let message = format!("`{place}` must be {}, not `{text}`", cast.expected());
            report.error(Code::Value, node.span, message);
            // Replaces the value, so that the schema check does not report it again.
            node.value = match cast {
                Cast::Bool => Value::Bool(false),
                Cast::Int => Value::Int(0),
                Cast::Float => Value::Float(0.0),
            };
        }
    }
}

/// The rule of a whole file.
pub(crate) static PROJECT: Rule = Rule::new(Shape::Object(&crate::format::PROJECT));
