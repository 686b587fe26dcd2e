//! `COPY` and `ADD`.

use super::State;
use crate::diagnostic::{Diagnostic, Location};
use crate::expand::expand_text;
use crate::heredoc::Heredoc;
use crate::instruction::{CopyArguments, flag, is_set};
use crate::mode::Mode;
use crate::pattern::{Pattern, clean};
use crate::remote::Remote;
use crate::step::{Copy, InlineFile, Operation, Owner, Source};

impl State<'_> {
    pub(super) fn copy(
        &mut self,
        copy: &CopyArguments,
        location: Location,
    ) -> Result<Operation, Diagnostic> {
        let source = match flag(&copy.flags, "from") {
            Some(flag) => self.plan.source(
                flag.value.as_deref().unwrap_or_default(),
                self.stage,
                flag.location,
            )?,
            None => Source::Context,
        };
        let mut paths = Vec::new();
        for (path, location) in &copy.sources {
            paths.push((self.expand(path, *location)?, *location));
        }
        if source == Source::Context {
            self.warn_about_ignored_files(&paths);
        }
        let inline = self.inline_files(&copy.heredocs, location)?;
        let destination = self.expand(&copy.destination, location)?;
        let into_directory =
            destination.ends_with('/') || destination == "." || destination.ends_with("/.");
        let mut value = |name: &str| {
            flag(&copy.flags, name)
                .and_then(|flag| flag.value.clone())
                .map(|text| self.expand(&text, location))
                .transpose()
        };
        let (owner, mode, checksum) = (value("chown")?, value("chmod")?, value("checksum")?);
        let exclude = copy
            .flags
            .iter()
            .filter(|flag| flag.name == "exclude")
            .filter_map(|flag| flag.value.as_deref());
        let exclude = exclude
            .map(|text| Ok(Pattern::new(&self.expand(text, location)?)))
            .collect::<Result<_, Diagnostic>>()?;
        Ok(Operation::Copy(Copy {
            add: copy.add,
            source,
            paths,
            inline,
            destination: self.config.absolute(&destination),
            into_directory,
            owner: owner
                .filter(|owner| !owner.is_empty())
                .map(|owner| owner_of(&owner)),
            mode: mode
                .filter(|mode| !mode.is_empty())
                .map(|mode| check_mode(&mode, location))
                .transpose()?,
            link: is_set(&copy.flags, "link"),
            parents: is_set(&copy.flags, "parents"),
            exclude,
            unpack: flag(&copy.flags, "unpack").map(|flag| flag.value.as_deref() != Some("false")),
            checksum,
            keep_git_directory: is_set(&copy.flags, "keep-git-dir"),
        }))
    }

    fn warn_about_ignored_files(&mut self, paths: &[(String, Location)]) {
        let ignore = &self.plan.options.ignore;
        for (text, location) in paths
            .iter()
            .filter(|(text, _)| Remote::parse(text).is_none())
        {
            let path = clean(text);
            if let Some(line) = ignore.excluded_by(&path)
                && !ignore.may_include_below(&path)
            {
                let message = format!("`{text}` is excluded by `.dockerignore:{line}`");
                let warning = Diagnostic::warning("CopyIgnoredFile", *location, message);
                self.warnings
                    .push(warning.hint(format!("add `!{text}` after that line")));
            }
        }
    }

    /// Returns the files that heredocs define, with their variables expanded.
    fn inline_files(
        &mut self,
        heredocs: &[Heredoc],
        location: Location,
    ) -> Result<Vec<InlineFile>, Diagnostic> {
        let mut inline = Vec::new();
        for heredoc in heredocs {
            let mut content = heredoc.content.clone();
            if heredoc.expand {
                let expanded = expand_text(&content, self.plan.file.escape, &*self);
                content = self.take(
                    expanded.map_err(|reason| Diagnostic::error(location, reason))?,
                    location,
                );
            }
            inline.push(InlineFile {
                name: clean(&heredoc.name)
                    .rsplit('/')
                    .next()
                    .unwrap_or_default()
                    .to_owned(),
                content,
            });
        }
        Ok(inline)
    }
}

fn owner_of(text: &str) -> Owner {
    match text.split_once(':') {
        Some((user, group)) => Owner {
            user: user.to_owned(),
            group: Some(group.to_owned()).filter(|group| !group.is_empty()),
        },
        None => Owner {
            user: text.to_owned(),
            group: None,
        },
    }
}

/// Accepts `755`, `0755` and the symbolic form `u=rwX,go=rX`.
fn check_mode(mode: &str, location: Location) -> Result<Mode, Diagnostic> {
    Mode::parse(mode).ok_or_else(|| {
        Diagnostic::error(location, format!("`{mode}` is not a mode"))
            .hint("for example `755` or `u=rwX,go=rX`")
    })
}
