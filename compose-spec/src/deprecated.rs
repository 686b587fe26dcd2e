//! The names that the first release had for public items.

use crate::{FileId, PullPolicy, Service, Sources, Support};

/// The former name of [`crate::unknown_name_hint`].
#[deprecated(note = "use `unknown_name_hint`")]
pub fn defined<'a>(
    kind: &str,
    name: &str,
    known: impl IntoIterator<Item = &'a str> + Clone,
) -> String {
    crate::unknown_name_hint(kind, name, known)
}

impl Service {
    /// The former name of [`Service::effective_pull_policy`].
    #[deprecated(note = "use `effective_pull_policy`")]
    pub fn pull_when(&self) -> Result<PullPolicy, String> {
        self.effective_pull_policy()
    }
}

impl Sources {
    /// The former name of [`Sources::display_path`].
    #[deprecated(note = "use `display_path`")]
    #[must_use]
    pub fn shown(&self, file: FileId) -> &str {
        self.display_path(file)
    }
}

impl Support {
    /// The former name of [`Support::Supported`].
    #[deprecated(note = "use `Support::Supported`")]
    #[expect(non_upper_case_globals, reason = "it stands for a variant")]
    pub const Honoured: Self = Self::Supported;

    /// The former name of [`Support::Planned`]. It cannot be a pattern: a second variant would never match.
    #[deprecated(note = "use `Support::Planned`")]
    #[expect(non_snake_case, reason = "it stands for a variant")]
    #[must_use]
    pub const fn Needs(reason: &'static str) -> Self {
        Self::Planned(reason)
    }
}

#[cfg(test)]
#[expect(deprecated)]
mod tests {
    use crate::{PullWhen, Service, Support, defined};

    #[test]
    fn code_for_the_first_release_works() {
        assert!(matches!(
            Service::default().pull_when(),
            Ok(PullWhen::Missing)
        ));
        assert!(matches!(Support::Supported, Support::Honoured));
        assert!(Support::Needs("a builder").is_refused());
        assert!(defined("services", "wbe", ["web"]).contains("`web`"));
    }
}
