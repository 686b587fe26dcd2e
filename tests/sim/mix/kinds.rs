//! The kinds of requests. A new change does not compile until it has a place here, and a new kind until `requests` creates it.

use cluster::{
    ChangeKind, ManagersAction, MembershipAction, ResourceAction, RevisionOrigin, SourceAction,
};

macro_rules! kinds {
    ($($kind:ident)*) => {
        /// A kind of change that an engine may send to the leader.
        #[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
        pub(crate) enum Kind { $($kind),* }

        pub(super) const KINDS: &[Kind] = &[$(Kind::$kind),*];
    };
}

kinds! {
    Up Rollback Sync Down CreateOneOff ReleaseOneOff SetRun SetReplicaRun Scale Autoscale FailRollout
    CreateNetwork RemoveNetwork CreateVolume RemoveVolume CreateFile UpdateFile RemoveFile Data Container ConnectTask GrantDockerApi Trust Routes Jobs
    Follow Rename Unfollow Suspend Resume Retry Permit Read Reject EndSuspensions Prune Previews
    AddToken RevokeToken Admit Import SetNode Drain MoveTasks NodeDown RemoveNode SetEncrypted
    SetRole Renumber AcceptVoters SetElection SetNodeTimeout Certificates Access
}

#[deny(clippy::wildcard_enum_match_arm)]
impl Kind {
    /// Returns the kind of a change; `None` if it never passes a follower.
    pub(crate) fn of(change: &ChangeKind) -> Option<Self> {
        Some(match change {
            ChangeKind::ApplyStack(request) => match request.note.origin {
                RevisionOrigin::Up => Self::Up,
                RevisionOrigin::Rollback => Self::Rollback,
                RevisionOrigin::Source { .. } => Self::Sync,
            },
            ChangeKind::RemoveStack { .. } => Self::Down,
            ChangeKind::CreateOneOff { .. } => Self::CreateOneOff,
            ChangeKind::ReleaseOneOff { .. } => Self::ReleaseOneOff,
            ChangeKind::SetRun { .. } => Self::SetRun,
            ChangeKind::SetReplicaRun { .. } => Self::SetReplicaRun,
            ChangeKind::Scale { .. } => Self::Scale,
            ChangeKind::Autoscale { .. } => Self::Autoscale,
            ChangeKind::FailRollout { .. } => Self::FailRollout,
            ChangeKind::NodeDown { .. } => Self::NodeDown,
            ChangeKind::SetResource(action) => Self::of_resource(action),
            ChangeKind::SetSource { action, .. } => Self::of_source(action),
            ChangeKind::Membership(action) => Self::of_membership(action)?,
            ChangeKind::Managers(action) => Self::of_managers(action)?,
            ChangeKind::Access(_) => Self::Access,
            ChangeKind::Once(_, change) => Self::of(change)?,
            // The leader creates these itself.
            ChangeKind::RollBack { .. }
            | ChangeKind::PutNode { .. }
            | ChangeKind::Report { .. }
            | ChangeKind::PutStore(..)
            | ChangeKind::PutNetwork(_)
            | ChangeKind::GrowNetwork(..)
            | ChangeKind::Allocate { .. }
            | ChangeKind::CreateTask { .. }
            | ChangeKind::AssignSlots { .. }
            | ChangeKind::Update { .. }
            | ChangeKind::FinishRollout { .. }
            | ChangeKind::Supervise { .. }
            | ChangeKind::OpenGate { .. }
            | ChangeKind::SetOutdated { .. }
            | ChangeKind::RestartElsewhere { .. }
            | ChangeKind::SetDesired { .. }
            | ChangeKind::RecordNotifications(_)
            | ChangeKind::Forget(_)
            | ChangeKind::RaiseVersion(_) => return None,
        })
    }

    fn of_resource(action: &ResourceAction) -> Self {
        match action {
            ResourceAction::CreateNetwork(_) => Self::CreateNetwork,
            ResourceAction::RemoveNetwork(_) => Self::RemoveNetwork,
            ResourceAction::CreateVolume(_) => Self::CreateVolume,
            ResourceAction::RemoveVolume(_) => Self::RemoveVolume,
            ResourceAction::CreateFile { .. } => Self::CreateFile,
            ResourceAction::UpdateFile { .. } => Self::UpdateFile,
            ResourceAction::RemoveFile(_) => Self::RemoveFile,
            ResourceAction::Data(_) => Self::Data,
            ResourceAction::Container(..) => Self::Container,
            ResourceAction::ConnectTask { .. } => Self::ConnectTask,
            ResourceAction::GrantDockerApi(..) => Self::GrantDockerApi,
            ResourceAction::Trust(..) => Self::Trust,
            ResourceAction::Routes(_) => Self::Routes,
            ResourceAction::Jobs(_) => Self::Jobs,
        }
    }

    fn of_source(action: &SourceAction) -> Self {
        match action {
            SourceAction::Follow(_) => Self::Follow,
            SourceAction::Rename(_) => Self::Rename,
            SourceAction::Unfollow => Self::Unfollow,
            SourceAction::Suspend(..) => Self::Suspend,
            SourceAction::Resume(_) => Self::Resume,
            SourceAction::Retry(_) => Self::Retry,
            SourceAction::Permit(..) => Self::Permit,
            SourceAction::Read { .. } => Self::Read,
            SourceAction::Reject { .. } | SourceAction::RejectBuild { .. } => Self::Reject,
            SourceAction::EndSuspensions => Self::EndSuspensions,
            SourceAction::Prune(_) => Self::Prune,
            SourceAction::SetPreviews(_)
            | SourceAction::Branches { .. }
            | SourceAction::UpdatePreviews => Self::Previews,
        }
    }

    fn of_membership(action: &MembershipAction) -> Option<Self> {
        Some(match action {
            MembershipAction::AddToken { .. } | MembershipAction::AddLabelledToken { .. } => {
                Self::AddToken
            }
            MembershipAction::RevokeToken(_) => Self::RevokeToken,
            MembershipAction::Admit(_) => Self::Admit,
            MembershipAction::Import { .. } => Self::Import,
            MembershipAction::SetNode { .. } => Self::SetNode,
            MembershipAction::Drain { .. } => Self::Drain,
            MembershipAction::MoveTasks(_) => Self::MoveTasks,
            MembershipAction::RemoveNode { .. } => Self::RemoveNode,
            MembershipAction::SetEncrypted(_) => Self::SetEncrypted,
            // Only a single node creates or dissolves a cluster, and only the leader judges heartbeats.
            MembershipAction::Create { .. }
            | MembershipAction::Dissolve
            | MembershipAction::SetLiveness { .. } => return None,
        })
    }

    fn of_managers(action: &ManagersAction) -> Option<Self> {
        Some(match action {
            ManagersAction::SetRole(..) => Self::SetRole,
            ManagersAction::Renumber(_) => Self::Renumber,
            ManagersAction::AcceptVoters => Self::AcceptVoters,
            ManagersAction::SetElection(_) => Self::SetElection,
            ManagersAction::SetNodeTimeout(_) => Self::SetNodeTimeout,
            ManagersAction::Certificates(_) => Self::Certificates,
            // The leader makes the first four itself, and a recovery starts a group of one.
            ManagersAction::Release(_)
            | ManagersAction::EndFormerTimeout(_)
            | ManagersAction::BeginTerm
            | ManagersAction::RefuseNode(_)
            | ManagersAction::Recover(_)
            | ManagersAction::Restore(..) => return None,
        })
    }
}
