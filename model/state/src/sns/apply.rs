//! Applies the commands of SNS.

use std::sync::Arc;

use berth_types::core::id::Generation;
use berth_types::events::outbox::{Delivery, Origin};
use berth_types::events::target::{Destination, Target};
use berth_types::sns::{Command, topic_arn};

use crate::apply::{APPLIED, Context, gone};
use crate::command::{Rejection, Reply};
use crate::state::State;

pub(crate) fn apply(context: &mut Context<'_>, command: &Command) -> Reply {
    let state = &mut *context.state;
    match command {
        Command::PutTopic(topic) => {
            check_next(topic.generation, state.sns.topics.get(&topic.name).map(|known| known.generation))?;
            state.sns.topics.insert(topic.name.clone(), Arc::new(topic.clone()));
        }
        Command::DeleteTopic(name) => {
            state.sns.topics.remove(name).ok_or_else(|| gone("topic", name))?;
            let subscriptions = state.sns.subscriptions_of(&topic_arn(&state.scope, name));
            for arn in subscriptions.map(|subscription| subscription.arn.clone()).collect::<Vec<_>>() {
                unsubscribe(state, &arn);
            }
        }
        Command::PutSubscription(subscription) => {
            let topic = subscription.topic_arn();
            state.sns.topic(topic, &state.scope).ok_or_else(|| gone("topic", topic))?;
            check_next(
                subscription.generation,
                state.sns.subscription(&subscription.arn).map(|it| it.generation),
            )?;
            state.sns.subscriptions.insert(subscription.arn.clone(), Arc::new(subscription.clone()));
        }
        Command::Unsubscribe(arn) => unsubscribe(state, arn),
        Command::Send { id, payload, subscriptions } => {
            for arn in subscriptions.iter().filter(|arn| state.sns.subscriptions.contains_key(arn)) {
                let target = Arc::new(Target::plain(Destination::Subscriber(arn.clone())));
                let delivery = Delivery::new(id.clone(), target, Arc::clone(payload), context.now);
                // If the outbox is full, the message is counted as dropped for this subscription. The other
                // subscriptions still get the message.
                let _ =
                    state.events.outbox.enqueue(&Origin::Subscription(arn.clone()), delivery, context.now);
            }
        }
    }
    APPLIED
}

fn check_next(generation: Generation, current: Option<Generation>) -> Result<(), Rejection> {
    let (seen, current) = (generation.saturating_sub(1), current.unwrap_or(0));
    if seen == current { Ok(()) } else { Err(Rejection::Stale { seen, current }) }
}

fn unsubscribe(state: &mut State, arn: &str) {
    state.sns.subscriptions.remove(arn);
    state.events.outbox.remove_origin(&Origin::Subscription(arn.to_owned()));
}
