//! Defines the flags of a command only if the command line names it. Defining the flags of all forty commands took a
//! quarter of the time of a short command.

use std::ops::{Deref, DerefMut};

use clap::builder::Resettable;
use clap::{ArgMatches, Args, Command, Error, FromArgMatches, Subcommand};

/// A function that adds flags or subcommands to a command.
pub(crate) type Definition = fn(Command) -> Command;

/// The flags or subcommands `T` of a command.
#[derive(Clone, Debug)]
pub(crate) struct Lazy<T>(Box<T>);

impl<T> Lazy<T> {
    /// Returns the flags.
    pub(crate) fn into_inner(self) -> T {
        *self.0
    }
}

impl<T> Deref for Lazy<T> {
    type Target = T;

    fn deref(&self) -> &T {
        &self.0
    }
}

impl<T> DerefMut for Lazy<T> {
    fn deref_mut(&mut self) -> &mut T {
        &mut self.0
    }
}

impl<T: Args> Args for Lazy<T> {
    fn augment_args(command: Command) -> Command {
        command.defer(|command| complete(command, T::augment_args))
    }

    fn augment_args_for_update(command: Command) -> Command {
        command.defer(|command| complete(command, T::augment_args_for_update))
    }
}

/// `cli` adds the subcommands. If clap deferred them, the completions of `orc help` would lack them.
impl<T: Subcommand> Subcommand for Lazy<T> {
    fn augment_subcommands(command: Command) -> Command {
        command
    }

    fn augment_subcommands_for_update(command: Command) -> Command {
        command
    }

    fn has_subcommand(name: &str) -> bool {
        T::has_subcommand(name)
    }
}

impl<T: FromArgMatches> FromArgMatches for Lazy<T> {
    fn from_arg_matches(matches: &ArgMatches) -> Result<Self, Error> {
        T::from_arg_matches(matches).map(|flags| Self(Box::new(flags)))
    }

    fn from_arg_matches_mut(matches: &mut ArgMatches) -> Result<Self, Error> {
        T::from_arg_matches_mut(matches).map(|flags| Self(Box::new(flags)))
    }

    fn update_from_arg_matches(&mut self, matches: &ArgMatches) -> Result<(), Error> {
        self.0.update_from_arg_matches(matches)
    }
}

/// Applies a definition, and keeps the description from the list of commands.
pub(crate) fn complete(command: Command, define: Definition) -> Command {
    let about: Resettable<_> = command.get_about().cloned().into();
    let long: Resettable<_> = command.get_long_about().cloned().into();
    define(command).about(about).long_about(long)
}
