//! The stages of all kinds of runs.

use cluster::NodeId;

/// Names a stage within a run. The test of a stack's backups repeats some stages for each service.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Stage {
    AwaitStart,
    Place,
    /// The command or the backup itself.
    Main,
    RecordWarnings,
    Open {
        service: String,
    },
    FindBackup {
        service: String,
    },
    AddVolume {
        service: String,
    },
    BreakLocks,
    Fetch {
        service: String,
    },
    AwaitOneOffs,
    KeepDump,
    Hold,
    Switch {
        service: String,
    },
    RecordSwitch,
    AwaitInitialization {
        service: String,
    },
    Load {
        service: String,
    },
    Resume,
    /// The wait for a service that crashes or cannot start.
    AwaitRecovery,
    RecordCurrent,
    Abort,
    Revert,
    RecordRevert,
    CheckRoom {
        node: NodeId,
    },
    StartCopy {
        only_dumps: bool,
    },
    AwaitHealth,
    CheckData {
        service: String,
    },
    AwaitImage,
    AwaitMigration {
        service: String,
    },
    AwaitEmptyStart {
        service: String,
    },
    RecordTags,
    /// These three are repeated for each state of the stack and its tags, of which they have a hash.
    Pull {
        update: u64,
    },
    CheckMoves {
        update: u64,
    },
    Deploy {
        update: u64,
    },
    MoveTags,
    KeepOutput,
    Cancel {
        node: NodeId,
    },
    Finish,
}
