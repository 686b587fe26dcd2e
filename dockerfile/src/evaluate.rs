//! Expands the variables of a stage, and turns its instructions into steps.

use std::collections::{BTreeMap, BTreeSet};

use crate::config::ImageConfig;
use crate::diagnostic::{Diagnostic, Location};
use crate::expand::{Expanded, Variables, expand};
use crate::instruction::{Form, Instruction, Kind};
use crate::parse::trigger;
use crate::plan::{Plan, is_proxy};
use crate::step::{Evaluated, Operation, Step};

mod copy;
mod healthcheck;
mod history;
mod mount;
mod run;

impl Plan<'_> {
    /// Expands a stage. `base` is the configuration of what it builds on, and `inherited` are the `ARG`s of that stage;
    /// `None` if it builds on an image or on nothing.
    ///
    /// # Errors
    /// All mistakes that only the values show.
    pub fn evaluate(
        &self,
        stage: usize,
        mut base: ImageConfig,
        inherited: Option<&BTreeMap<String, String>>,
    ) -> Result<Evaluated, Vec<Diagnostic>> {
        let Some(found) = self.file.stages.get(stage) else {
            return Err(Vec::new());
        };
        // The first stage on top of an image or stage runs its triggers, and does not pass them on.
        let triggers = std::mem::take(&mut base.on_build);
        let inherited_variables = base.env.iter().map(|(name, _)| name.clone()).collect();
        // In a later stage, `ENV` wins over `ARG`, whichever came last.
        let mut args = inherited.cloned().unwrap_or_default();
        args.retain(|name, _| base.variable(name).is_none());
        let mut state = State {
            plan: self,
            stage,
            config: base,
            args,
            used: inherited_variables,
            cmd_is_own: false,
            steps: Vec::new(),
            warnings: Vec::new(),
            errors: Vec::new(),
        };
        for text in triggers {
            match trigger(&text, found.location, self.file.escape) {
                Ok(instruction) => state.add(&instruction),
                Err(problem) => state.errors.push(problem),
            }
        }
        for instruction in &found.instructions {
            state.add(instruction);
        }
        if !state.errors.is_empty() {
            return Err(state.errors);
        }
        self.file.checks.apply(&mut state.warnings);
        let State {
            steps,
            config,
            args,
            warnings,
            ..
        } = state;
        Ok(Evaluated {
            steps,
            config,
            args,
            warnings,
        })
    }
}

impl Plan<'_> {
    /// Returns the images that the stages up to the target build on or take files from, as they are written.
    #[must_use]
    pub fn images(&self) -> BTreeSet<String> {
        let mut images = BTreeSet::new();
        for stage in 0..self.file.stages.len().min(self.target + 1) {
            if let Ok(crate::Base::Image { name, .. }) = self.base(stage) {
                images.insert(name);
            }
            // Sources contain no variables, so the base does not matter.
            let evaluated = self.evaluate(stage, ImageConfig::default(), None);
            for source in evaluated
                .iter()
                .flat_map(|stage| &stage.steps)
                .flat_map(Step::sources)
            {
                if let crate::Source::Image(name) = source {
                    images.insert(name.clone());
                }
            }
        }
        images
    }
}

/// A stage up to the current instruction.
struct State<'a> {
    plan: &'a Plan<'a>,
    stage: usize,
    config: ImageConfig,
    args: BTreeMap<String, String>,
    /// Variables that exist, whether they have a value or not.
    used: BTreeSet<String>,
    /// The stage has its own `CMD`, which a later `ENTRYPOINT` keeps.
    cmd_is_own: bool,
    steps: Vec<Step>,
    warnings: Vec<Diagnostic>,
    errors: Vec<Diagnostic>,
}

impl Variables for State<'_> {
    /// The later one of `ARG` and `ENV` counts: `ENV` removes the argument.
    fn get(&self, name: &str) -> Option<&str> {
        self.args
            .get(name)
            .map(String::as_str)
            .or_else(|| self.config.variable(name))
    }
}

impl State<'_> {
    fn add(&mut self, instruction: &Instruction) {
        match self.operation(instruction) {
            Ok(operation) => {
                let history = self.history(instruction, &operation);
                let (location, text) = (instruction.location, instruction.text.clone());
                self.steps.push(Step {
                    location,
                    text,
                    history,
                    operation,
                });
            }
            Err(problem) => self.errors.push(problem),
        }
    }

    fn operation(&mut self, instruction: &Instruction) -> Result<Operation, Diagnostic> {
        let location = instruction.location;
        match &instruction.kind {
            Kind::Arg(args) => self.arg(args, location)?,
            Kind::Env(pairs) => {
                // All values see the variables from before the instruction.
                let pairs = self.expand_pairs(pairs, location)?;
                for (name, value) in pairs {
                    self.used.insert(name.clone());
                    self.args.remove(&name);
                    self.config.set_variable(&name, value);
                }
            }
            Kind::Label(pairs) => {
                let pairs = self.expand_pairs(pairs, location)?;
                self.config.labels.extend(pairs);
            }
            Kind::Run(run) => return self.run(run, location),
            Kind::Copy(copy) => return self.copy(copy, location),
            Kind::Cmd(form) => {
                self.config.cmd = self.command(form);
                self.cmd_is_own = true;
            }
            Kind::Entrypoint(form) => {
                self.config.entrypoint = self.command(form);
                if !self.cmd_is_own {
                    self.config.cmd = Vec::new();
                }
            }
            Kind::Shell(shell) => self.config.shell.clone_from(shell),
            Kind::User(user) => self.config.user = self.expand(user, location)?,
            Kind::Workdir(path) => return self.workdir(path, location),
            Kind::Expose(ports) => self.expose(ports, location)?,
            Kind::Volume(paths) => {
                for path in paths {
                    let path = self.expand(path, location)?;
                    self.config.volumes.insert(path);
                }
            }
            Kind::StopSignal(signal) => self.config.stop_signal = self.expand(signal, location)?,
            Kind::Healthcheck(check) => {
                self.config.healthcheck = Some(self.healthcheck(check.as_ref())?)
            }
            Kind::OnBuild(text) => self.config.on_build.push(text.clone()),
            // Docker stores the maintainer as the image's author. orc keeps it in the history only.
            Kind::Maintainer(_) => {}
        }
        Ok(Operation::Configure)
    }

    fn expand(&mut self, text: &str, location: Location) -> Result<String, Diagnostic> {
        let expanded = expand(text, self.plan.file.escape, &*self)
            .map_err(|reason| Diagnostic::error(location, reason))?;
        Ok(self.take(expanded, location))
    }

    /// Warns about variables that nothing sets.
    fn take(&mut self, expanded: Expanded, location: Location) -> String {
        for name in expanded
            .undefined
            .iter()
            .filter(|name| !self.used.contains(*name) && !is_proxy(name))
        {
            let message = format!("variable `{name}` is not defined; using an empty string");
            let mut problem = Diagnostic::warning("UndefinedVar", location, message);
            let known = self.used.iter().map(String::as_str);
            problem.hint = crate::diagnostic::did_you_mean(name, known);
            self.warnings.push(problem);
        }
        expanded.text
    }

    fn expand_pairs(
        &mut self,
        pairs: &[(String, String)],
        location: Location,
    ) -> Result<Vec<(String, String)>, Diagnostic> {
        let pairs = pairs
            .iter()
            .map(|(name, value)| Ok((self.expand(name, location)?, self.expand(value, location)?)));
        pairs.collect()
    }

    fn arg(
        &mut self,
        args: &[(String, Option<String>)],
        location: Location,
    ) -> Result<(), Diagnostic> {
        for (name, default) in args {
            let default = default
                .as_ref()
                .map(|default| self.expand(default, location))
                .transpose()?;
            let given = self.plan.options.args.get(name).cloned();
            let value = given
                .or(default)
                .or_else(|| self.plan.globals.get(name).cloned());
            self.used.insert(name.clone());
            self.args.extend(value.map(|value| (name.clone(), value)));
        }
        Ok(())
    }

    /// A command as an image stores it. Its variables are expanded when the container starts.
    fn command(&self, form: &Form) -> Vec<String> {
        match form {
            Form::Exec(words) => words.clone(),
            Form::Shell(text) => [self.config.shell(), vec![text.clone()]].concat(),
        }
    }

    fn workdir(&mut self, path: &str, location: Location) -> Result<Operation, Diagnostic> {
        let path = self.expand(path, location)?;
        if !path.starts_with('/') && self.config.working_dir.is_empty() {
            let message = format!("`{path}` is relative, and the base image sets no `WORKDIR`");
            self.warnings.push(Diagnostic::warning(
                "WorkdirRelativePath",
                location,
                message,
            ));
        }
        self.config.working_dir = self.config.absolute(&path);
        Ok(Operation::Workdir {
            path: self.config.working_dir.clone(),
            user: self.config.user.clone(),
        })
    }

    /// Reads `80`, `80/udp`, `8000-8002` and `8080:80`, of which only the last part counts.
    fn expose(&mut self, ports: &[String], location: Location) -> Result<(), Diagnostic> {
        for text in ports {
            let text = self.expand(text, location)?;
            for port in text.split_whitespace() {
                let wrong = || {
                    Diagnostic::error(location, format!("`{port}` is not a port"))
                        .hint("for example `80` or `53/udp`")
                };
                let (numbers, protocol) = port.split_once('/').unwrap_or((port, "tcp"));
                if numbers.contains(':') {
                    let message = format!("`EXPOSE` ignores the host address and port in `{port}`");
                    self.warnings.push(Diagnostic::warning(
                        "ExposeInvalidFormat",
                        location,
                        message,
                    ));
                }
                if protocol != protocol.to_ascii_lowercase() {
                    let message = format!("write the protocol of `{port}` in lower case");
                    self.warnings
                        .push(Diagnostic::warning("ExposeProtoCasing", location, message));
                }
                let numbers = numbers.rsplit(':').next().unwrap_or_default();
                let (first, last) = numbers.split_once('-').unwrap_or((numbers, numbers));
                let number = |text: &str| text.parse::<u16>().map_err(|_| wrong());
                let (first, last, protocol) =
                    (number(first)?, number(last)?, protocol.to_ascii_lowercase());
                if first == 0
                    || first > last
                    || !["tcp", "udp", "sctp"].contains(&protocol.as_str())
                {
                    return Err(wrong());
                }
                self.config
                    .exposed_ports
                    .extend((first..=last).map(|port| format!("{port}/{protocol}")));
            }
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests;
