//! Tests of single sign-on, against a provider that approves every device at once. `tests/e2e/login.rs` has a real one.

use axum::routing::{any, post};
use berth_process::net::{Listen as _, Protocol, bind, serve_as};
use berth_process::shutdown::{OnError, Shutdown};
use berth_process::token::Signer;
use berth_proto::admin::v1 as pb;
use berth_proto::admin::v1::logins_client::LoginsClient;
use berth_state::command::Command;
use berth_state::host::view::sealed_values;
use berth_types::host::{self, ResealedValue, SealedRecord};
use berth_types::iam::login::LEVEL;
use jsonwebtoken::jwk::Jwk;
use jsonwebtoken::{Algorithm, Header, encode};
use serde_json::{Value, json};
use tonic::service::interceptor::InterceptedService;

use super::cases;
use super::controller::{Controller, NOW_MS, PROVIDERS, SignedChannel, exception};
use super::sts::{another_key, signing};

type Client = LoginsClient<SignedChannel>;
type Update = pb::UpdateLoginProviderRequest;

const INVALID: &str = "InvalidParameterException";

cases!(
    "admin",
    (UpdateLoginProvider, Succeeded, removing_a_mapping_ends_its_access_at_once, async |controller| {
        let (mut admin, mut person) = logged_in(&controller, "admin").await;
        let request = Update {
            remove_groups: vec!["ops".into()],
            add_mappings: mappings("viewer"),
            ..Update::default()
        };
        assert!(admin.update_login_provider(request).await.unwrap().into_inner().confidential);
        assert!(!is_accepted(&mut person).await);
        let other = Update { client_id: Some("other".into()), ..Update::default() };
        assert!(!admin.update_login_provider(other).await.unwrap().into_inner().confidential);
    }),
    (UpdateLoginProvider, Rejected, rejects_invalid_settings, async |controller| {
        let mut admin = configure(&controller, "admin", json!({})).await;
        let rows = [
            Update { issuer: Some("http://127.0.0.1".into()), ..Update::default() },
            Update { scope: Some("email".into()), ..Update::default() },
            Update { session_seconds: Some(899), ..Update::default() },
            Update { refresh_seconds: Some(0), ..Update::default() },
            Update { add_mappings: mappings("root"), ..Update::default() },
            Update { remove_groups: vec!["other".into()], ..Update::default() },
            Update { console_urls: vec!["host:7402".into()], ..Update::default() },
        ];
        for request in rows {
            assert_eq!(exception(admin.update_login_provider(request).await), INVALID);
        }
    }),
    (StartLogin, Succeeded, a_provider_can_slow_a_device_down, async |controller| {
        let mut client = configure(&controller, "admin", json!({ "error": "slow_down" })).await;
        let request = start(&controller).await;
        let response = client.complete_login(request).await.unwrap().into_inner();
        assert!(response.slow_down && response.session.is_none());
    }),
    (StartLogin, Rejected, redirects_only_to_loopback_and_the_console, async |controller| {
        let mut client = configure(&controller, "admin", json!({})).await;
        for uri in [
            "https://shop.test/oauth2/idpresponse",
            "https://shop.test/console/",
            "http://127.0.0.1:1@shop.test/callback",
        ] {
            assert_eq!(
                exception(client.start_login(pb::StartLoginRequest { redirect_uri: uri.into() }).await),
                INVALID
            );
        }
    }),
    (CompleteLogin, Succeeded, a_session_without_a_refresh_token_lasts_an_hour, async |controller| {
        let mut client = configure(&controller, "admin", json!({})).await;
        let request = start(&controller).await;
        let session = client.complete_login(request).await.unwrap().into_inner().session.unwrap();
        assert_eq!(session.expires_at.unwrap().seconds, NOW_MS / 1_000 + 3_600);
    }),
    (CompleteLogin, Rejected, a_ticket_works_once_and_expires, async |controller| {
        let mut client = configure(&controller, "admin", json!({})).await;
        let (used, late) = (start(&controller).await, start(&controller).await);
        client.complete_login(used.clone()).await.unwrap();
        assert_eq!(exception(client.complete_login(used).await), INVALID);
        controller.advance_clock(900);
        assert_eq!(exception(client.complete_login(late).await), "InvalidIdentityTokenException");
    }),
    (Logout, Succeeded, a_logout_ends_the_credentials, async |controller| {
        let (_, mut person) = logged_in(&controller, "admin").await;
        person.logout(pb::LogoutRequest {}).await.unwrap();
        assert!(!is_accepted(&mut person).await);
    }),
    (DescribeLoginProvider, Succeeded, a_session_that_is_not_refreshed_is_suspended, async |controller| {
        let (_, mut person) = logged_in(&controller, "admin").await;
        controller.advance_clock(3_899);
        assert!(is_accepted(&mut person).await);
        controller.advance_clock(1);
        assert!(!is_accepted(&mut person).await);
    }),
    (DeleteLoginProvider, Succeeded, removing_the_provider_ends_all_sessions, async |controller| {
        let (mut admin, mut person) = logged_in(&controller, "admin").await;
        admin.delete_login_provider(pb::DeleteLoginProviderRequest {}).await.unwrap();
        assert!(!is_accepted(&mut person).await);
    }),
    (DeleteLoginProvider, Rejected, a_deployer_cannot_remove_the_provider, async |controller| {
        let (_, mut person) = logged_in(&controller, "deployer").await;
        assert_eq!(
            exception(person.delete_login_provider(pb::DeleteLoginProviderRequest {}).await),
            "AccessDeniedException"
        );
    }),
    (ListLoginSessions, Succeeded, sessions_are_listed_with_their_roles, async |controller| {
        let (mut admin, _) = logged_in(&controller, "viewer").await;
        let listed = admin.list_login_sessions(pb::ListLoginSessionsRequest {}).await.unwrap().into_inner();
        assert_eq!(listed.sessions[0].roles, ["viewer"]);
    }),
    (RevokeLoginSessions, Succeeded, an_administrator_ends_a_session, async |controller| {
        let (mut admin, mut person) = logged_in(&controller, "admin").await;
        admin.revoke_login_sessions(pb::RevokeLoginSessionsRequest { name: "alice".into() }).await.unwrap();
        assert!(!is_accepted(&mut person).await);
    }),
    (RevokeLoginSessions, Rejected, an_empty_name_revokes_nothing, async |controller| {
        let (mut admin, _) = logged_in(&controller, "admin").await;
        let response = admin.revoke_login_sessions(pb::RevokeLoginSessionsRequest::default()).await;
        assert_eq!(exception(response), "ResourceNotFoundException");
    }),
);

#[tokio::test]
async fn a_key_rotation_reaches_the_client_secret_and_the_refresh_tokens() {
    let controller = Controller::start().await;
    logged_in(&controller, "admin").await;
    let (view, mut secrets) = (controller.view(), Vec::new());
    for value in sealed_values(&view, &view).filter(|it| matches!(it.record, SealedRecord::Login(_))) {
        secrets.extend(controller.api.authenticator().unseal(&value.subject, value.sealed));
        let resealed =
            ResealedValue { record: value.record, old_prefix: value.sealed[..12].to_vec(), sealed: vec![7] };
        controller
            .consensus
            .apply(berth_validation::host::command(host::Command::Reseal(vec![resealed])))
            .unwrap();
    }
    assert_eq!(secrets, ["refresh", "secret"]);
    let view = controller.view();
    assert_eq!(sealed_values(&view, &view).filter(|it| it.sealed == [7]).count(), 2);
}

fn mappings(role: &str) -> Vec<pb::LoginMapping> {
    vec![pb::LoginMapping { group: "ops".into(), role: role.into(), ..Default::default() }]
}

/// Starts and configures a provider whose token responses also have the fields of `tokens`.
async fn configure(controller: &Controller, role: &str, mut tokens: Value) -> Client {
    let (key, listen) = (signing(&another_key()), bind("127.0.0.1:0".parse().unwrap()).unwrap());
    let issuer = format!("https://{}", listen.local_addr().unwrap());
    let claims = json!({ "iss": issuer, "sub": "alice", "aud": "berth", "exp": NOW_MS, "groups": ["ops"] });
    tokens["id_token"] = encode(&Header::new(Algorithm::ES256), &claims, &key).unwrap().into();
    tokens["access_token"] = "access".into();
    // One document serves as the discovery document, the key set and the device authorization.
    let rest = json!({
        "issuer": issuer, "jwks_uri": issuer, "authorization_endpoint": issuer, "device_authorization_endpoint": issuer,
        "token_endpoint": format!("{issuer}/token"), "keys": [Jwk::from_encoding_key(&key, Algorithm::ES256).unwrap()],
        "device_code": "d", "user_code": "u", "verification_uri": issuer,
    });
    let (tokens, rest) = (tokens.to_string(), rest.to_string());
    let router = axum::Router::new()
        .route("/token", post(async move |_: String| tokens))
        .fallback(any(async move |_: String| rest));
    let (certificate, shutdown) = (PROVIDERS.0.issue(&["127.0.0.1".to_owned()]).unwrap(), Shutdown::new());
    let scope = shutdown.clone();
    shutdown.spawn("provider", OnError::Shutdown, async move {
        serve_as(Protocol::Http1, router.into(), listen, Some(&certificate), &scope).await
    });
    controller.consensus.apply(Command::RaiseLevel(LEVEL)).unwrap();
    let request = Update {
        issuer: Some(issuer),
        client_id: Some("berth".into()),
        client_secret: Some("secret".into()),
        add_mappings: mappings(role),
        ..Update::default()
    };
    let mut admin = LoginsClient::new(controller.signed());
    admin.update_login_provider(request).await.unwrap();
    admin
}

async fn start(controller: &Controller) -> pb::CompleteLoginRequest {
    let started = LoginsClient::new(controller.channel()).start_login(pb::StartLoginRequest::default()).await;
    pb::CompleteLoginRequest { ticket: started.unwrap().into_inner().ticket, ..Default::default() }
}

/// Returns the clients of the administrator's key and of a person with this role.
async fn logged_in(controller: &Controller, role: &str) -> (Client, Client) {
    let admin = configure(controller, role, json!({ "refresh_token": "refresh" })).await;
    let request = start(controller).await;
    let made = LoginsClient::new(controller.channel()).complete_login(request).await.unwrap().into_inner();
    let signer = Signer::new(made.access_key_id, made.secret_access_key, controller.clock.clone());
    let signer = signer.with_session_token(Some(&made.session_token));
    (admin, LoginsClient::new(InterceptedService::new(controller.channel(), signer)))
}

async fn is_accepted(administrator: &mut Client) -> bool {
    administrator.describe_login_provider(pb::DescribeLoginProviderRequest {}).await.is_ok()
}
