//! Creates random changes of users, of the shared dashboard and of the audit log.

use cluster::ChangeKind;
use cluster::access::{Action, AuditEntry, AuditResult, DashboardSettings, Role, User};

use crate::rng::Rng;

/// Returns a request about users or logins.
pub(super) fn request(rng: &mut Rng) -> Option<ChangeKind> {
    let user = rng.choose(&["ci", "alice"]).to_owned();
    let [link, session] = ["link", "session"].map(|kind| format!("{kind}-{}", rng.index(2)));
    let action = match rng.index(8) {
        0 | 1 => {
            let roles = [("manual*".to_owned(), rng.choose(&Role::ALL[..3]))].into();
            let rights = User {
                roles,
                ..User::default()
            };
            Action::Grant { user, rights }
        }
        2 => Action::Revoke { user, rights: None },
        3 => Action::SetDashboard(rng.percent(70).then(|| DashboardSettings {
            host: "ops.localhost".to_owned(),
            certificate: None,
            auth: None,
        })),
        4 => Action::AddLink { link, user },
        5 => Action::SignIn { link, session },
        6 => Action::SignOut { session },
        _ => Action::Record(AuditEntry::new(&user, "up", None, "", AuditResult::Refused)),
    };
    Some(ChangeKind::Access(Box::new(action)))
}
