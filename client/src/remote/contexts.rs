//! Names for the addresses of engines. They are in a file of the user.

use std::collections::BTreeMap;
use std::path::PathBuf;

use serde::{Deserialize, Serialize};

use super::Address;
use crate::failure::{Context, Failure, Outcome};

/// The name that always means the engine of this host.
pub const LOCAL: &str = "default";
const FILE_BYTES: usize = 1 << 20;

/// The contexts of the user.
#[derive(Debug, Default, Serialize, Deserialize)]
#[serde(default)]
pub struct Contexts {
    /// The one for commands that name none.
    pub current: Option<String>,
    pub addresses: BTreeMap<String, String>,
}

fn path() -> Option<PathBuf> {
    Some(super::user_directory("XDG_CONFIG_HOME", ".config")?.join("contexts.json"))
}

impl Contexts {
    pub fn read() -> Outcome<Self> {
        let Some(path) = path().filter(|path| path.exists()) else {
            return Ok(Self::default());
        };
        let doing = || format!("cannot read `{}`", path.display());
        serde_json::from_slice(&host_ops::file::read_regular(&path, FILE_BYTES).doing(doing)?)
            .doing(doing)
    }

    pub fn write(&self) -> Outcome {
        let path =
            path().ok_or_else(|| Failure::new("cannot store the context: `HOME` is not set"))?;
        let doing = || format!("cannot write `{}`", path.display());
        path.parent()
            .map_or(Ok(()), std::fs::create_dir_all)
            .doing(doing)?;
        host_ops::file::replace(&path, &serde_json::to_vec_pretty(self).doing(doing)?).doing(doing)
    }

    /// Returns the address of a context, or `None` for [`LOCAL`].
    pub fn address(&self, name: &str) -> Outcome<Option<Address>> {
        match self.addresses.get(name) {
            _ if name == LOCAL => Ok(None),
            Some(text) => text
                .parse()
                .map(Some)
                .map_err(|reason| Failure::new(format!("context `{name}` is not valid: {reason}"))),
            None => Err(
                Failure::new(format!("there is no context `{name}`")).hint(format!(
                    "`orc context ls` lists them; `orc context add {name} ssh://USER@HOST` adds it"
                )),
            ),
        }
    }
}
