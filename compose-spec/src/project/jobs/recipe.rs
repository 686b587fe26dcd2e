//! The built-in `dump` and `load` commands for well-known databases.

use super::Consistency;

/// A value of `consistency` that stands for a `dump` and a `load` command.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Recipe {
    /// PostgreSQL, also with PostGIS or TimescaleDB.
    Postgres,
    /// MySQL and MariaDB.
    Mysql,
}

/// Joins the shared start of a database's scripts with one of them.
macro_rules! script {
    ($database:literal, $action:literal) => {
        concat!(
            include_str!(concat!("recipes/", $database, ".sh")),
            include_str!(concat!("recipes/", $database, "-", $action, ".sh")),
        )
    };
}

impl Recipe {
    /// Returns its name in a Compose file.
    #[must_use]
    pub fn name(self) -> &'static str {
        match self {
            Self::Postgres => "postgres",
            Self::Mysql => "mysql",
        }
    }

    /// Returns the recipe with this name.
    #[must_use]
    pub fn named(name: &str) -> Option<Self> {
        [Self::Postgres, Self::Mysql]
            .into_iter()
            .find(|recipe| recipe.name() == name)
    }

    /// Returns the command that loads its dumps.
    #[must_use]
    pub fn load(self) -> Vec<String> {
        shell(match self {
            Self::Postgres => script!("postgres", "load"),
            Self::Mysql => script!("mysql", "load"),
        })
    }

    pub(super) fn consistency(self) -> Consistency {
        let dump = shell(match self {
            Self::Postgres => script!("postgres", "dump"),
            Self::Mysql => script!("mysql", "dump"),
        });
        Consistency::Dump {
            dump,
            load: self.load(),
        }
    }
}

fn shell(script: &str) -> Vec<String> {
    ["sh", "-c", script].map(str::to_owned).into()
}
