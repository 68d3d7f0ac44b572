//! Tests of DescribeNames, which lists the DNS names that tasks can resolve.

use berth_proto::admin::v1 as pb;
use berth_proto::discovery::v1 as discovery;
use discovery::instances_client::InstancesClient;
use discovery::namespaces_client::NamespacesClient;
use discovery::services_client::ServicesClient;

use super::super::cases;
use super::super::controller::{Controller, exception};

/// Creates the DNS name `api.prod` with one manually registered instance.
async fn create_name(controller: &Controller) {
    let request = discovery::CreatePrivateDnsNamespaceRequest {
        name: Some("prod".into()),
        vpc: Some("vpc-1".into()),
        ..Default::default()
    };
    NamespacesClient::new(controller.signed())
        .create_private_dns_namespace(request)
        .await
        .expect("CreatePrivateDnsNamespace succeeds");
    let namespace =
        controller.view().discovery().namespaces().next().expect("the namespace was created").id.clone();
    let record = discovery::DnsRecord { r#type: Some("A".into()), ttl: Some(60) };
    let config = discovery::DnsConfig { dns_records: vec![record], ..Default::default() };
    let request = discovery::CreateServiceRequest {
        name: Some("api".into()),
        namespace_id: Some(namespace),
        dns_config: Some(config),
        ..Default::default()
    };
    let made = ServicesClient::new(controller.signed())
        .create_service(request)
        .await
        .expect("CreateService succeeds")
        .into_inner();
    let request = discovery::RegisterInstanceRequest {
        service_id: made.service.expect("the response has the service").id,
        instance_id: Some("old".into()),
        attributes: [("AWS_INSTANCE_IPV4".to_owned(), "10.0.0.1".to_owned())].into(),
        ..Default::default()
    };
    InstancesClient::new(controller.signed())
        .register_instance(request)
        .await
        .expect("RegisterInstance succeeds");
}

fn describe_request(names: &[&str]) -> pb::DescribeNamesRequest {
    let names = names.iter().map(|name| (*name).to_owned()).collect();
    pb::DescribeNamesRequest { names, ..Default::default() }
}

cases!(
    "admin",
    (DescribeNames, Succeeded, names_are_described_with_their_instances, async |controller| {
        create_name(&controller).await;
        for names in [&[][..], &["API.prod."]] {
            let found =
                controller.admin().describe_names(describe_request(names)).await.unwrap().into_inner();
            let [name] = found.names.as_slice() else { panic!("{found:?}") };
            let told = name.name.as_ref().unwrap();
            assert_eq!((told.name.as_str(), name.namespace.as_str()), ("api.prod", "prod"));
            assert_eq!(told.instances[0].address, "10.0.0.1");
            assert_eq!(told.ttls_s["A"], 5, "nobody may remember it for longer");
        }
        let request = pb::DescribeNamesRequest { service: "web".into(), ..Default::default() };
        let found = controller.admin().describe_names(request).await.unwrap().into_inner();
        assert_eq!(found.names, [], "it is no task of this service");
    }),
    (DescribeNames, Rejected, describing_an_unknown_name_is_an_error, async |controller| {
        let answer = controller.admin().describe_names(describe_request(&["gone.prod"])).await;
        assert_eq!(exception(answer), "ResourceNotFoundException");
    }),
);
