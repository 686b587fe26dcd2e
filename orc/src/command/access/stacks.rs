//! The permissions and the confinement of stacks, as `orc access` changes and shows them.

use std::collections::{BTreeMap, BTreeSet};

use client::Client;
use client::cluster::access::{Action, RightsView, StackChange};
use client::cluster::{Permit, StackName};
use client::failure::{Failure, Outcome};
use serde_json::json;

use super::{parse_rights, permits_text};
use crate::global::Global;
use crate::output::Output;
use crate::output::form::Form;
use crate::output::table::Table;

pub(super) type Stacks = BTreeMap<StackName, RightsView>;

/// Reads the arguments of `--stack`.
pub(super) fn permits(words: &[String]) -> Outcome<BTreeSet<Permit>> {
    let rights = parse_rights(words)?;
    match rights.roles.is_empty() && !rights.permits.is_empty() {
        true => Ok(rights.permits),
        false => Err(
            Failure::new("`--stack` needs permissions, and takes no role")
                .hint("for example `--stack shop domain:shop.example.org`"),
        ),
    }
}

/// Applies a change to one stack, and says what the stack may do afterward.
pub(super) async fn change(
    name: &str,
    change: StackChange,
    global: &Global,
    output: &Output,
) -> Outcome {
    let mut client = global.connect().await?;
    client.restart_if_outdated(output).await?;
    let (stack, is_lifted) = (StackName(name.to_owned()), change == StackChange::Unconfine);
    if let StackChange::Grant(permits) = &change {
        warn_of_unknown_targets(&mut client, permits, output).await;
    }
    let before = of(&mut client).await;
    let action = Action::Stack {
        stack: stack.clone(),
        change,
    };
    client
        .change_access(&action, "cannot change the rights of the stack")
        .await?;
    if is_lifted {
        output.note(&format!(
            "stack {stack}: not confined; the next `orc up` recreates its confined containers"
        ));
        return Ok(());
    }
    if client.stack(name).await?.is_none() {
        output.warning(&format!("there is no stack `{stack}` now"));
    }
    let mut after = of(&mut client).await;
    after.entry(stack.clone()).or_default();
    report(&before, &after, |name| *name == stack, output);
    Ok(())
}

/// Warns about permissions for backup targets that do not exist. An admin may add them later.
pub(super) async fn warn_of_unknown_targets(
    client: &mut Client,
    permits: &BTreeSet<Permit>,
    output: &Output,
) {
    for permit in permits.iter().map(Permit::to_string) {
        if let Some(name) = permit.strip_prefix("target:")
            && let Ok(overview) = client.jobs().await
            && !overview.targets.contains_key(name)
        {
            output.warning(&format!(
                "there is no backup target `{name}` now; see `orc backup target ls`"
            ));
        }
    }
}

/// Returns the rights of all stacks. Admins who revoke their own role cannot ask.
pub(super) async fn of(client: &mut Client) -> Stacks {
    client.stack_rights().await.unwrap_or_default()
}

/// Describes the stacks whose rights have changed, and those that the command was about.
pub(super) fn report(
    before: &Stacks,
    after: &Stacks,
    is_named: impl Fn(&StackName) -> bool,
    output: &Output,
) {
    let none = RightsView::default();
    for (stack, rights) in after {
        let old = before.get(stack).unwrap_or(&none);
        let is_handed_over = rights.is_confined && !old.is_confined;
        if !is_named(stack) && !is_handed_over && rights.permits == old.permits {
            continue;
        }
        let permits = match rights.permits.is_empty() {
            true => "no permissions".to_owned(),
            false if is_handed_over => format!("keeps {}", permits_text(&rights.permits)),
            false => permits_text(&rights.permits),
        };
        output.note(&format!("stack {stack}: {}; {permits}", state_text(rights)));
        if let Some((reason, hint)) = &rights.obstacle {
            output.warning(&format!(
                "only admins can deploy stack `{stack}`, because {reason}; {hint}"
            ));
        } else if is_handed_over && rights.unconfined_containers > 0 {
            output.note("  its running containers become confined when they are recreated");
        }
    }
}

fn state_text(rights: &RightsView) -> &'static str {
    match rights.is_confined {
        true => "confined",
        false => "not confined",
    }
}

pub(super) fn list(stacks: &Stacks, quiet: bool, format: &Form, output: &Output) -> Outcome {
    if quiet {
        stacks.keys().for_each(|name| output.line(&name.0));
        return Ok(());
    }
    let (mut table, mut rows) = (
        Table::new(&["STACK", "CONFINED", "PERMISSIONS"]),
        Vec::new(),
    );
    for (name, rights) in stacks {
        let confined = match (rights.is_confined, rights.unconfined_containers) {
            (true, 0) => "yes",
            (true, _) => "new containers",
            (false, _) if rights.obstacle.is_some() => "no, privileged",
            (false, _) => "no",
        };
        table.row([
            name.0.clone(),
            confined.to_owned(),
            permits_text(&rights.permits),
        ]);
        rows.push(json!({
            "Name": name,
            "Confined": rights.is_confined,
            "UnconfinedContainers": rights.unconfined_containers,
            "Permissions": Vec::from_iter(rights.permits.iter().map(Permit::to_string)),
            "Obstacle": rights.obstacle.as_ref().map_or("", |(reason, _)| reason),
        }));
    }
    format.listing(&rows, &table, output)
}
