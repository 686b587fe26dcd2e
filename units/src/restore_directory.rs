//! The name of the directory in which a restore keeps files beside a bind mount, or in it if it is a whole disk.

/// It holds copies of a service's data, which the project's ignore files do not cover. It is therefore never part of a
/// build context, an upload or a backup.
pub const RESTORE_DIRECTORY: &str = ".orc-restore";
