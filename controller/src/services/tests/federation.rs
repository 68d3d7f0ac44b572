//! Tests of outbound identity federation: settings, key rotation, and bad responses of outside servers.

use std::sync::Arc;

use aws_smithy_types::DateTime;
use aws_smithy_types::date_time::Format;
use berth_process::jwt::{KeySet, Token};
use berth_process::net::{Listen as _, Protocol, bind, serve_as};
use berth_process::shutdown::{OnError, Shutdown};
use berth_proto::admin::v1 as pb;
use berth_proto::admin::v1::federation_client::FederationClient;
use berth_proto::iam::v1 as iam;
use berth_proto::iam::v1::roles_client::RolesClient;
use berth_proto::sts::v1::GetWebIdentityTokenRequest;
use berth_proto::sts::v1::web_identity_tokens_client::WebIdentityTokensClient;
use berth_state::host::view::sealed_values;
use berth_types::host::{self, ResealedValue, SealedRecord};
use berth_types::iam::federation::OVERLAP;
use parking_lot::Mutex;
use serde_json::{Value, json};

use super::cases;
use super::controller::{Controller, NOW_MS, SignedChannel, exception, exception_and_message};

const AWS_ROLE: &str = "arn:aws:iam::111122223333:role/queue";
/// An issuer that is never contacted.
const ISSUER: &str = "https://127.0.0.1:1/id";

cases!(
    "admin",
    (DescribeFederation, Succeeded, there_is_no_issuer_at_first, async |controller| {
        assert_eq!(describe(&controller).await, pb::FederationSettings::default());
    }),
    (UpdateFederation, Succeeded, private_keys_are_resealed_by_a_key_rotation, async |controller| {
        enable(&controller, ISSUER).await;
        let view = controller.view();
        let values = sealed_values(&view, &view).filter(|value| value.record == SealedRecord::Federation);
        let values = values
            .map(|value| ResealedValue {
                record: value.record,
                old_prefix: value.sealed.to_vec(),
                sealed: vec![1],
            })
            .collect();
        controller.consensus.apply(berth_validation::host::command(host::Command::Reseal(values))).unwrap();
        let after = controller.view().federation().cloned().unwrap();
        assert_eq!(after.current.iter().chain(&after.next).filter(|key| key.sealed == [1]).count(), 4);
    }),
    (UpdateFederation, Rejected, urls_need_tls_and_have_no_user_or_query, async |controller| {
        enable(&controller, ISSUER).await;
        for url in
            ["a.invalid", "http://a.invalid", "https://me@a.invalid", "https://a.invalid?b", "https:///a"]
        {
            for (issuer, sts_endpoint) in [(Some(url.to_owned()), None), (None, Some(url.to_owned()))] {
                let request = pb::UpdateFederationRequest { enabled: None, issuer, sts_endpoint };
                let response = client(&controller).update_federation(request).await;
                assert_eq!(exception(response), "InvalidParameterException", "{url}");
            }
        }
    }),
    (RotateFederationKeys, Succeeded, a_published_key_set_stays_valid_across_rotations, async |controller| {
        let (url, published) = server();
        let first = enable(&controller, &url).await.key_set;
        published.lock().clone_from(&first);
        let rotate = async || {
            client(&controller).rotate_federation_keys(pb::RotateFederationKeysRequest::default()).await
        };
        let old = token(&controller, "RS256").await;
        let second = rotate().await.unwrap().into_inner().key_set;
        let new = token(&controller, "RS256").await;
        assert!(verifies(&first, &new) && verifies(&second, &old));

        assert!(exception_and_message(rotate().await).1.contains("lacks the next keys"));
        published.lock().clone_from(&second);
        assert!(exception_and_message(rotate().await).1.contains("Try again in 75 min"));
        controller.advance_clock(OVERLAP.as_secs() + 601);
        let later = describe(&controller).await.key_set;
        assert!(verifies(&later, &new) && !verifies(&later, &old));
        rotate().await.unwrap();
        let newest = token(&controller, "RS256").await;
        assert!(verifies(&second, &newest) && !verifies(&first, &newest));
    }),
    (RotateFederationKeys, Rejected, a_rotation_needs_keys, async |controller| {
        let request = pb::RotateFederationKeysRequest { force: true, revoke: false };
        assert_eq!(exception(client(&controller).rotate_federation_keys(request).await), "FeatureDisabled");
    }),
    (CheckFederation, Succeeded, a_bad_response_of_sts_is_reported_without_secrets, async |controller| {
        let (url, body) = server();
        enable(&controller, &url).await;
        create_role(&controller).await;
        let credentials = |until: &str| {
            format!(
                "<R><AssumeRoleWithWebIdentityResult><Credentials><AccessKeyId>a</AccessKeyId>\
                 <SecretAccessKey>s3cret</SecretAccessKey><SessionToken>s3cret</SessionToken>\
                 <Expiration>{until}</Expiration></Credentials></AssumeRoleWithWebIdentityResult></R>"
            )
        };
        for (response, cause) in [
            (credentials("2100-01-01T00:00:00Z"), ""),
            (credentials("2000-01-01T00:00:00Z"), "clock."),
            (credentials("<s3cret"), "200 OK and no credentials."),
            (
                "<R><Error><Code>Bad</Code><Message>a\n&amp;TOKEN</Message></Error></R>".to_owned(),
                "Bad: a&***",
            ),
        ] {
            *body.lock() = response;
            let request = pb::CheckFederationRequest { role: "web".into() };
            let checks = client(&controller).check_federation(request).await.unwrap().into_inner().checks;
            let error = &checks[2].error;
            assert!(error.ends_with(cause) && error.is_empty() == cause.is_empty(), "{error}");
            assert!(checks[0].error.contains("is not JSON") && !error.contains("s3cret"), "{checks:?}");
        }
    }),
    (CheckFederation, Rejected, a_check_needs_an_issuer, async |controller| {
        let response = client(&controller).check_federation(pb::CheckFederationRequest::default()).await;
        assert_eq!(exception(response), "FeatureDisabled");
    }),
    (
        GetFederationTrustPolicy,
        Succeeded,
        the_trust_policy_names_one_role_with_its_path,
        async |controller| {
            enable(&controller, &format!("{ISSUER}/")).await;
            create_role(&controller).await;
            let request = pb::GetFederationTrustPolicyRequest { role: "web".into() };
            let response =
                client(&controller).get_federation_trust_policy(request).await.unwrap().into_inner();
            let policy: Value = serde_json::from_str(&response.policy).unwrap();
            let claims = json!({
                "127.0.0.1:1/id:aud": "sts.amazonaws.com",
                "127.0.0.1:1/id:sub": "arn:aws:iam::000000000000:role/shop/web",
            });
            assert_eq!(policy["Statement"][0]["Condition"]["StringEquals"], claims);
        }
    ),
    (GetFederationTrustPolicy, Rejected, a_trust_policy_needs_an_issuer, async |controller| {
        let request = pb::GetFederationTrustPolicyRequest { role: "web".into() };
        assert_eq!(
            exception(client(&controller).get_federation_trust_policy(request).await),
            "FeatureDisabled"
        );
    }),
);

pub(super) mod tokens {
    use super::*;

    cases!(
        "sts",
        (GetWebIdentityToken, Succeeded, a_token_verifies_until_its_key_is_revoked, async |controller| {
            let before = enable(&controller, ISSUER).await;
            let old = token(&controller, "ES384").await;
            let request = pb::RotateFederationKeysRequest { force: false, revoke: true };
            let after = client(&controller).rotate_federation_keys(request).await.unwrap().into_inner();
            assert!(
                verifies(&before.key_set, &old)
                    && verifies(&after.key_set, &token(&controller, "ES384").await)
            );
            assert!(before.keys.iter().all(|key| !after.key_set.contains(&key.id)));
        }),
        (GetWebIdentityToken, Rejected, there_are_no_tokens_by_default, async |controller| {
            let mut client = WebIdentityTokensClient::new(controller.signed());
            let response = client.get_web_identity_token(GetWebIdentityTokenRequest::default()).await;
            assert_eq!(exception(response), "OutboundWebIdentityFederationDisabledException");
        }),
    );
}

fn client(controller: &Controller) -> FederationClient<SignedChannel> {
    FederationClient::new(controller.signed())
}

async fn describe(controller: &Controller) -> pb::FederationSettings {
    client(controller).describe_federation(pb::DescribeFederationRequest {}).await.unwrap().into_inner()
}

/// Enables federation, with `url` as the issuer and as STS.
async fn enable(controller: &Controller, url: &str) -> pb::FederationSettings {
    let request = pb::UpdateFederationRequest {
        enabled: Some(true),
        issuer: Some(url.into()),
        sts_endpoint: Some(url.into()),
    };
    client(controller).update_federation(request).await.unwrap().into_inner()
}

async fn token(controller: &Controller, algorithm: &str) -> String {
    let (audience, signing_algorithm) = (vec!["shop".to_owned()], Some(algorithm.to_owned()));
    let request = GetWebIdentityTokenRequest { audience, signing_algorithm, ..Default::default() };
    let response = WebIdentityTokensClient::new(controller.signed()).get_web_identity_token(request).await;
    response.unwrap().into_inner().web_identity_token.unwrap()
}

fn verifies(key_set: &str, token: &str) -> bool {
    KeySet::parse(key_set.as_bytes()).unwrap().verify(&Token::parse(token).unwrap()).is_some()
}

async fn create_role(controller: &Controller) {
    let trust = json!({"Statement": {
        "Effect": "Allow", "Action": "sts:AssumeRole", "Principal": {"Service": "ecs-tasks.amazonaws.com"},
    }});
    let request = iam::CreateRoleRequest {
        role_name: Some("web".into()),
        path: Some("/shop/".into()),
        assume_role_policy_document: Some(trust.to_string()),
        tags: vec![iam::Tag { key: Some("berth:aws-role".into()), value: Some(AWS_ROLE.into()) }],
        ..Default::default()
    };
    RolesClient::new(controller.signed()).create_role(request).await.unwrap();
}

/// Starts a server, and returns its URL and the body of all its responses. `TOKEN` in it is the request's token.
fn server() -> (String, Arc<Mutex<String>>) {
    let listen = bind("127.0.0.1:0".parse().unwrap()).unwrap();
    let (url, body) = (format!("http://{}", listen.local_addr().unwrap()), Arc::<Mutex<String>>::default());
    // The rotation test must wait for an upload ten minutes after its first rotation.
    let modified = DateTime::from_secs(NOW_MS / 1_000 + 600).fmt(Format::HttpDate).unwrap();
    let served = Arc::clone(&body);
    let router: axum::Router = axum::Router::new().fallback(move |form: String| {
        let text = served.lock().replace("TOKEN", form.rsplit('=').next().unwrap_or_default());
        std::future::ready(([(http::header::LAST_MODIFIED, modified.clone())], text))
    });
    let shutdown = Shutdown::new();
    let scope = shutdown.clone();
    shutdown.spawn("outside", OnError::Shutdown, async move {
        serve_as(Protocol::Http1, router.into(), listen, None, &scope).await
    });
    (url, body)
}
