//! Requests about users, the audit log and the shared dashboard.

use std::collections::BTreeMap;
use std::time::Duration;

use api::access_control::{ChangeRequest, Empty, LinkRequest, LogRequest, PrepareRequest, Token};
use api::convert::{from_json, to_json};
use cluster::StackName;
use cluster::access::{
    Action, AuditEntry, AuditQuery, Caller, RightsView, Role, StackQuery, StackSettings, User,
    dashboard_service,
};
use tonic::{Code, Response, Status};

use crate::convergence::Goal;
use crate::failure::Outcome;
use crate::ops::wait::{self, WaitCondition};
use crate::refusal;
use crate::report::Report;
use crate::status::watch::StackWatch;
use crate::{Client, incompatible_reply};

/// The longest wait for the containers of the dashboard.
const DASHBOARD_START: Duration = Duration::from_secs(60);

/// The users that a caller may know of.
pub struct Users {
    pub by_name: BTreeMap<String, User>,
    /// `None` while the shared dashboard is off.
    pub dashboard_url: Option<String>,
}

impl Client {
    /// Returns the name and the rights of this client. Fails with `Unimplemented` on a worker.
    pub async fn identify(&mut self) -> Result<Caller, Status> {
        let identity = self.access.identify(Empty {}).await?.into_inner();
        from_json(&identity.caller_json, "the caller")
    }

    /// Returns whether this client has a role, so that a command can leave out an optional step. The engine decides in
    /// any case, so this is true if it cannot tell.
    pub async fn can(&mut self, role: Role, stack: Option<&StackName>) -> bool {
        let caller = self.identify().await.ok();
        caller.is_none_or(|caller| caller.can(role, stack))
    }

    /// Fails if this client lacks a role. The engine leaves out what a client may not see, so ask this before you report
    /// that something does not exist.
    pub async fn require(&mut self, role: Role, stack: Option<&StackName>) -> Outcome {
        let Ok(caller) = self.identify().await else {
            return Ok(());
        };
        let allowed = caller.require(role, stack);
        allowed.map_err(|reason| refusal("access denied", &api::refusal::to_status(&reason)))
    }

    /// Fails unless this client sees the objects that belong to no stack, as admins and read-only keys do.
    pub async fn require_cluster_view(&mut self) -> Outcome {
        self.require(Role::Read, Some(&StackName::standalone()))
            .await
    }

    pub async fn users(&mut self) -> Outcome<Users> {
        let reply = self.access.list_users(Empty {}).await;
        let users = self.access_reply(reply, "cannot list the users").await?;
        Ok(Users {
            by_name: from_json(&users.users_json, "the users")
                .map_err(|status| incompatible_reply(&status))?,
            dashboard_url: Some(users.dashboard_url).filter(|url| !url.is_empty()),
        })
    }

    /// Returns the permissions and the confinement of the stacks that this client has a role on.
    pub async fn stack_rights(&mut self) -> Outcome<BTreeMap<StackName, RightsView>> {
        let reply = self.access.list_stacks(Empty {}).await;
        let stacks = self
            .access_reply(reply, "cannot list the rights of stacks")
            .await?;
        from_json(&stacks.rights_json, "the rights").map_err(|status| incompatible_reply(&status))
    }

    /// The defaults are safe, because the engine checks each build and deployment. They apply if the engine cannot
    /// answer, for a reason that the next request reports better.
    pub(crate) async fn stack_settings(&mut self, query: &StackQuery) -> Outcome<StackSettings> {
        let query_json = to_json(query);
        match self
            .access
            .prepare_stack(PrepareRequest { query_json })
            .await
        {
            Ok(reply) => from_json(&reply.get_ref().settings_json, "the settings")
                .map_err(|status| incompatible_reply(&status)),
            Err(_) => Ok(StackSettings::default()),
        }
    }

    pub async fn change_access(&mut self, action: &Action, doing: &str) -> Outcome {
        let action_json = to_json(action);
        let reply = self.access.change(ChangeRequest { action_json }).await;
        self.access_reply(reply, doing).await.map(drop)
    }

    /// Returns entries of the audit log, the oldest first.
    pub async fn audit_log(&mut self, query: &AuditQuery) -> Outcome<Vec<AuditEntry>> {
        let query_json = to_json(query);
        let reply = self.access.read_log(LogRequest { query_json }).await;
        let log = self
            .access_reply(reply, "cannot read the audit log")
            .await?;
        from_json(&log.entries_json, "the audit log").map_err(|status| incompatible_reply(&status))
    }

    /// Returns a link that signs a user in to the dashboard, and that user. `None` means this client's user.
    pub async fn login_link(&mut self, user: Option<&str>) -> Outcome<(String, String)> {
        let user = user.unwrap_or_default().to_owned();
        let reply = self.access.create_link(LinkRequest { user }).await;
        let link = self
            .access_reply(reply, "cannot create a login link")
            .await?;
        Ok((link.url, link.user))
    }

    /// Exchanges the token of a link for that of a session.
    pub async fn sign_in(&mut self, token: &str) -> Outcome<String> {
        let text = token.to_owned();
        let reply = self.access.sign_in(Token { text }).await;
        Ok(self.access_reply(reply, "cannot sign in").await?.text)
    }

    pub async fn sign_out(&mut self) -> Outcome {
        let reply = self.access.sign_out(Empty {}).await;
        self.access_reply(reply, "cannot sign out").await.map(drop)
    }

    /// Waits until the shared dashboard and the reverse proxy in front of it run.
    pub async fn await_dashboard(&mut self, output: &dyn Report) -> Outcome {
        let key = dashboard_service();
        let mut watch = StackWatch::open(self, &key.stack.0).await?;
        let condition = WaitCondition {
            timeout: Some(DASHBOARD_START),
            ..WaitCondition::new([key.service.clone()], Goal::Healthy)
        };
        wait::until_converged(&mut watch, &condition, output, "cannot start the dashboard").await?;
        crate::ops::up::await_routes(self, watch.view(), &condition, output).await
    }

    async fn access_reply<T>(
        &mut self,
        reply: Result<Response<T>, Status>,
        doing: &str,
    ) -> Outcome<T> {
        match reply {
            Ok(reply) => Ok(self.unpack(reply)),
            // A worker does not have these calls.
            Err(status) if status.code() == Code::Unimplemented => {
                Err(self.explain_refusal(doing, refusal(doing, &status)).await)
            }
            Err(status) => Err(refusal(doing, &status)),
        }
    }
}
