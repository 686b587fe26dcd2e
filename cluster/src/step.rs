//! A line of progress, which shows how far one object is from the requested state.

use std::fmt;

/// The progress of one object.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Step {
    /// The first column: `network`, `volume`, or a service's name.
    pub label: String,
    /// The present state of the object: `shop_default`, `1/2 starting`.
    pub text: String,
    /// An address, or the reason for a wait. If it is empty, the elapsed time is shown instead.
    pub note: String,
    /// The progress of the download that the note names.
    pub transfer: Option<Transfer>,
    /// The nodes that the object is on, once it has reached its state; empty on a single machine.
    pub nodes: String,
    /// Whether the object has reached the requested state.
    pub status: Status,
}

/// Whether an object has reached the requested state.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Status {
    /// Not yet.
    Working,
    /// Yes.
    Done,
    /// No, for a reason that the user should know.
    Skipped,
    /// No, and it will not.
    Failed,
}

impl Step {
    /// Returns the line of an object that has reached the requested state.
    pub fn done(label: &str, text: &str, note: String) -> Self {
        Self {
            label: label.to_owned(),
            text: text.to_owned(),
            note,
            transfer: None,
            nodes: String::new(),
            status: Status::Done,
        }
    }
}

/// The bytes of a download.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Transfer {
    /// Bytes received so far.
    pub done_bytes: u64,
    /// All bytes; 0 if the size is not known yet.
    pub total_bytes: u64,
}

/// `31/97 MB`: both numbers in the unit of the total.
impl fmt::Display for Transfer {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let (done, total) = (self.done_bytes, self.total_bytes);
        if total == 0 && done >= 10_000_000 {
            write!(f, "{} MB", done / 1_000_000)
        } else if total == 0 {
            write!(f, "{} kB", done.div_ceil(1_000))
        } else if total >= 1_000_000_000 {
            let tenths =
                |bytes: u64| format!("{}.{}", bytes / 1_000_000_000, bytes / 100_000_000 % 10);
            write!(f, "{}/{} GB", tenths(done), tenths(total))
        } else if total >= 1_000_000 {
            write!(f, "{}/{} MB", done / 1_000_000, total / 1_000_000)
        } else {
            write!(f, "{}/{} kB", done / 1_000, total.div_ceil(1_000))
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn both_sizes_of_a_transfer_have_the_unit_of_the_total() {
        let check = |done_bytes, total_bytes, expect: &str| {
            let transfer = Transfer {
                done_bytes,
                total_bytes,
            };
            assert_eq!(transfer.to_string(), expect);
        };
        check(31_400_000, 97_900_000, "31/97 MB");
        check(0, 700, "0/1 kB");
        check(31_400_000, 0, "31 MB");
        check(940_000_000, 1_250_000_000, "0.9/1.2 GB");
    }
}
