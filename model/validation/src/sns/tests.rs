//! Tests of SNS subscriptions and message fan-out. The API tests cover delivery.

use berth_proto::sns::v1 as pb;
use berth_state::sns::view;
use berth_types::events::outbox::Origin;
use berth_types::sns::*;
use serde_json::{Value as Json, json};

use crate::sns as validate;
use crate::sns::subscription::{self, Vault};
use crate::tests::json::message;
use crate::tests::world::{World, verdict};

struct Unsealed;

impl Vault for Unsealed {
    fn seal(&self, _: &str, endpoint: &str) -> Vec<u8> {
        Secrets { token: "token".to_owned(), endpoint: endpoint.to_owned() }.encode().into_bytes()
    }

    fn open(&self, subscription: &Subscription) -> Option<Secrets> {
        Secrets::decode(std::str::from_utf8(&subscription.sealed).ok()?)
    }
}

fn with_topic() -> (World, String) {
    let mut world = World::new();
    let mut admission = world.admission();
    let (arn, command) =
        validate::create(&message(&json!({"Name": "alerts"})), &world.state, &mut admission).unwrap();
    world.apply(command.unwrap());
    (world, arn)
}

fn subscribe(
    world: &mut World,
    topic: &str,
    (protocol, endpoint): (&str, &str),
    attributes: Json,
) -> Result<String, String> {
    let request = json!({
        "TopicArn": topic, "Protocol": protocol, "Endpoint": endpoint, "Attributes": attributes, "ReturnSubscriptionArn": true,
    });
    let mut admission = world.admission();
    let (arn, command) = subscription::subscribe(&message(&request), &Unsealed, &world.state, &mut admission)
        .map_err(|error| error.message)?;
    if let Some(command) = command {
        world.apply(command);
    }
    Ok(arn)
}

#[test]
fn endpoint_secrets_are_hidden_but_count_in_comparisons() {
    let (mut world, topic) = with_topic();
    let rows = [
        ("chat", "https://user:p@chat.example.com/hooks/one", "https://chat.example.com/****"),
        ("chat", "https://chat.example.com?two", "https://chat.example.com/****"),
        ("https", "https://user:p@ss@example.com/a@b", "https://user:****@example.com/a@b"),
        ("http", "http://example.com/a:b@c", "http://example.com/a:b@c"),
    ];
    for (protocol, endpoint, shown) in rows {
        let arn = subscribe(&mut world, &topic, (protocol, endpoint), json!({})).unwrap();
        assert_eq!(subscribe(&mut world, &topic, (protocol, endpoint), json!({})).unwrap(), arn);
        assert_eq!(world.state.sns.subscription(&arn).unwrap().endpoint, shown);
    }
    assert_eq!(berth_state::host::view::sealed_values(&world.state, &world.state).count(), rows.len());
    for endpoint in
        [("https", "http://example.com"), ("sqs", "arn"), ("email", "a@example.com\r\nBcc: b@example.com")]
    {
        assert!(subscribe(&mut world, &topic, endpoint, json!({})).is_err(), "{endpoint:?}");
    }
}

#[test]
fn a_message_reaches_the_confirmed_subscribers_whose_filters_match() {
    let (mut world, topic) = with_topic();
    let filters = [
        (json!({}), 1),
        (json!({"FilterPolicy": r#"{"level": [{"numeric": [">", 2]}]}"#}), 1),
        (json!({"FilterPolicy": r#"{"level": [1]}"#}), 0),
        (json!({"FilterPolicy": r#"{"job": ["a"]}"#, "FilterPolicyScope": "MessageBody"}), 1),
    ];
    let mut expected = Vec::new();
    for (index, (attributes, count)) in filters.into_iter().enumerate() {
        let endpoint = format!("https://chat.example.com/{index}");
        expected.push((subscribe(&mut world, &topic, ("chat", &endpoint), attributes).unwrap(), count));
    }
    // The unconfirmed email subscription receives only its confirmation request.
    expected.push((subscribe(&mut world, &topic, ("email", "a@example.com"), json!({})).unwrap(), 1));
    let mut request: pb::PublishRequest = message(&json!({"TopicArn": topic, "Message": r#"{"job": "a"}"#}));
    request
        .message_attributes
        .insert("level".to_owned(), message(&json!({"DataType": "Number", "StringValue": "3"})));
    let mut admission = world.admission();
    let (_, command) = validate::publish(&request, &world.state, &mut admission).unwrap();
    world.apply(command.unwrap());
    for (arn, count) in expected {
        assert_eq!(world.state.events.outbox.pending(&Origin::Subscription(arn)), count);
    }
    let too_long = message(&json!({"TopicArn": topic, "Message": "a".repeat(limits::MESSAGE_BYTES + 1)}));
    assert!(verdict(validate::publish(&too_long, &world.state, &mut admission)).contains("bytes"));
    world.apply(berth_state::command::Command::Sns(Box::new(Command::DeleteTopic("alerts".to_owned()))));
    assert!(world.state.sns.subscriptions.is_empty() && world.state.events.outbox.is_empty());
}

#[test]
fn the_default_policy_admits_alarms_and_not_rules() {
    let (world, arn) = with_topic();
    let topic = view::topic(&arn, &world.state).unwrap();
    let now = berth_types::core::time::Timestamp::from_unix_ms(0);
    assert_eq!(view::check_service(topic, view::ALARMS, "arn:source", &world.state, now), Ok(()));
    assert!(view::check_service(topic, "events.amazonaws.com", "arn:source", &world.state, now).is_err());
}
