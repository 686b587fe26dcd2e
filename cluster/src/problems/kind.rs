//! The kinds of problems, with their severities and notifications. docs/reference/problems.md describes each kind.

use std::fmt;

use serde::{Deserialize, Serialize};

use super::Severity;

/// The kind of a problem. Users' scripts and alert rules depend on these names. Likely causes come first.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Kind {
    QuorumLost,
    NoLeader,
    ManagerCannotWrite,
    NodeDown,
    NodeSilent,
    NodeFlapping,
    VotersLost,
    NetworkBroken,
    NodeUnreachable,
    ClockWrong,
    DiskLow,
    DataDiskLow,
    OutOfMemory,
    NodeCertificateExpiring,
    NodeOutdated,
    NoStartAtBoot,
    TrafficUnencrypted,
    PortUnavailable,
    ImageMissing,
    RollbackFailed,
    CannotStart,
    CrashLoop,
    ServiceExited,
    ServiceUnhealthy,
    ServiceUnavailable,
    ServiceStarting,
    ServicePaused,
    UpdateStalled,
    PortClosed,
    MountReplaced,
    ReleaseRolledBack,
    LogsNotForwarded,
    RollbackRunning,
    RouteBroken,
    CertificateMissing,
    CertificateFailing,
    CertificateExpired,
    JobFailed,
    UpdateFailed,
    BackupMissing,
    BackupShrunk,
    VolumeDiverged,
    DataLeft,
    RestoreDrill,
    SourceUnreachable,
    SyncFailed,
    SyncSlow,
    SyncSuspended,
    CommitWarning,
    PreviewSkipped,
    UpdateAvailable,
    ReceiverFailing,
    CheckIncomplete,
    /// A problem that only a later release knows.
    #[serde(other)]
    Other,
}

/// The notifications about a kind of problem. Kinds with the same alert count as one incident per subject.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Alert {
    /// The event that reports the problem.
    pub begin: &'static str,
    /// The event that reports its end.
    pub end: &'static str,
    /// The text of that event, in which `{}` stands for the subject.
    pub end_text: &'static str,
    /// How long the problem must last before it is reported.
    pub delay_ms: u64,
}

impl Kind {
    /// Returns whether the problem says what the replicas of a service are doing, so that `orc why` explains it.
    #[must_use]
    pub fn is_state_of_replicas(self) -> bool {
        matches!(
            self,
            Self::CannotStart
                | Self::CrashLoop
                | Self::ServiceExited
                | Self::ServiceUnhealthy
                | Self::ServiceUnavailable
                | Self::ServiceStarting
        )
    }

    /// Returns the highest severity that a problem of this kind can have.
    pub(super) fn severity(self) -> Severity {
        match self {
            Self::NoLeader
            | Self::NodeSilent
            | Self::NodeFlapping
            | Self::VotersLost
            | Self::ClockWrong
            | Self::DataDiskLow
            | Self::OutOfMemory
            | Self::NodeOutdated
            | Self::NoStartAtBoot
            | Self::ImageMissing
            | Self::TrafficUnencrypted
            | Self::ServiceStarting
            | Self::ServicePaused
            | Self::UpdateStalled
            | Self::PortClosed
            | Self::MountReplaced
            | Self::ReleaseRolledBack
            | Self::LogsNotForwarded
            | Self::RollbackRunning
            | Self::BackupMissing
            | Self::RestoreDrill
            | Self::PreviewSkipped
            | Self::VolumeDiverged
            | Self::DataLeft
            | Self::SyncSlow
            | Self::SyncSuspended
            | Self::CommitWarning
            | Self::UpdateAvailable
            | Self::ReceiverFailing
            | Self::CheckIncomplete
            | Self::Other => Severity::Warning,
            _ => Severity::Error,
        }
    }

    /// Returns how receivers are notified, or `None` if they are not.
    #[must_use]
    #[rustfmt::skip]
    pub fn alert(self) -> Option<Alert> {
        // There is no wildcard arm, so that a new kind does not compile until its author has decided.
        let (begin, end, delay_seconds, end_text) = match self {
            Self::QuorumLost => ("quorum_lost", "quorum_restored", 15, "The managers have a quorum again"),
            Self::ManagerCannotWrite => ("manager_failing", "manager_recovered", 2, "Manager {} can write its log again"),
            // A node that is back within the delay needs no attention, unless that keeps happening.
            Self::NodeDown => ("node_lost", "node_back", 15, "Node {} is back"),
            Self::NodeFlapping => ("node_flapping", "node_stable", 0, "Node {} is no longer flapping"),
            // The delays leave time to add another manager, and to install the service.
            Self::VotersLost => ("voters_lost", "voters_restored", 60, "The cluster no longer lacks voters"),
            Self::NoStartAtBoot => ("no_start_at_boot", "start_at_boot", 300, "The engine of {} starts at boot"),
            Self::NetworkBroken => ("network_broken", "network_repaired", 15, "The network of {} works again"),
            // The delay leaves time for a second check, because the first may have met a restarting node.
            Self::NodeUnreachable => ("node_unreachable", "node_reachable", 8, "All nodes that are up reach each other again"),
            Self::ClockWrong => ("clock_wrong", "clock_right", 8, "The clocks of all nodes agree again"),
            Self::DiskLow => ("disk_low", "disk_ok", 0, "The disk of {} has free space again"),
            Self::DataDiskLow => ("data_disk_low", "data_disk_ok", 0, "The data disks of {} have free space again"),
            Self::OutOfMemory => ("out_of_memory", "memory_ok", 0, "{} has had no further out-of-memory kill"),
            Self::NodeCertificateExpiring => ("node_certificate_expiring", "node_certificate_renewed", 15, "Node {} has a new certificate"),
            Self::PortUnavailable => ("port_unavailable", "port_available", 15, "The port conflict on {} has ended"),
            Self::RollbackFailed => ("rollback_failed", "rollback_resolved", 0, "{} is no longer stopped by a failed rollback"),
            Self::ReleaseRolledBack => ("release_rolled_back", "release_replaced", 0, "{} was deployed again"),
            Self::CannotStart | Self::CrashLoop | Self::ServiceExited | Self::ServiceUnhealthy | Self::ServiceUnavailable => {
                ("service_failing", "service_recovered", 15, "Service {} has recovered")
            }
            // A server without a health check counts as ready before it listens.
            Self::RouteBroken => ("route_broken", "route_recovered", 60, "Route {} is no longer broken"),
            Self::CertificateFailing | Self::CertificateExpired => ("certificate_failing", "certificate_issued", 0, "{} has a new certificate"),
            Self::JobFailed => ("job_failed", "job_recovered", 0, "Job {} has succeeded again"),
            Self::BackupMissing => ("backup_missing", "backup_resumed", 0, "Service {} is no longer missing backups"),
            Self::BackupShrunk => ("backup_shrunk", "backup_size_ok", 0, "The backups of {} have their expected size again"),
            Self::SourceUnreachable => ("source_unreachable", "source_reachable", 30, "Source {} can be fetched again"),
            Self::PreviewSkipped => ("preview_skipped", "previews_complete", 0, "No branch is waiting for a preview of {}"),
            Self::VolumeDiverged => ("volume_diverged", "volume_resolved", 60, "Each volume of {} has one copy again"),
            Self::DataLeft => ("data_left", "data_resolved", 60, "No service of {} runs without its data"),
            // A commit that has waited for a dependency or a suspension is late from the start.
            Self::SyncSlow => ("sync_slow", "sync_continued", 60, "{} no longer waits for its images"),
            Self::SyncSuspended => ("sync_suspended", "sync_resumed", 0, "{} follows its source again"),
            Self::CommitWarning => ("commit_warning", "commit_warning_ended", 0, "{} has no new warnings"),
            // The message would only add to the receiver's queue.
            Self::ReceiverFailing => return None,
            // These soon end, or turn into one of the kinds above.
            Self::NoLeader | Self::NodeSilent | Self::ServiceStarting | Self::RollbackRunning => return None,
            // A user has caused these, and is usually watching.
            Self::NodeOutdated | Self::ServicePaused | Self::UpdateStalled | Self::PortClosed | Self::CertificateMissing | Self::RestoreDrill => return None,
            // Only an upgrade leads to it.
            Self::TrafficUnencrypted => return None,
            // A collector is often unavailable for a while, and the lines wait for it.
            Self::LogsNotForwarded => return None,
            // It is only looked for on request. If a backup is affected, its job fails.
            Self::MountReplaced => return None,
            // Each run of `x-update` has its own event.
            Self::UpdateFailed | Self::UpdateAvailable => return None,
            // It describes the list itself. A node that stays silent is reported as such.
            Self::CheckIncomplete => return None,
            // The events about the service or the commit report the effects of these.
            Self::ImageMissing | Self::SyncFailed | Self::Other => return None,
        };
        Some(Alert { begin, end, end_text, delay_ms: delay_seconds * 1_000 })
    }
}

impl fmt::Display for Kind {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.serialize(f)
    }
}
