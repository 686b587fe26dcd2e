//! Why a command failed: a message for the user, and the exit code.

use std::error::Error;
use std::process::ExitCode;

/// The reason why a command failed.
#[derive(Debug)]
pub enum Failure {
    /// A problem to report.
    Problem(Problem),
    /// An exit code without a message, because the reason was already printed.
    Exit(u8),
}

/// The failed operation, its causes, and advice.
#[derive(Debug)]
pub struct Problem {
    pub message: String,
    /// The chain of causes, from the nearest to the root.
    pub causes: Vec<String>,
    /// Problems of single objects, such as services, that are not causes of each other.
    pub details: Vec<String>,
    pub hint: Option<String>,
    /// The exit code of the program.
    pub code: u8,
}

/// The result of a command.
pub type Outcome<T = ()> = Result<T, Failure>;

impl Failure {
    /// Creates a failure with a message: one sentence without a full stop.
    pub fn new(message: impl Into<String>) -> Self {
        Self::Problem(Problem {
            message: message.into(),
            causes: Vec::new(),
            details: Vec::new(),
            hint: None,
            code: 1,
        })
    }

    /// Adds an error and its sources. Leaves out a source that only repeats the end of its parent.
    pub fn because(mut self, error: &dyn Error) -> Self {
        if let Self::Problem(problem) = &mut self {
            let mut next = Some(error);
            while let Some(error) = next {
                let text = error.to_string();
                if !problem
                    .causes
                    .last()
                    .is_some_and(|last| last.ends_with(&text))
                {
                    problem.causes.push(text);
                }
                next = error.source();
            }
        }
        self
    }

    /// Puts the failed operation before the message: `cannot read the logs of web-3: node n3 does not answer`.
    pub fn while_doing(mut self, doing: &str) -> Self {
        if let Self::Problem(problem) = &mut self {
            problem.message = format!("{doing}: {}", problem.message);
        }
        self
    }

    /// Adds the problems of several objects, such as services.
    pub fn causes(mut self, details: impl IntoIterator<Item = String>) -> Self {
        if let Self::Problem(problem) = &mut self {
            problem.details.extend(details);
        }
        self
    }

    /// Adds advice.
    pub fn hint(mut self, hint: impl Into<String>) -> Self {
        if let Self::Problem(problem) = &mut self {
            problem.hint = Some(hint.into());
        }
        self
    }

    /// Returns message, causes and hint as one line.
    pub fn in_one_line(self) -> String {
        match self {
            Self::Problem(problem) => {
                let hint = problem
                    .hint
                    .map(|hint| format!(" ({hint})"))
                    .unwrap_or_default();
                [vec![problem.message], problem.causes, problem.details]
                    .concat()
                    .join(": ")
                    + &hint
            }
            Self::Exit(code) => format!("exit code {code}"),
        }
    }

    /// Ends the program with this code instead of 1.
    pub fn code(mut self, code: u8) -> Self {
        if let Self::Problem(problem) = &mut self {
            problem.code = code;
        }
        self
    }

    /// Returns the exit code of the program.
    pub fn exit_code(&self) -> ExitCode {
        match self {
            Self::Problem(problem) => ExitCode::from(problem.code),
            Self::Exit(code) => ExitCode::from(*code),
        }
    }
}

/// Adds the failed operation to an error.
pub trait Context<T> {
    /// Converts the error to a failure with this message.
    fn doing(self, message: impl FnOnce() -> String) -> Outcome<T>;
}

impl<T, E: Error> Context<T> for Result<T, E> {
    fn doing(self, message: impl FnOnce() -> String) -> Outcome<T> {
        self.map_err(|error| Failure::new(message()).because(&error))
    }
}
