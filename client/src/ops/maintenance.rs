//! Begins and ends the maintenance mode of a stack.

use cluster::routes::{Action, Maintenance};
use cluster::view::StackView;
use cluster::{ResourceAction, ServiceKey, Timestamp};

use crate::Client;
use crate::failure::{Failure, Outcome};
use crate::report::Report;
use crate::status::task_text::span;

/// Checks a user's choices. `allow` has addresses and subnets, which commas or spaces separate.
pub fn settings(
    message: &str,
    allow: &str,
    retry_after_seconds: Option<u64>,
) -> Outcome<Maintenance> {
    let mut mode = Maintenance {
        message: message.trim().to_owned(),
        ..Maintenance::default()
    };
    mode.retry_after_seconds = retry_after_seconds.unwrap_or(mode.retry_after_seconds);
    for text in allow.split([',', ' ']).filter(|text| !text.is_empty()) {
        let subnet = compose_spec::parse_subnet(text).ok_or_else(|| {
            let message = format!("`{}` is not an IP address or a subnet", text.escape_debug());
            Failure::new(message).hint("write it as `203.0.113.7`, `10.0.0.0/8` or `2001:db8::/64`")
        })?;
        mode.allow.push(subnet.trunc());
    }
    mode.check().map_err(Failure::new)?;
    Ok(mode)
}

/// Returns the sentence with which other commands say that a stack is in maintenance mode.
#[must_use]
pub fn notice(view: &StackView) -> Option<String> {
    let (name, mode) = (&view.name, view.maintenance.as_ref()?);
    let age = span(Timestamp(crate::now_ms()), mode.since);
    Some(format!(
        "stack `{name}` has been in maintenance mode for {age}, so visitors get status 503; end it with `orc -p {name} maintenance off`"
    ))
}

/// Reports what [`set`] would do.
pub async fn plan(
    client: &mut Client,
    stack: &str,
    wanted: Option<&Maintenance>,
    output: &dyn Report,
) -> Outcome {
    let view = check(client, stack, wanted, output).await?;
    if wanted.is_none() && view.maintenance.is_none() {
        output.note(&format!(
            "nothing to do: stack `{stack}` is not in maintenance mode"
        ));
        return Ok(());
    }
    let verb = if wanted.is_some() { "close" } else { "open" };
    for route in client.routes_overview().await?.routes.values() {
        if route.owner.stack == view.name && !route.is_alias {
            output.line(&format!("{verb}  {}", route.url));
        }
    }
    if let Some(mode) = wanted {
        for subnet in mode.allowed() {
            output.line(&format!("allow  {subnet}"));
        }
        if !mode.message.is_empty() {
            output.line(&format!("show   {}", mode.message));
        }
        output.note(&format!(
            "visitors get status 503 with `Retry-After: {}`; containers and jobs keep running",
            mode.retry_after_seconds
        ));
    }
    Ok(())
}

/// Begins, changes or ends the mode, and returns once every proxy has confirmed that.
pub async fn set(
    client: &mut Client,
    stack: &str,
    wanted: Option<Maintenance>,
    output: &dyn Report,
) -> Outcome {
    let view = check(client, stack, wanted.as_ref(), output).await?;
    let is_ending = wanted.is_none();
    let action = ResourceAction::Routes(Box::new(Action::Maintenance(view.name.clone(), wanted)));
    (client.set_resource(&action, "cannot change the maintenance mode")).await?;
    let routes = client.routes(true).await?;
    if !routes.are_confirmed() {
        // A script must not begin its work while a proxy may still admit visitors.
        return Err(Failure::new(
            "the change is stored, but not every reverse proxy has confirmed it",
        )
        .causes(routes.problems)
        .hint("check `orc status`, and repeat the command"));
    }
    if is_ending {
        let own = routes
            .declared()
            .filter(|(_, route)| route.owner.stack == view.name);
        for (id, route) in own {
            for fault in routes.faults_of(id, route, Timestamp(crate::now_ms())) {
                output.warning(&format!("{}: {fault}", route.url));
            }
        }
    }
    Ok(())
}

/// Returns the stack, unless the mode would have no effect on it.
async fn check(
    client: &mut Client,
    stack: &str,
    wanted: Option<&Maintenance>,
    output: &dyn Report,
) -> Outcome<StackView> {
    let view = client.stack(stack).await?;
    let Some(view) = view.filter(|view| !view.removing && !view.name.is_system()) else {
        let failure = Failure::new(format!("stack `{stack}` is not running"));
        return Err(failure.hint("`orc ls` lists the stacks, and `-p NAME` selects one"));
    };
    if wanted.is_none() {
        return Ok(view);
    }
    // Another stack may have taken over the routes in the specs.
    let routes = client.routes_overview().await?.routes;
    let routed = Vec::from_iter(view.services.iter().filter(|(name, _)| {
        let key = ServiceKey::new(&view.name, name);
        routes.values().any(|route| route.owner == key)
    }));
    if routed.is_empty() {
        let failure = Failure::new(format!("stack `{stack}` has no routes"));
        return Err(failure.hint("maintenance mode applies only to `x-routes`"));
    }
    for (name, _) in routed
        .iter()
        .filter(|(_, service)| !service.ports.is_empty())
    {
        output.warning(&format!(
            "the published ports of `{name}` stay open in maintenance mode"
        ));
    }
    Ok(view)
}
