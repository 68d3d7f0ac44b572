//! Tests requesting, issuing and renewing certificates.

use berth_proto::acm::v1 as pb;
use berth_state::command::{self, Rejection};
use berth_types::acm::Command;
use berth_types::core::time::Timestamp;
use berth_types::core::wire::Wire;

use crate::acm as validate;
use crate::elbv2::tests::commit;
use crate::tests::world::{World, verdict};

fn request(name: &str) -> pb::RequestCertificateRequest {
    pb::RequestCertificateRequest {
        domain_name: Some(name.into()),
        idempotency_token: Some("once".into()),
        ..Default::default()
    }
}

#[test]
fn a_repeated_request_creates_one_certificate_that_is_renewed_early() {
    let mut world = World::new();
    world.has_issuer = true;
    commit(&mut world, |state, admission| {
        validate::request(&request("shop.example"), "1", state, &*admission)
    });
    let admission = world.admission();
    let again = validate::request(&request("SHOP.example"), "2", &world.state, &admission)
        .expect("the repeated request is accepted");
    assert!(again.1.is_none() && again.0.ends_with(":certificate/1"), "{again:?}");
    let mut certificate = world.state.certificates().next().expect("the certificate was created").clone();
    let day = |days: i64| Timestamp::from_unix_ms(certificate.created_at.unix_ms() + days * 86_400_000);
    let (now, later) = (day(0), [day(60), day(61), day(90)]);
    assert!(certificate.is_due(now) && !certificate.is_due(later[0]), "after three days nobody waits for it");
    let spec = pb::CertificateDetail {
        not_before: Some(now.to_message()),
        not_after: Some(later[2].to_message()),
        ..Default::default()
    };
    (certificate.spec, certificate.body_pem) = (Wire::new(spec), "body".into());
    let due = later.map(|at| certificate.is_due(at));
    assert!(!certificate.is_due(now) && due == [true, true, true], "{due:?}");
}

#[test]
fn only_one_of_two_concurrent_changes_is_applied() {
    let mut world = World::new();
    world.has_issuer = true;
    commit(&mut world, |state, admission| {
        validate::request(&request("shop.example"), "1", state, &*admission)
    });
    let known = world.state.certificates().next().expect("the certificate was created").clone();
    let put = |generation| {
        let next = berth_types::acm::Certificate { generation, ..known.clone() };
        command::Command::Acm(Command::Put(Box::new(next)))
    };
    assert!(world.try_apply(put(2)).is_ok());
    assert!(matches!(world.try_apply(put(2)), Err(Rejection::Stale { seen: 1, current: 2 })));
    assert!(world.try_apply(put(0)).is_ok(), "so it was written before there were generations");
    assert_eq!([put(0).level(), put(1).level()], [4, 5]);
}

#[test]
fn wildcards_and_malformed_names_are_rejected_with_acme() {
    let mut world = World::new();
    world.has_issuer = true;
    let admission = world.admission();
    let wrong = ["*.shop.example", "shop", "shop..example", "-a.example", "a b.example", ""];
    for name in wrong {
        let said = verdict(validate::request(&request(name), "1", &world.state, &admission));
        assert!(said.starts_with("ValidationException"), "{name:?}: {said}");
    }
}

#[test]
fn without_an_acme_server_a_name_and_its_wildcard_share_a_token_record() {
    let mut world = World::new();
    let both = pb::RequestCertificateRequest {
        subject_alternative_names: vec!["*.shop.example".into()],
        ..request("shop.example")
    };
    commit(&mut world, |state, admission| validate::request(&both, "1", state, &*admission));
    let certificate = world.state.certificates().next().expect("the certificate was created");
    let options = validate::validations(certificate, certificate.created_at);
    assert!(certificate.is_private());
    assert_eq!(options[0].resource_record, options[1].resource_record);
    let name = options[0].resource_record.as_ref().expect("the name has a validation record").name();
    assert!(name.starts_with('_') && name.ends_with(".shop.example."), "{name}");
    assert_eq!(command::Command::Acm(Command::Put(Box::new(certificate.clone()))).level(), 16);
}
