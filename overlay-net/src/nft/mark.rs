//! Statements about the marks of packets and connections. Pure.

use std::fmt;

use super::rule::Field;

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Mark {
    /// The packet's mark has this value in the bits of the mask.
    Is {
        mask: u32,
        value: u32,
    },
    /// The same for the mark of its connection.
    ConnectionIs {
        mask: u32,
        value: u32,
    },
    /// Takes the mark from a map. The rule ends if the key is missing.
    LookUp(Field, &'static str),
    /// Copies the mark to the connection.
    Save,
    /// Copies the mark from the connection.
    Restore,
    Clear,
}

impl fmt::Display for Mark {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Mark::Is { mask, value } => write!(f, "meta mark & {mask:#x} == {value:#x}"),
            Mark::ConnectionIs { mask, value } => write!(f, "ct mark & {mask:#x} == {value:#x}"),
            Mark::LookUp(field, map) => write!(f, "meta mark set {field} map @{map}"),
            Mark::Save => f.write_str("ct mark set meta mark"),
            Mark::Restore => f.write_str("meta mark set ct mark"),
            Mark::Clear => f.write_str("meta mark set 0"),
        }
    }
}
