//! Secret values stay out of errors, events, logs and files, and stored text cannot control a terminal.

use std::fs;

use berth_process::tls::CertificateAuthority;
use berth_tests::harness::fleet::Fleet;
use berth_tests::harness::{port, require_aws_clients, require_jwt_clients, require_shell_image};
use prost_reflect::{DescriptorPool, FieldDescriptor};
use serde_json::{Value, json};

use crate::audit::clients;

/// Returns the operations and messages of the schema, with the `secret` option of each field.
fn schema() -> Value {
    let pool = DescriptorPool::decode(berth_proto::DESCRIPTOR_SET).expect("the schema is valid");
    let secret = pool.get_extension_by_name("berth.options.v1.secret").expect("the option exists");
    let describe = |field: FieldDescriptor| {
        let is_secret = field.options().get_extension(&secret).as_bool() == Some(true);
        let message = field.kind().as_message().map(|it| it.full_name().to_owned());
        json!({"name": field.full_name(), "key": field.json_name(), "secret": is_secret, "message": message})
    };
    let messages = pool
        .all_messages()
        .map(|it| (it.full_name().to_owned(), Value::from_iter(it.fields().map(describe))));
    let methods = pool.services().flat_map(|service| Vec::from_iter(service.methods()));
    let operations = methods.map(|it| json!({"name": it.full_name(), "input": it.input().full_name(), "output": it.output().full_name()}));
    json!({"messages": Value::from_iter(messages), "operations": Value::from_iter(operations)})
}

#[tokio::test(flavor = "multi_thread")]
async fn marked_secrets_appear_in_no_output_file_or_backup() {
    let Some(python) = require_jwt_clients() else { return };
    if !require_shell_image() {
        return;
    }
    let (inputs, authority) = (tempfile::tempdir().unwrap(), CertificateAuthority::generate("Test").unwrap());
    let server = authority.issue(&["127.0.0.1".to_owned(), "localhost".to_owned()]).unwrap();
    fs::write(inputs.path().join("ca.pem"), &authority.certificate_pem).unwrap();
    fs::write(inputs.path().join("cert.pem"), &server.certificate_pem).unwrap();
    fs::write(inputs.path().join("key.pem"), server.key_pem.as_str()).unwrap();
    fs::write(inputs.path().join("schema.json"), schema().to_string()).unwrap();
    let trust = format!("--webhook-ca {}/ca.pem", inputs.path().display());
    let mut fleet = Fleet::builder().controllers(1).agents(1).controller_flag(&trust).start().await;
    // The script provokes failures in most services.
    fleet.allow("WARN");
    let proxy = fleet.start_proxy("proxy").await.unwrap();
    clients(&python, &fleet)
        .with("INPUTS", inputs.path().to_str().unwrap())
        .with("FLEET", fleet.scratch("").to_str().unwrap())
        .with("LISTENER_PORT", &port::reserve().unwrap().to_string())
        .run("secret_leaks.py")
        .await;
    drop(proxy);
    fleet.finish().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn stored_text_cannot_control_the_terminal() {
    let Some(python) = require_aws_clients() else { return };
    let fleet = Fleet::builder().controllers(1).agents(1).simulated().start().await;
    clients(&python, &fleet).run("control_characters.py").await;
    fleet.finish().await;
}
