//! Converts typed fields from and to the packed forms in which release 0.5 stores and sends them.
//!
//! Only this module knows those forms. All other code uses the fields.
//!
//! Invariant: writing a value that was read gives the same bytes, because the rows of a state have a checksum.

mod image;
pub(crate) mod marks;
pub(crate) mod problem;
mod receiver;
mod revision_note;
mod volume;
mod warnings;
