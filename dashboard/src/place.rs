//! The page that a URL names.

use cluster::StackName;

use crate::Fields;

/// The pages about a stack, or about all stacks.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Tab {
    Overview,
    Logs,
    Routes,
    Jobs,
    Volumes,
    Nodes,
    Revisions,
    Audit,
    Shell,
    Container,
    Backups,
}

impl Tab {
    /// Returns the tabs for a stack, or for all stacks.
    pub(crate) fn all(has_stack: bool) -> [Self; 6] {
        match has_stack {
            true => [
                Self::Overview,
                Self::Logs,
                Self::Jobs,
                Self::Volumes,
                Self::Revisions,
                Self::Audit,
            ],
            false => [
                Self::Overview,
                Self::Routes,
                Self::Jobs,
                Self::Volumes,
                Self::Nodes,
                Self::Audit,
            ],
        }
    }

    pub(crate) fn path(self) -> String {
        match self {
            Self::Overview => String::new(),
            _ => format!("{self:?}").to_lowercase(),
        }
    }
}

pub(crate) struct Place {
    /// `None` for the pages about all stacks.
    pub(crate) stack: Option<StackName>,
    pub(crate) tab: Tab,
    pub(crate) query: Fields,
}

impl Place {
    /// Returns the only service to show; may be empty.
    pub(crate) fn service(&self) -> &str {
        self.query.get("service")
    }

    pub(crate) fn shows_service(&self, name: &str) -> bool {
        ["", name].contains(&self.service())
    }

    pub(crate) fn shows_stack(&self, name: &StackName) -> bool {
        self.stack.as_ref().is_none_or(|own| own == name)
    }
}
