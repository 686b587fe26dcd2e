//! `RUN`.

use super::State;
use crate::diagnostic::{Diagnostic, Location};
use crate::instruction::{Flag, Form, RunArguments, flag};
use crate::plan::is_proxy;
use crate::step::{Command, Network, Operation, Run};

impl State<'_> {
    pub(super) fn run(
        &mut self,
        run: &RunArguments,
        location: Location,
    ) -> Result<Operation, Diagnostic> {
        let command = match (&run.command, &run.heredocs[..]) {
            (Form::Exec(words), _) => Command::Arguments(words.clone()),
            // The heredoc is the whole command.
            (Form::Shell(text), [heredoc])
                if text.len() == heredoc.length || !text.contains(char::is_whitespace) =>
            {
                if heredoc.content.starts_with("#!") {
                    Command::Script(heredoc.content.clone())
                } else {
                    Command::Arguments(
                        [self.config.shell(), vec![heredoc.content.clone()]].concat(),
                    )
                }
            }
            // The shell reads the heredocs itself.
            (Form::Shell(text), heredocs) => {
                let heredocs = heredocs
                    .iter()
                    .map(|heredoc| format!("\n{}{}", heredoc.content, heredoc.name));
                let text = text.clone() + &heredocs.collect::<String>();
                Command::Arguments([self.config.shell(), vec![text]].concat())
            }
        };
        let network = match flag(&run.flags, "network").and_then(|flag| flag.value.as_deref()) {
            None | Some("default") => Network::Default,
            Some("none") => Network::None,
            Some("host") => Network::Host,
            Some(other) => {
                return Err(
                    Diagnostic::error(location, format!("`--network={other}` is unknown"))
                        .hint("use `default`, `none` or `host`"),
                );
            }
        };
        for flag in run.flags.iter().filter(|flag| flag.name == "device") {
            self.warnings.push(without_device(flag)?);
        }
        let mounts = run.flags.iter().filter(|flag| flag.name == "mount");
        let mounts = mounts
            .map(|flag| self.mount(flag))
            .collect::<Result<_, _>>()?;
        let args = self.args.iter().filter(|(name, _)| !is_proxy(name));
        let env = args
            .map(|(name, value)| (name.clone(), value.clone()))
            .chain(
                self.config
                    .env
                    .iter()
                    .filter(|(name, _)| is_proxy(name) || !self.args.contains_key(name))
                    .cloned(),
            );
        let proxies = self
            .args
            .iter()
            .chain(&self.plan.options.args)
            .filter(|(name, _)| is_proxy(name) && self.config.variable(name).is_none());
        Ok(Operation::Run(Run {
            command,
            env: env.collect(),
            proxies: proxies
                .map(|(name, value)| (name.clone(), value.clone()))
                .collect(),
            user: self.config.user.clone(),
            working_dir: self.config.absolute(""),
            mounts,
            network,
            insecure: flag(&run.flags, "security")
                .is_some_and(|flag| flag.value.as_deref() == Some("insecure")),
        }))
    }
}

/// Returns the warning for `--device`, or an error if the step requires the device.
fn without_device(flag: &Flag) -> Result<Diagnostic, Diagnostic> {
    let options = flag.value.as_deref().unwrap_or_default().to_lowercase();
    let is_required = options.split(',').any(|option| {
        let value = option.trim_matches(['"', '\'']).strip_prefix("required");
        matches!(value, Some("" | "=true" | "=t" | "=1"))
    });
    if is_required {
        let message = "cannot provide the required device: steps have no devices";
        let hint = "remove `required`, or build elsewhere and run `orc image load`";
        return Err(Diagnostic::error(flag.location, message).hint(hint));
    }
    let message = "`--device` has no effect: steps have no devices";
    Ok(Diagnostic::warning(
        "UnavailableDevice",
        flag.location,
        message,
    ))
}
