//! Sends notifications about problems and commits to the users' webhooks.

mod body;
mod core;
mod delivery;

use std::collections::BTreeMap;
use std::sync::Arc;

use cluster::State;
use tokio::sync::watch;
use tonic::Status;

pub(crate) use self::core::receivers;
use self::core::{Delivery, DeliveryError, Message, NotifyController, Work};
use crate::Context;
use crate::drive::{Executor, Trigger, drive, trigger};
use crate::problems::{ProblemList, Problems};

/// The result of the last delivery, by the receiver's name.
pub(crate) type Deliveries = watch::Sender<BTreeMap<String, Result<(), String>>>;

/// The messages that were given up lately, by the receiver's name.
pub(crate) type Losses = watch::Sender<BTreeMap<String, cluster::problems::LostMessages>>;

#[derive(Clone)]
pub(crate) struct Notifications {
    context: Context,
    problems: watch::Receiver<Option<Arc<ProblemList>>>,
    pub(crate) deliveries: Deliveries,
    losses: Losses,
}

impl Notifications {
    pub(crate) fn new(context: Context, problems: &Problems) -> Self {
        Self {
            context,
            problems: problems.lists(),
            deliveries: problems.deliveries.clone(),
            losses: problems.lost_messages.clone(),
        }
    }

    pub(crate) async fn run(&self) {
        drive(
            &self.context.state,
            NotifyController::default(),
            self.clone(),
        )
        .await;
    }

    /// Sends a test message once, bypassing the receiver's queue. Returns why it failed, or an empty text.
    pub(crate) async fn send_test(&self, name: &str) -> Result<String, Status> {
        let name = name.to_owned();
        let prepare = move |state: &State| {
            let receiver = receivers(state)
                .into_iter()
                .find(|receiver| receiver.name == name)?;
            let message = Message::new(
                "test",
                &name,
                "Test message from orc: notifications will arrive here",
            );
            // No other message has this index, so the id is unique.
            let body = message.to_json(state, api::now(), u32::MAX as usize);
            Some(Delivery { receiver, body })
        };
        let delivery = self.context.state.read(prepare).await?;
        let delivery = delivery.ok_or_else(|| Status::not_found("there is no such receiver"))?;
        let error = self.deliver(delivery).await.err();
        Ok(error.map(|error| error.reason).unwrap_or_default())
    }

    async fn deliver(&self, delivery: Delivery) -> Result<(), DeliveryError> {
        let result = delivery::post(&self.context.state, &delivery).await;
        let name = delivery.receiver.name;
        let outcome = match &result {
            Ok(()) => Ok(()),
            Err(error) => {
                tracing::warn!("a notification for {name} has failed: {}", error.reason);
                Err(error.reason.clone())
            }
        };
        self.deliveries.send_modify(|results| {
            results.insert(name, outcome);
        });
        result
    }
}

impl Executor<NotifyController> for Notifications {
    async fn perform(&self, work: Work) -> Result<Result<(), DeliveryError>, Status> {
        match work {
            Work::Deliver(delivery) => Ok(self.deliver(delivery).await),
            Work::Record(change) => self.context.state.submit(*change).await.map(Ok),
        }
    }

    fn triggers(&self) -> Vec<Trigger> {
        let mut triggers = vec![trigger(self.problems.clone())];
        triggers.extend(
            self.context
                .group
                .as_ref()
                .map(|group| trigger(group.views())),
        );
        triggers
    }

    fn before_decision(&self, controller: &mut NotifyController) {
        controller.list = self.problems.borrow().clone();
        controller.group = self
            .context
            .group
            .as_ref()
            .map(|group| (group.node(), group.view()));
    }

    fn after_decision(&self, controller: &NotifyController) {
        for name in &controller.removed {
            self.deliveries.send_modify(|results| {
                results.remove(name);
            });
        }
        self.losses.send_if_modified(|losses| {
            std::mem::replace(losses, controller.losses.clone()) != controller.losses
        });
    }
}
