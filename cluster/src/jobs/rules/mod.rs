//! The changes of jobs, backups and restores.

mod backups;
pub(crate) mod containers;
mod data_revision;
mod restore;
mod restore_checks;
mod rollback;
mod runs;
