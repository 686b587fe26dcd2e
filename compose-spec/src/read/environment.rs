//! The variables for interpolation, with the location where each was set.

use std::collections::BTreeMap;

use crate::diagnostic::source::Span;
use crate::diagnostic::suggest;

/// Variables by name.
#[derive(Clone, Debug, Default)]
pub(crate) struct Environment {
    variables: BTreeMap<String, Setting>,
}

/// The value of a variable.
#[derive(Clone, Debug)]
pub(crate) struct Setting {
    /// The value.
    pub(crate) value: String,
    /// The line of an environment file that set it; `None` for the caller's environment.
    pub(crate) origin: Option<Span>,
}

impl Environment {
    /// Creates an environment from the caller's variables.
    pub(crate) fn of_caller(variables: &BTreeMap<String, String>) -> Self {
        let variables = variables
            .iter()
            .map(|(name, value)| {
                (
                    name.clone(),
                    Setting {
                        value: value.clone(),
                        origin: None,
                    },
                )
            })
            .collect();
        Self { variables }
    }

    /// Returns about how many bytes of memory a copy takes.
    pub(crate) fn bytes(&self) -> usize {
        let entries = self.variables.iter();
        entries
            .map(|(name, setting)| {
                size_of::<(String, Setting)>() + name.len() + setting.value.len()
            })
            .sum()
    }

    pub(crate) fn get(&self, name: &str) -> Option<&str> {
        self.variables
            .get(name)
            .map(|setting| setting.value.as_str())
    }

    pub(crate) fn setting(&self, name: &str) -> Option<&Setting> {
        self.variables.get(name)
    }

    /// Returns the most similar variable of an environment file. Used to find typing errors.
    pub(crate) fn similar(&self, name: &str) -> Option<(&str, Span)> {
        let from_files = || {
            self.variables
                .iter()
                .filter(|(_, setting)| setting.origin.is_some())
        };
        let near = suggest::nearest(name, from_files().map(|(name, _)| name.as_str()))?;
        let origin = self.setting(near)?.origin?;
        Some((near, origin))
    }

    /// Sets a variable unless it is set already.
    pub(crate) fn set_default(&mut self, name: &str, value: String, origin: Option<Span>) {
        self.variables
            .entry(name.to_owned())
            .or_insert(Setting { value, origin });
    }

    /// Sets a variable.
    pub(crate) fn set(&mut self, name: &str, value: String, origin: Option<Span>) {
        self.variables
            .insert(name.to_owned(), Setting { value, origin });
    }

    /// Adds the variables of another environment, unless they are set already.
    pub(crate) fn fill(&mut self, other: &Self) {
        for (name, setting) in &other.variables {
            self.variables
                .entry(name.clone())
                .or_insert_with(|| setting.clone());
        }
    }

    /// Returns the variables without their locations.
    pub(crate) fn to_map(&self) -> BTreeMap<String, String> {
        self.variables
            .iter()
            .map(|(name, setting)| (name.clone(), setting.value.clone()))
            .collect()
    }
}
