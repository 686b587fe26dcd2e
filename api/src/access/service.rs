//! The Access service: users, the audit log, and logins to the shared dashboard.

use cluster::access::{Action, AuditQuery, Caller, Credential, OWNER, Rights, Role};
use tonic::{Request, Response, Status};

use super::{Guard, denied};
use crate::access_control::access_server::Access;
use crate::access_control::{
    ChangeRequest, Empty, Identity, Link, LinkRequest, Log, LogRequest, PrepareRequest, Prepared,
    Stacks, Token, Users,
};
use crate::convert::{from_json, to_json};

type Answer<T> = Result<Response<T>, Status>;

/// See `proto/access.proto`. It must be served behind [`Guard::protect`].
pub struct AccessService(pub Guard);

/// Returns the caller that the guard has authenticated. It sets none for the owner's queries.
fn caller_of<T>(request: &Request<T>) -> Caller {
    let caller = request.extensions().get::<Caller>().cloned();
    caller.unwrap_or_else(|| Caller::with_full_rights(OWNER))
}

/// Like [`caller_of`], but refuses a read-only key, which has no name and may see no more than before users existed.
fn user_of<T>(request: &Request<T>) -> Result<Caller, Status> {
    let caller = caller_of(request);
    if caller.rights == Rights::ReadOnlyKey {
        caller.require(Role::Admin, None).map_err(denied)?;
    }
    Ok(caller)
}

fn new_token() -> Result<String, Status> {
    Ok(crate::hex::encode(&host_ops::random::bytes::<32>()?))
}

#[tonic::async_trait]
impl Access for AccessService {
    async fn identify(&self, request: Request<Empty>) -> Answer<Identity> {
        Ok(Response::new(Identity {
            caller_json: to_json(&caller_of(&request)),
            is_node: self.0.read(|state| state.cluster.is_some()).await?,
        }))
    }

    async fn list_users(&self, request: Request<Empty>) -> Answer<Users> {
        let caller = user_of(&request)?;
        let users = self.0.read(move |state| Users {
            users_json: to_json(&state.users_for(&caller)),
            dashboard_url: state.dashboard_url().unwrap_or_default(),
        });
        users.await.map(Response::new)
    }

    async fn list_stacks(&self, request: Request<Empty>) -> Answer<Stacks> {
        let caller = user_of(&request)?;
        let stacks = self
            .0
            .read(move |state| to_json(&state.rights_for(&caller)));
        Ok(Response::new(Stacks {
            rights_json: stacks.await?,
        }))
    }

    async fn prepare_stack(&self, request: Request<PrepareRequest>) -> Answer<Prepared> {
        let caller = caller_of(&request);
        let query = from_json(&request.get_ref().query_json, "the query")?;
        let decided = self
            .0
            .read(move |state| state.stack_settings(&caller, &query));
        let (settings, reservation) = decided.await?;
        if let Some(reservation) = reservation {
            self.0.change(reservation).await?;
        }
        Ok(Response::new(Prepared {
            settings_json: to_json(&settings),
        }))
    }

    async fn change(&self, request: Request<ChangeRequest>) -> Answer<Empty> {
        let mut action = from_json(&request.get_ref().action_json, "the action")?;
        if let Action::SetDashboard(Some(settings)) = &mut action
            && let Some(auth) = &mut settings.auth
        {
            auth.proof = new_token()?;
        }
        self.0.change(action).await?;
        Ok(Response::new(Empty {}))
    }

    async fn read_log(&self, request: Request<LogRequest>) -> Answer<Log> {
        let caller = user_of(&request)?;
        let query: AuditQuery = from_json(&request.get_ref().query_json, "the query")?;
        let entries = self
            .0
            .read(move |state| state.audit_entries(&caller, &query))
            .await?;
        Ok(Response::new(Log {
            entries_json: to_json(&entries),
        }))
    }

    async fn create_link(&self, request: Request<LinkRequest>) -> Answer<Link> {
        let caller = user_of(&request)?;
        let user = Some(request.into_inner().user)
            .filter(|user| !user.is_empty())
            .unwrap_or(caller.name);
        let token = new_token()?;
        self.0
            .change(Action::AddLink {
                link: Credential::hash(&token),
                user: user.clone(),
            })
            .await?;
        let dashboard = self
            .0
            .read(|state| state.dashboard_url())
            .await?
            .unwrap_or_default();
        // Browsers do not send a fragment, so the token reaches no access log, and the preview in a chat cannot use it up.
        Ok(Response::new(Link {
            url: format!("{dashboard}/login#{token}"),
            user,
        }))
    }

    async fn sign_in(&self, request: Request<Token>) -> Answer<Token> {
        let link = Credential::hash(&request.get_ref().text);
        // Anyone can reach this call, so a guess must not cost an entry in the Raft log.
        let known = link.clone();
        let checked = self
            .0
            .read(move |state| state.check_link(&known, crate::now()).map(drop))
            .await?;
        checked.map_err(|refusal| crate::refusal::to_status(&refusal))?;
        let text = new_token()?;
        self.0
            .change(Action::SignIn {
                link,
                session: Credential::hash(&text),
            })
            .await?;
        Ok(Response::new(Token { text }))
    }

    async fn sign_out(&self, request: Request<Empty>) -> Answer<Empty> {
        user_of(&request)?;
        if let Some(Credential::Session(token)) = request.extensions().get() {
            self.0
                .change(Action::SignOut {
                    session: Credential::hash(token),
                })
                .await?;
        }
        Ok(Response::new(Empty {}))
    }
}
