//! Tests that the `Debug` output of messages is readable and omits secrets.
#![forbid(unsafe_code)]

use berth_proto::{agent, ecs, secretsmanager, ssm};

#[test]
fn debug_output_omits_secrets() {
    let value = Some("s3cret".to_owned());
    let parameter = ssm::v1::Parameter {
        name: Some("/db".to_owned()),
        value: value.clone(),
        ..ssm::v1::Parameter::default()
    };
    let response = ssm::v1::GetParameterResponse { parameter: Some(parameter) };
    let put = secretsmanager::v1::PutSecretValueRequest {
        secret_string: value,
        ..secretsmanager::v1::PutSecretValueRequest::default()
    };
    let container = agent::v1::GetContainerSecretsResponse {
        secrets: [("DB".to_owned(), "s3cret".to_owned())].into(),
        ..agent::v1::GetContainerSecretsResponse::default()
    };
    let printed = format!("{response:?} {put:?} {container:?}");
    assert!(printed.contains("/db") && !printed.contains("s3cret"), "{printed}");
}

#[test]
fn enum_values_print_by_name_and_unknown_values_by_number() {
    let definition = ecs::v1::TaskDefinition {
        network_mode: Some(ecs::v1::NetworkMode::Bridge.into()),
        compatibilities: vec![ecs::v1::Compatibility::Fargate.into(), 999],
        ..ecs::v1::TaskDefinition::default()
    };
    let printed = format!("{definition:?}");
    for part in ["TaskDefinition { ", " network_mode: Some(Bridge),", " compatibilities: [Fargate, 999],"] {
        assert!(printed.contains(part), "{part} is not in {printed}");
    }
}
