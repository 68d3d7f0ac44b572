//! The encrypted URLs of alarms and API destinations.

use berth_proto::cloudwatch::v1::PutCompositeAlarmRequest;
use berth_proto::cloudwatch::v1::alarms_client::AlarmsClient;
use berth_proto::events::v1 as pb;
use berth_proto::events::v1::event_bridge_client::EventBridgeClient;
use berth_state::command::Command;
use berth_state::host::view::sealed_values;
use berth_types::core::mask::SEALED_URL_LEVEL;
use berth_types::host::{self, ResealedValue, SealedRecord};

use super::controller::Controller;

const URL: &str = "https://127.0.0.1:1/token";

#[tokio::test]
async fn a_key_rotation_reaches_both_kinds() {
    let controller = Controller::start().await;
    controller.consensus.apply(Command::RaiseLevel(SEALED_URL_LEVEL)).unwrap();
    let text = |text: &str| Some(text.to_owned());
    let alarm = PutCompositeAlarmRequest {
        alarm_name: text("a"),
        alarm_rule: text("FALSE"),
        alarm_actions: vec![URL.to_owned()],
        ..Default::default()
    };
    AlarmsClient::new(controller.signed()).put_composite_alarm(alarm).await.unwrap();
    let mut events = EventBridgeClient::new(controller.signed());
    let basic = pb::ConnectionBasicAuthParameters { username: text("a"), password: text("b") };
    let connection = pb::CreateConnectionRequest {
        name: text("c"),
        authorization_type: text("BASIC"),
        auth_parameters: Some(pb::ConnectionAuthParameters {
            basic_auth_parameters: Some(basic),
            ..Default::default()
        }),
        ..Default::default()
    };
    let destination = pb::CreateApiDestinationRequest {
        name: text("d"),
        connection_arn: events.create_connection(connection).await.unwrap().into_inner().connection_arn,
        invocation_endpoint: text(URL),
        http_method: text("POST"),
        ..Default::default()
    };
    events.create_api_destination(destination).await.unwrap();

    let view = controller.view();
    for value in sealed_values(&view, &view)
        .filter(|it| matches!(it.record, SealedRecord::Alarm(_) | SealedRecord::ApiDestination(_)))
    {
        assert!(controller.api.authenticator().unseal(&value.subject, value.sealed).unwrap().contains(URL));
        let resealed =
            ResealedValue { record: value.record, old_prefix: value.sealed.to_vec(), sealed: vec![7] };
        controller
            .consensus
            .apply(berth_validation::host::command(host::Command::Reseal(vec![resealed])))
            .unwrap();
    }
    let view = controller.view();
    assert_eq!(sealed_values(&view, &view).filter(|it| it.sealed == [7]).count(), 2);
}
