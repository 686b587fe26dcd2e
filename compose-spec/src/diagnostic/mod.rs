//! Diagnostics: errors and warnings about Compose files, with their location and a hint.

pub(crate) mod render;
pub(crate) mod report;
pub(crate) mod source;
pub(crate) mod spaces;
pub(crate) mod suggest;

use crate::diagnostic::source::Span;

/// The severity of a diagnostic.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Severity {
    /// The project cannot be loaded.
    Error,
    /// The project can be loaded, but probably contains a mistake.
    Warning,
}

/// The kind of a diagnostic.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Code {
    /// The request is invalid: no file, invalid project name, and so on.
    Request,
    /// A file cannot be read.
    File,
    /// A file is not valid YAML.
    Yaml,
    /// An environment file is malformed.
    Dotenv,
    /// A `${...}` is malformed or its variable is missing.
    Interpolation,
    /// An attribute is unknown or has the wrong type.
    Schema,
    /// A value has the right type, but is invalid.
    Value,
    /// `extends` or `include` cannot be resolved.
    Reference,
    /// Attributes or resources conflict.
    Consistency,
    /// A limit on the input is exceeded.
    Limit,
    /// The engine does not support the attribute.
    Unsupported,
    /// The value is probably a mistake.
    Suspicious,
}

/// An error or a warning.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Diagnostic {
    /// The severity.
    pub severity: Severity,
    /// The kind of the diagnostic.
    pub code: Code,
    /// The location; `None` if the diagnostic is not about a file.
    pub span: Option<Span>,
    /// The message: one sentence without a full stop, with names in back quotes.
    pub message: String,
    /// How to fix it.
    pub hint: Option<String>,
    /// Related locations with labels, such as the first of two duplicate keys.
    pub related: Vec<(Span, String)>,
    /// The last lines that a failed program printed.
    pub output: Vec<String>,
}

impl Diagnostic {
    /// Creates an error.
    pub fn error(code: Code, span: impl Into<Option<Span>>, message: impl Into<String>) -> Self {
        Self::new(Severity::Error, code, span.into(), message.into())
    }

    /// Creates a warning.
    pub fn warning(code: Code, span: impl Into<Option<Span>>, message: impl Into<String>) -> Self {
        Self::new(Severity::Warning, code, span.into(), message.into())
    }

    fn new(severity: Severity, code: Code, span: Option<Span>, message: String) -> Self {
        Self {
            severity,
            code,
            span,
            message,
            hint: None,
            related: Vec::new(),
            output: Vec::new(),
        }
    }

    /// Adds a hint.
    #[must_use]
    pub fn hint(mut self, hint: impl Into<String>) -> Self {
        self.hint = Some(hint.into());
        self
    }

    /// Adds a related location.
    #[must_use]
    pub fn related(mut self, span: Span, label: impl Into<String>) -> Self {
        self.related.push((span, label.into()));
        self
    }

    /// Returns whether the diagnostic is an error.
    #[must_use]
    pub fn is_error(&self) -> bool {
        self.severity == Severity::Error
    }
}
