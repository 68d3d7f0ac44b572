//! Tests of the operations on domains and on the ACME settings.

use berth_proto::admin::v1 as pb;
use berth_proto::admin::v1::domains_client::DomainsClient;
use berth_state::host::view::sealed_values;
use berth_types::host::SealedRecord;

use super::cases;
use super::controller::{Controller, SignedChannel, exception};
use super::fixture::web_definition;

const NAME: &str = "shop.example.test";

fn client(controller: &Controller) -> DomainsClient<SignedChannel> {
    DomainsClient::new(controller.signed())
}

fn addition(service: &str) -> pb::AddDomainsRequest {
    pb::AddDomainsRequest { service: service.into(), names: vec![NAME.into()], ..Default::default() }
}

fn removal(service: &str) -> pb::RemoveDomainsRequest {
    pb::RemoveDomainsRequest { service: service.into(), names: vec![NAME.into()], ..Default::default() }
}

/// Creates the services `web`, which gets a domain, and `other`.
async fn add(controller: &Controller) -> pb::Domain {
    controller.define(web_definition()).await;
    controller.serve("web", "web", 0).await;
    controller.serve("other", "web", 0).await;
    client(controller).add_domains(addition("web")).await.unwrap().into_inner().domains.remove(0)
}

fn routing(target: &str) -> pb::UpdateDomainRoutingRequest {
    let paths = [("/api".to_owned(), pb::PathTarget { service: target.into(), port: 0 })].into();
    let routing = Some(pb::DomainRouting { paths, ..Default::default() });
    pb::UpdateDomainRoutingRequest { service: "web".into(), routing, ..Default::default() }
}

fn dns(secret: &str) -> pb::UpdateAcmeSettingsRequest {
    pb::UpdateAcmeSettingsRequest {
        dns_zone: Some("example.test".into()),
        dns_server: Some("ns.example.test".into()),
        tsig_key_name: Some("berth".into()),
        tsig_secret: Some(secret.into()),
        ..Default::default()
    }
}

cases!(
    "admin",
    (AddDomains, Succeeded, a_service_without_a_gateway_gets_a_domain, async |controller| {
        let domain = add(&controller).await;
        assert_eq!([domain.url, domain.status], ["https://shop.example.test", "PENDING"]);
    }),
    (AddDomains, Rejected, a_domain_belongs_to_one_service, async |controller| {
        add(&controller).await;
        let answer = client(&controller).add_domains(addition("other")).await;
        assert_eq!(exception(answer), "InvalidParameterException");
    }),
    (RemoveDomains, Succeeded, a_removed_domain_is_free, async |controller| {
        add(&controller).await;
        client(&controller).remove_domains(removal("web")).await.unwrap();
        client(&controller).add_domains(addition("other")).await.unwrap();
    }),
    (RemoveDomains, Rejected, a_domain_is_removed_only_through_its_service, async |controller| {
        add(&controller).await;
        let answer = client(&controller).remove_domains(removal("other")).await;
        assert_eq!(exception(answer), "ResourceNotFoundException");
    }),
    (UpdateDomainRouting, Succeeded, a_path_gets_the_only_port_of_its_service, async |controller| {
        add(&controller).await;
        let found = client(&controller).update_domain_routing(routing("other")).await.unwrap().into_inner();
        assert!(
            found.routing["web"].paths["/api"].port > 0 && found.domains[0].status_reason.is_empty(),
            "{found:?}"
        );
    }),
    (UpdateDomainRouting, Rejected, a_path_needs_an_existing_service, async |controller| {
        add(&controller).await;
        assert_eq!(
            exception(client(&controller).update_domain_routing(routing("typo")).await),
            "InvalidParameterException"
        );
    }),
    (
        UpdateDomainMaintenance,
        Succeeded,
        a_domain_is_in_maintenance_until_that_is_turned_off,
        async |controller| {
            add(&controller).await;
            for enabled in [true, true, false] {
                let request = pb::UpdateDomainMaintenanceRequest {
                    service: "web".into(),
                    enabled,
                    ..Default::default()
                };
                let found =
                    client(&controller).update_domain_maintenance(request).await.unwrap().into_inner();
                assert_eq!(found.domains[0].in_maintenance, enabled);
            }
        }
    ),
    (UpdateDomainMaintenance, Rejected, maintenance_needs_a_domain_and_a_small_page, async |controller| {
        add(&controller).await;
        for (service, page) in [("other", String::new()), ("web", "x".repeat(65_537))] {
            let service = service.into();
            let request =
                pb::UpdateDomainMaintenanceRequest { service, enabled: true, page, ..Default::default() };
            let answer = client(&controller).update_domain_maintenance(request).await;
            assert_eq!(exception(answer), "InvalidParameterException");
        }
    }),
    (ListDomains, Succeeded, a_record_that_cannot_be_looked_up_is_not_missing, async |controller| {
        add(&controller).await;
        let request = pb::ListDomainsRequest { check_dns: true, ..Default::default() };
        let found = client(&controller).list_domains(request).await.unwrap().into_inner();
        let record = &found.domains[0].records[0];
        assert!(record.status == "UNCHECKED" && record.error.contains("reserved"), "{record:?}");
    }),
    (ListDomains, Rejected, an_unknown_service_has_no_list_of_domains, async |controller| {
        let request = pb::ListDomainsRequest { service: "web".into(), ..Default::default() };
        assert_eq!(exception(client(&controller).list_domains(request).await), "ServiceNotFoundException");
    }),
    (DescribeAcmeSettings, Succeeded, acme_is_disabled_by_default, async |controller| {
        let found = client(&controller).describe_acme_settings(pb::DescribeAcmeSettingsRequest {}).await;
        assert_eq!(found.unwrap().into_inner(), pb::AcmeSettings::default());
    }),
    (UpdateAcmeSettings, Succeeded, the_tsig_secret_is_sealed_for_key_rotation, async |controller| {
        client(&controller).update_acme_settings(dns("c2VjcmV0")).await.unwrap();
        let view = controller.view();
        let value = sealed_values(&view, &view).find(|it| matches!(it.record, SealedRecord::AcmeSettings));
        assert!(!String::from_utf8_lossy(value.unwrap().sealed).contains("c2VjcmV0"));
    }),
    (UpdateAcmeSettings, Rejected, secrets_and_certificates_must_be_readable, async |controller| {
        let ca = pb::UpdateAcmeSettingsRequest { ca_pem: Some("text".into()), ..Default::default() };
        for request in [dns("not base64!"), ca] {
            let answer = client(&controller).update_acme_settings(request).await;
            assert_eq!(exception(answer), "InvalidParameterException");
        }
    }),
);
