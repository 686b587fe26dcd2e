//! Output for users and scripts: data on standard output, everything else on standard error.
//!
//! Commands receive an [`Output`], which knows the two streams and the progress mode.

pub(crate) mod error;
pub(crate) mod escape;
pub(crate) mod form;
pub(crate) mod hints;
pub(crate) mod log;
pub(crate) mod progress;
pub(crate) mod raw;
pub(crate) mod table;
mod uniform;

use std::io::IsTerminal;
use std::sync::Arc;

use anstyle::{AnsiColor, Style};

use client::failure::{Failure, Outcome};
use client::report::Report;
use client::report::event::Event;
use client::why::{Explanation, StageState};
use compose_spec::{Diagnostic, Loaded};
use escape::{escape, printable};
use progress::{Json, Live, Plain, Quiet, Renderer};
use table::wrap;

/// How to show progress.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, clap::ValueEnum)]
pub(crate) enum ProgressMode {
    /// Live on a terminal, plain lines otherwise.
    #[default]
    Auto,
    /// Live: one line for each object, redrawn in place.
    Tty,
    /// A line for each change.
    Plain,
    /// A JSON object for each change.
    Json,
    /// Nothing.
    Quiet,
}

/// When to use colours and redraw lines.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, clap::ValueEnum)]
pub(crate) enum Ansi {
    /// On a terminal, unless `NO_COLOR` is set.
    #[default]
    Auto,
    /// Always.
    Always,
    /// Never.
    Never,
}

/// Reports progress as events, in the format of another program.
pub(crate) trait Reporter: std::fmt::Debug + Send + Sync {
    fn event(&self, event: &Event);

    /// Prints a message if the format has a form for it, and returns whether it has.
    fn message(&self, level: Level, text: &str) -> bool;
}

/// The severity of a message.
#[derive(Clone, Copy, Debug)]
pub(crate) enum Level {
    Note,
    Warning,
    Error,
}

/// The two streams, and how to use them.
#[derive(Clone, Debug)]
pub(crate) struct Output {
    mode: ProgressMode,
    color_out: bool,
    color_err: bool,
    live: bool,
    has_steps_as_result: bool,
    reporter: Option<Arc<dyn Reporter>>,
}

impl Output {
    /// Checks the streams and the environment.
    pub(crate) fn new(mode: ProgressMode, ansi: Ansi) -> Self {
        let set = |name: &str| std::env::var_os(name).is_some_and(|value| !value.is_empty());
        let dumb = std::env::var_os("TERM").is_some_and(|term| term == "dumb");
        let color = |terminal: bool| match ansi {
            Ansi::Always => true,
            Ansi::Never => false,
            Ansi::Auto => terminal && !set("NO_COLOR") && !dumb,
        };
        let terminal = std::io::stderr().is_terminal();
        Self {
            mode,
            color_out: color(std::io::stdout().is_terminal()),
            color_err: color(terminal),
            live: terminal && !dumb && ansi != Ansi::Never,
            has_steps_as_result: false,
            reporter: None,
        }
    }

    pub(crate) fn with_reporter(self, reporter: Arc<dyn Reporter>) -> Self {
        let reporter = Some(reporter);
        Self { reporter, ..self }
    }

    /// Returns an output that writes the lines of its progress to standard output, so that they can be redirected.
    pub(crate) fn with_steps_as_result(self) -> Self {
        Self {
            live: self.live && std::io::stdout().is_terminal(),
            has_steps_as_result: true,
            ..self
        }
    }

    /// Returns whether the reporter has printed a message.
    fn is_reported(&self, level: Level, text: &str) -> bool {
        let reporter = self.reporter.as_ref();
        reporter.is_some_and(|reporter| reporter.message(level, text))
    }

    /// Returns whether progress is redrawn in place.
    pub(crate) fn is_live(&self) -> bool {
        self.mode == ProgressMode::Tty || self.mode == ProgressMode::Auto && self.live
    }

    /// Returns an output without progress and notes, if `quiet` is set.
    pub(crate) fn quiet_if(&self, quiet: bool) -> Self {
        let mode = if quiet {
            ProgressMode::Quiet
        } else {
            self.mode
        };
        Self {
            mode,
            ..self.clone()
        }
    }

    /// Prints the result of the command.
    pub(crate) fn data(&self, text: &str) {
        raw::stdout(escape(text).as_bytes());
    }

    /// Clears the terminal and prints a result.
    pub(crate) fn redraw(&self, text: &str) {
        // Moves the cursor to the top left and clears the screen.
        raw::stdout(format!("\u{1b}[H\u{1b}[2J{}", escape(text)).as_bytes());
    }

    /// Prints a table that fits the terminal.
    pub(crate) fn table(&self, table: &table::Table) {
        self.data(&table.render_within(self.width()));
    }

    /// Prints binary data.
    pub(crate) fn bytes(&self, bytes: &[u8]) {
        raw::stdout(bytes);
    }

    /// Prints a line of the result.
    pub(crate) fn line(&self, text: &str) {
        raw::stdout(format!("{}\n", escape(text)).as_bytes());
    }

    /// Prints a line of the result that begins with colors.
    pub(crate) fn painted_line(&self, painted: &str, text: &str) {
        raw::stdout(format!("{painted}{}\n", escape(text)).as_bytes());
    }

    /// Prints additional information.
    pub(crate) fn note(&self, text: &str) {
        if self.mode != ProgressMode::Quiet && !self.is_reported(Level::Note, text) {
            raw::stderr(&format!("{}\n", escape(&hints::adapt(text))));
        }
    }

    /// Prints additional information on a new line, after a key such as Ctrl-C.
    pub(crate) fn note_after_key(&self, text: &str) {
        if self.live {
            raw::stderr("\n");
        }
        self.note(text);
    }

    /// Prints a warning about a probable mistake.
    pub(crate) fn warning(&self, text: &str) {
        if self.is_reported(Level::Warning, text) {
            return;
        }
        let title = paint("warning", AnsiColor::Yellow, self.color_err);
        raw::stderr(&format!(
            "{title}: {}\n",
            error::wrap_warning(text, stderr_width())
        ));
    }

    /// Prints a problem of the machine or cluster, with its severity.
    pub(crate) fn problem(&self, problem: &client::cluster::problems::Problem) {
        if self.is_reported(Level::Warning, &problem.to_string()) {
            return;
        }
        let color = if problem.is_error() {
            AnsiColor::Red
        } else {
            AnsiColor::Yellow
        };
        let title = paint(&problem.severity.to_string(), color, self.color_err);
        let text = error::wrap_warning(&problem.to_string(), stderr_width());
        raw::stderr(&format!("{title}: {text}\n"));
    }

    /// Prints the reason why the command failed.
    pub(crate) fn failure(&self, failure: &Failure) {
        let plain = error::render(failure);
        if self.is_reported(Level::Error, plain.trim_start_matches("error: ")) {
            return;
        }
        raw::stderr(&error::render_within(
            failure,
            self.color_err,
            stderr_width(),
        ));
    }

    /// Prints the reasons why parts of the result are missing. Fails if there are any.
    pub(crate) fn missing(&self, failures: &[Failure]) -> Outcome {
        failures.iter().for_each(|failure| self.failure(failure));
        match failures {
            [] => Ok(()),
            _ => Err(Failure::Exit(1)),
        }
    }

    /// Returns whether results can be redrawn in place.
    pub(crate) fn redraws(&self) -> bool {
        self.live && std::io::stdout().is_terminal()
    }

    /// Returns whether results may have colours.
    pub(crate) fn color(&self) -> bool {
        self.color_out
    }

    /// Returns the width of the terminal, if standard output is one.
    pub(crate) fn width(&self) -> Option<usize> {
        let stdout = std::io::stdout();
        let size = stdout
            .is_terminal()
            .then(|| rustix::termios::tcgetwinsize(stdout).ok())??;
        Some(usize::from(size.ws_col)).filter(|columns| *columns > 0)
    }

    /// Prints the stages of a replica, with the last lines of its log.
    pub(crate) fn explanation(&self, replica: &Explanation, lines: &[Vec<u8>]) {
        // A service that the user has stopped has not failed.
        let is_unwanted = replica
            .blocker()
            .is_some_and(|stage| stage.stage == "requested");
        let sign = |state: StageState| match state {
            StageState::Failed if is_unwanted => "○".to_owned(),
            StageState::Ok => paint("✔", AnsiColor::Green, self.color_out),
            StageState::Waiting => paint("…", AnsiColor::Yellow, self.color_out),
            StageState::Failed => paint("✘", AnsiColor::Red, self.color_out),
        };
        let (name, summary) = (&replica.name, replica.summary());
        let mut text = format!("{} {name} {summary}\n", sign(replica.state()));
        let room = self
            .width()
            .map_or(usize::MAX, |width| width.saturating_sub(19).max(20));
        for stage in &replica.stages {
            let details = printable(&hints::adapt(&stage.text));
            let details = wrap(&details, room).join(&format!("\n{:19}", ""));
            let mark = sign(stage.state);
            text.push_str(&format!("   {mark} {:<13} {details}\n", stage.stage));
        }
        raw::stdout(text.as_bytes());
        for line in lines {
            let line = String::from_utf8_lossy(line.trim_ascii_end());
            raw::stdout(format!("     | {}\n", escape(&line)).as_bytes());
        }
    }

    /// Creates a renderer for progress.
    pub(crate) fn progress(&self) -> Box<dyn Renderer> {
        match self.mode {
            _ if self.is_live() => Box::new(Live::new(self.color_err)),
            ProgressMode::Auto | ProgressMode::Tty | ProgressMode::Plain => {
                Box::new(match self.has_steps_as_result {
                    true => Plain::new(self.color_out, |text| raw::stdout(text.as_bytes())),
                    false => Plain::new(self.color_err, raw::status),
                })
            }
            // A reader of the reporter's JSON would not know these objects.
            ProgressMode::Json if self.reporter.is_some() => Box::new(Quiet),
            ProgressMode::Json => Box::new(Json::default()),
            ProgressMode::Quiet => Box::new(Quiet),
        }
    }

    /// Returns a renderer for progress that events describe as well, or a silent one if the events are printed.
    pub(crate) fn unless_reported(&self, renderer: Box<dyn Renderer>) -> Box<dyn Renderer> {
        match self.reporter {
            Some(_) => Box::new(Quiet),
            None => renderer,
        }
    }
}

/// Returns the width of the terminal, if standard error is one.
fn stderr_width() -> Option<usize> {
    let size = rustix::termios::tcgetwinsize(std::io::stderr()).ok()?;
    Some(usize::from(size.ws_col)).filter(|columns| *columns > 0)
}

impl Report for Output {
    fn line(&self, text: &str) {
        Output::line(self, text);
    }

    fn progress(&self) -> Box<dyn Renderer> {
        Output::progress(self)
    }

    fn progress_or_events(&self) -> Box<dyn Renderer> {
        self.unless_reported(self.progress())
    }

    fn event(&self, event: Event) {
        if let Some(reporter) = &self.reporter
            && self.mode != ProgressMode::Quiet
        {
            reporter.event(&event);
        }
    }

    fn event_or_note(&self, event: Event, text: &str) {
        match self.reporter {
            Some(_) => self.event(event),
            None => self.note(text),
        }
    }

    fn planned(&self, events: &[Event], text: &str) {
        match &self.reporter {
            Some(reporter) => events.iter().for_each(|event| reporter.event(event)),
            None => text.lines().for_each(|line| self.line(line)),
        }
    }

    fn note(&self, text: &str) {
        Output::note(self, text);
    }

    fn warning(&self, text: &str) {
        Output::warning(self, text);
    }

    fn diagnostics(&self, diagnostics: &[Diagnostic], loaded: &Loaded) {
        let is_reported = |diagnostic: &Diagnostic| {
            let text = compose_spec::render_unwrapped(
                std::slice::from_ref(diagnostic),
                &loaded.sources,
                false,
            );
            match diagnostic.is_error() {
                true => self.is_reported(Level::Error, text.trim_start_matches("error: ")),
                false => self.is_reported(Level::Warning, text.trim_start_matches("warning: ")),
            }
        };
        if self.reporter.is_some() && diagnostics.iter().all(is_reported) {
            return;
        }
        let render = match std::io::stderr().is_terminal() {
            true => compose_spec::render,
            false => compose_spec::render_unwrapped,
        };
        raw::stderr(&render(diagnostics, &loaded.sources, self.color_err));
    }
}

/// Colours a text, if colours are enabled.
pub(crate) fn paint(text: &str, color: AnsiColor, wanted: bool) -> String {
    if !wanted {
        return text.to_owned();
    }
    let style = Style::new().fg_color(Some(color.into()));
    format!("{style}{text}{style:#}")
}
