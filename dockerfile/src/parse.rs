//! Reads the instructions of a Dockerfile.

use crate::diagnostic::{Diagnostic, Location, did_you_mean};
use crate::instruction::{Checks, Dockerfile, Instruction, Kind, RunArguments, Stage};
use crate::limits::{MAX_FILE_BYTES, MAX_INSTRUCTIONS, MAX_STAGES};
use crate::lines::{Directives, Line, split};
use crate::{lint, words};

mod arguments;

use arguments::{arg, copy, flags, form, healthcheck, on_build, pairs};

/// All instructions, in the order in which hints list them.
const INSTRUCTIONS: [&str; 18] = [
    "ADD",
    "ARG",
    "CMD",
    "COPY",
    "ENTRYPOINT",
    "ENV",
    "EXPOSE",
    "FROM",
    "HEALTHCHECK",
    "LABEL",
    "MAINTAINER",
    "ONBUILD",
    "RUN",
    "SHELL",
    "STOPSIGNAL",
    "USER",
    "VOLUME",
    "WORKDIR",
];
const RUN_FLAGS: [&str; 4] = ["device", "mount", "network", "security"];

/// Reads a Dockerfile. Returns it with its warnings, or all of its mistakes.
///
/// # Errors
/// The list contains at least one error.
pub fn parse(text: &str) -> Result<(Dockerfile, Vec<Diagnostic>), Vec<Diagnostic>> {
    let mut problems = Vec::new();
    if text.len() > MAX_FILE_BYTES {
        let message = format!("the Dockerfile is larger than {MAX_FILE_BYTES} bytes");
        return Err(vec![Diagnostic::error(
            Location {
                line: 1,
                column: 1,
                length: 1,
            },
            message,
        )]);
    }
    let (directives, lines) = split(text, &mut problems);
    check_frontend(&directives, &mut problems);
    let mut file = Dockerfile {
        escape: directives.escape,
        global_args: Vec::new(),
        stages: Vec::new(),
        checks: checks(&directives.check),
    };
    if lines.len() > MAX_INSTRUCTIONS {
        let message = format!("the Dockerfile has more than {MAX_INSTRUCTIONS} instructions");
        problems.push(Diagnostic::error(
            lines[MAX_INSTRUCTIONS].location(),
            message,
        ));
    }
    lint::check_casing(&lines, &mut problems);
    for line in lines.into_iter().take(MAX_INSTRUCTIONS) {
        if let Err(problem) = file.add(&line, &mut problems) {
            problems.push(problem);
        }
    }
    if file.stages.is_empty()
        && problems
            .iter()
            .all(|problem| problem.severity != crate::Severity::Error)
    {
        let location = Location {
            line: 1,
            column: 1,
            length: 1,
        };
        problems.push(
            Diagnostic::error(location, "`Dockerfile` has no `FROM`").hint("add `FROM IMAGE`"),
        );
    }
    lint::check(&file, &mut problems);
    file.checks.apply(&mut problems);
    problems.sort_by_key(|problem| problem.location);
    let failed = problems
        .iter()
        .any(|problem| problem.severity == crate::Severity::Error);
    if failed {
        Err(problems)
    } else {
        Ok((file, problems))
    }
}

/// Docker's own frontend is built in, in all versions. Others would be programs to download.
fn check_frontend(directives: &Directives, problems: &mut Vec<Diagnostic>) {
    let Some((syntax, location)) = &directives.syntax else {
        return;
    };
    let image = syntax.split_whitespace().next().unwrap_or_default();
    // A mirror puts its host, and perhaps a path, before the name.
    let mut parts = image.rsplit('/');
    let name = parts.next().and_then(|last| last.split(['@', ':']).next());
    if !matches!(
        (parts.next(), name),
        (Some("docker"), Some("dockerfile" | "dockerfile-upstream"))
    ) {
        let hint = "remove the line, or build elsewhere and run `orc image load`";
        let message = format!("frontend `{syntax}` is not supported");
        problems.push(Diagnostic::error(*location, message).hint(hint));
    }
}

/// Reads `skip=RULE,RULE;error=true`.
fn checks(text: &str) -> Checks {
    let mut checks = Checks::default();
    for (name, value) in text.split(';').filter_map(|part| part.split_once('=')) {
        match name.trim() {
            "skip" if value.trim() == "all" => checks.skip_all = true,
            "skip" => checks
                .skip
                .extend(value.split(',').map(|rule| rule.trim().to_owned())),
            "error" => checks.error = value.trim() == "true",
            _ => {}
        }
    }
    checks
}

impl Dockerfile {
    /// Adds an instruction to the last stage.
    fn add(&mut self, line: &Line, problems: &mut Vec<Diagnostic>) -> Result<(), Diagnostic> {
        let (name, arguments) = split_name(line)?;
        if name == "FROM" {
            let stage = from(line, arguments, self.escape, problems)?;
            if self.stages.len() == MAX_STAGES {
                return Err(Diagnostic::error(
                    line.location(),
                    format!("there are more than {MAX_STAGES} stages"),
                ));
            }
            self.stages.push(stage);
            return Ok(());
        }
        let instruction = instruction(line, name, arguments, self.escape, problems)?;
        match self.stages.last_mut() {
            Some(stage) => stage.instructions.push(instruction),
            None if name == "ARG" => self.global_args.push(instruction),
            None => {
                let message = format!("`{name}` needs a `FROM` before it");
                return Err(Diagnostic::error(line.location(), message).hint("add `FROM IMAGE`"));
            }
        }
        Ok(())
    }
}

/// Splits the name of an instruction, in upper case, from its arguments.
fn split_name(line: &Line) -> Result<(&'static str, &str), Diagnostic> {
    let text = line.text.trim();
    let (name, arguments) = text.split_once(char::is_whitespace).unwrap_or((text, ""));
    let known = INSTRUCTIONS
        .into_iter()
        .find(|known| known.eq_ignore_ascii_case(name));
    let known = known.ok_or_else(|| {
        let problem = Diagnostic::error(
            line.locate_part(name),
            format!("unknown instruction `{name}`"),
        );
        let hint = did_you_mean(name, INSTRUCTIONS)
            .unwrap_or_else(|| format!("instructions are {}", INSTRUCTIONS.join(", ")));
        problem.hint(hint)
    })?;
    let arguments = arguments.trim();
    if arguments.is_empty() {
        return Err(Diagnostic::error(
            line.location(),
            format!("`{known}` needs at least one argument"),
        ));
    }
    Ok((known, arguments))
}

/// Reads an `ONBUILD` instruction of a base image.
pub(crate) fn trigger(
    text: &str,
    location: Location,
    escape: char,
) -> Result<Instruction, Diagnostic> {
    let (_, lines) = split(text, &mut Vec::new());
    let moved = |problem: Diagnostic| Diagnostic {
        location,
        ..problem
    };
    let line = lines
        .first()
        .ok_or_else(|| Diagnostic::error(location, "the base image has an empty `ONBUILD`"))?;
    let (name, arguments) = split_name(line).map_err(moved)?;
    let instruction = instruction(line, name, arguments, escape, &mut Vec::new()).map_err(moved)?;
    Ok(Instruction {
        location,
        ..instruction
    })
}

/// `FROM [--platform=P] IMAGE [AS NAME]`.
fn from(
    line: &Line,
    arguments: &str,
    escape: char,
    problems: &mut Vec<Diagnostic>,
) -> Result<Stage, Diagnostic> {
    let (flags, rest) = flags(line, arguments, "FROM", &["platform"], escape)?;
    let words: Vec<&str> = rest.split_whitespace().collect();
    let (image, name) = match words[..] {
        [image] => (image, None),
        [image, as_word, name] if as_word.eq_ignore_ascii_case("as") => (image, Some(name)),
        _ => {
            return Err(Diagnostic::error(
                line.location(),
                "`FROM` needs `IMAGE` or `IMAGE AS NAME`",
            ));
        }
    };
    if let Some(name) = name.filter(|name| !is_stage_name(name)) {
        let problem = Diagnostic::error(
            line.locate_part(name),
            format!("`{name}` cannot be the name of a stage"),
        );
        return Err(problem.hint("use letters, digits, `-`, `_` and `.`, and begin with a letter"));
    }
    lint::check_from_casing(line, words.get(1).copied(), name, problems);
    Ok(Stage {
        name: name.map(str::to_lowercase),
        location: line.location(),
        image: image.to_owned(),
        platform: flags.into_iter().find_map(|flag| flag.value),
        instructions: Vec::new(),
    })
}

fn is_stage_name(name: &str) -> bool {
    name.starts_with(|first: char| first.is_ascii_alphabetic())
        && name
            .chars()
            .all(|character| character.is_ascii_alphanumeric() || "-_.".contains(character))
}

fn instruction(
    line: &Line,
    name: &'static str,
    arguments: &str,
    escape: char,
    problems: &mut Vec<Diagnostic>,
) -> Result<Instruction, Diagnostic> {
    let list = || match words::json_array(arguments) {
        Some(list) => list,
        None => arguments.split_whitespace().map(str::to_owned).collect(),
    };
    let kind = match name {
        "ADD" | "COPY" => Kind::Copy(copy(line, name, arguments, escape)?),
        "ARG" => Kind::Arg(arg(arguments, escape)),
        "CMD" => Kind::Cmd(form(arguments)),
        "ENTRYPOINT" => Kind::Entrypoint(form(arguments)),
        "ENV" => Kind::Env(pairs(line, name, arguments, escape, problems)?),
        "EXPOSE" => Kind::Expose(arguments.split_whitespace().map(str::to_owned).collect()),
        "HEALTHCHECK" => Kind::Healthcheck(healthcheck(line, arguments, escape)?),
        "LABEL" => Kind::Label(pairs(line, name, arguments, escape, problems)?),
        "MAINTAINER" => Kind::Maintainer(arguments.to_owned()),
        "ONBUILD" => Kind::OnBuild(on_build(line, arguments)?),
        "RUN" => {
            let (flags, rest) = flags(line, arguments, name, &RUN_FLAGS, escape)?;
            if rest.is_empty() {
                return Err(Diagnostic::error(line.location(), "`RUN` needs a command"));
            }
            Kind::Run(RunArguments {
                flags,
                command: form(rest),
                heredocs: line.heredocs.clone(),
            })
        }
        "SHELL" => Kind::Shell(
            words::json_array(arguments)
                .filter(|shell| !shell.is_empty())
                .ok_or_else(|| {
                    Diagnostic::error(line.location(), "`SHELL` needs a JSON array")
                        .hint(r#"for example `SHELL ["/bin/bash", "-c"]`"#)
                })?,
        ),
        "STOPSIGNAL" => Kind::StopSignal(arguments.to_owned()),
        "USER" => Kind::User(arguments.to_owned()),
        "VOLUME" => Kind::Volume(list()),
        "WORKDIR" => Kind::Workdir(arguments.to_owned()),
        // `FROM` was handled by the caller, except inside `ONBUILD`.
        _ => {
            return Err(Diagnostic::error(
                line.location(),
                format!("`{name}` is not allowed here"),
            ));
        }
    };
    Ok(Instruction {
        location: line.location(),
        text: line.text.trim().to_owned(),
        kind,
    })
}

#[cfg(test)]
mod tests;
