//! Tests of STS: the caller's identity and temporary credentials.

use axum::routing::get;
use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use berth_process::net::{Listen as _, Protocol, bind, serve_as};
use berth_process::shutdown::{OnError, Shutdown};
use berth_process::tls::CertificateAuthority;
use berth_proto::iam::v1 as iam;
use berth_proto::iam::v1::identity_providers_client::IdentityProvidersClient;
use berth_proto::iam::v1::roles_client::RolesClient;
use berth_proto::sts::v1 as pb;
use berth_proto::sts::v1::security_tokens_client::SecurityTokensClient;
use berth_proto::sts::v1::security_tokens_server::SecurityTokens as _;
use berth_state::command::Command;
use jsonwebtoken::jwk::Jwk;
use jsonwebtoken::{Algorithm, EncodingKey, Header, encode};

use super::cases;
use super::controller::{Controller, NOW_MS, PROVIDERS, SignedChannel, exception};
use crate::api::auth::Principal;

fn client(controller: &Controller) -> SecurityTokensClient<SignedChannel> {
    SecurityTokensClient::new(controller.signed())
}

fn session_token_request(seconds: i32) -> pb::GetSessionTokenRequest {
    pb::GetSessionTokenRequest { duration_seconds: Some(seconds), ..pb::GetSessionTokenRequest::default() }
}

cases!(
    "sts",
    (GetCallerIdentity, Succeeded, any_key_may_get_its_identity, async |controller| {
        for key in [controller.identity.admin_key.clone(), controller.identity.agent_key.clone()] {
            let mut client = SecurityTokensClient::new(controller.signed_by(&key));
            let request = pb::GetCallerIdentityRequest {};
            let answer = client.get_caller_identity(request).await.unwrap().into_inner();
            let arn = format!("arn:aws:iam::000000000000:user/{}", key.access_key_id);
            assert_eq!((answer.account(), answer.arn()), ("000000000000", arn.as_str()));
        }
    }),
    (GetCallerIdentity, Rejected, nobody_is_nobody, async |controller| {
        let mut client = SecurityTokensClient::new(controller.channel());
        let answer = client.get_caller_identity(pb::GetCallerIdentityRequest {}).await;
        assert_eq!(exception(answer), "MissingAuthenticationTokenException");
    }),
    (GetSessionToken, Succeeded, a_session_expires_after_its_duration, async |controller| {
        let answer =
            client(&controller).get_session_token(session_token_request(900)).await.unwrap().into_inner();
        let made = answer.credentials.unwrap();
        let authenticator = controller.api.authenticator();
        let held = |after_ms: i64| {
            let now = controller.clock.unix_ms() + after_ms;
            authenticator.credentials(made.access_key_id(), Some(made.session_token()), now)
        };
        assert_eq!(held(899_999).ok().map(|held| held.secret).as_deref(), Some(made.secret_access_key()));
        assert!(held(900_000).is_err());
        assert!(authenticator.credentials(made.access_key_id(), None, controller.clock.unix_ms()).is_err());
    }),
    (GetSessionToken, Rejected, rejects_a_duration_out_of_range, async |controller| {
        for seconds in [899, 129_601] {
            let answer = client(&controller).get_session_token(session_token_request(seconds)).await;
            assert_eq!(exception(answer), "InvalidParameterException", "{seconds}");
        }
    }),
    (AssumeRole, Succeeded, a_role_session_has_an_assumed_role_arn, async |controller| {
        let request = role("app", "ci");
        let answer = client(&controller).assume_role(request).await.unwrap().into_inner();
        let arn = "arn:aws:sts::000000000000:assumed-role/app/ci";
        assert_eq!(answer.assumed_role_user.unwrap().arn(), arn);
        let made = answer.credentials.unwrap();
        let held = principal_of(&controller, &made).unwrap();
        assert_eq!(held.arn(controller.view().scope()), arn);
        assert_eq!(&*held.access_key_id, controller.identity.admin_key.access_key_id);
    }),
    (AssumeRole, Rejected, rejects_foreign_roles_and_invalid_names, async |controller| {
        let mut client = client(&controller);
        let elsewhere = Some("arn:aws:iam::999999999999:role/app".to_owned());
        let rows = [
            role("app", "a"),
            role("", "ci"),
            pb::AssumeRoleRequest { role_arn: elsewhere, ..role("app", "ci") },
        ];
        for request in rows {
            assert_eq!(exception(client.assume_role(request).await), "InvalidParameterException");
        }
    }),
    (AssumeRoleWithWebIdentity, Succeeded, a_trusted_web_identity_assumes_the_role, async |controller| {
        let provider = Provider::start().await;
        provider.register(&controller, "repo:shop/web:*").await;
        let mut client = SecurityTokensClient::new(controller.channel());
        let request = provider.assume_role_request("repo:shop/web:main", 60);
        let answer = client.assume_role_with_web_identity(request).await.unwrap().into_inner();
        assert_eq!((answer.subject(), answer.audience()), ("repo:shop/web:main", "berth"));
        let made = answer.credentials.unwrap();
        let held = principal_of(&controller, &made).unwrap();
        assert_eq!(held.arn(controller.view().scope()), "arn:aws:sts::000000000000:assumed-role/deploy/ci");
        let mut chained = tonic::Request::new(role("deploy", "next"));
        chained.extensions_mut().insert(held);
        let next = controller.api.handlers().assume_role(chained).await.unwrap().into_inner();
        assert!(principal_of(&controller, &next.credentials.unwrap()).is_some(), "a role after a role");
        // Deleting the role invalidates the credentials of its sessions.
        controller.consensus.apply(Command::DeleteRole("deploy".into())).unwrap();
        assert!(principal_of(&controller, &made).is_none());
    }),
    (AssumeRoleWithWebIdentity, Rejected, others_stay_outside, async |controller| {
        let provider = Provider::start().await;
        let mut client = SecurityTokensClient::new(controller.channel());
        let mut told = async |request| exception(client.assume_role_with_web_identity(request).await);
        let good = || provider.assume_role_request("repo:shop/web:main", 60);
        assert_eq!(told(good()).await, "InvalidIdentityTokenException", "nobody knows the provider");
        provider.register(&controller, "repo:shop/web:*").await;
        assert_eq!(
            told(provider.assume_role_request("repo:other/web:main", 60)).await,
            "AccessDeniedException"
        );
        assert_eq!(
            told(provider.assume_role_request("repo:shop/web:main", -61)).await,
            "ExpiredTokenException"
        );
        let mut forged = good();
        let stranger = Provider { key: another_key(), ..provider.clone() };
        forged.web_identity_token = stranger.assume_role_request("repo:shop/web:main", 60).web_identity_token;
        assert_eq!(told(forged).await, "InvalidIdentityTokenException");
        let moved = Provider { address: format!("{}/moved", provider.address), ..provider.clone() };
        let request = iam::CreateOpenIdConnectProviderRequest {
            url: Some(format!("https://{}", moved.address)),
            ..Default::default()
        };
        IdentityProvidersClient::new(controller.signed())
            .create_open_id_connect_provider(request)
            .await
            .unwrap();
        for attempt in ["fetched", "cached"] {
            assert_eq!(
                told(moved.assume_role_request("a", 60)).await,
                "IDPCommunicationErrorException",
                "{attempt}"
            );
        }
        let mut endless = good();
        endless.duration_seconds = Some(3_601);
        assert_eq!(told(endless).await, "InvalidParameterException");
    }),
);

fn role(name: &str, session: &str) -> pb::AssumeRoleRequest {
    pb::AssumeRoleRequest {
        role_arn: Some(format!("arn:aws:iam::000000000000:role/{name}")),
        role_session_name: Some(session.to_owned()),
        ..pb::AssumeRoleRequest::default()
    }
}

/// Returns the principal that these credentials authenticate as, or `None` if they are invalid.
fn principal_of(controller: &Controller, made: &pb::Credentials) -> Option<Principal> {
    let (id, token) = (made.access_key_id(), Some(made.session_token()));
    let held = controller.api.authenticator().credentials(id, token, controller.clock.unix_ms());
    held.ok().map(|held| held.principal)
}

pub(super) fn another_key() -> String {
    CertificateAuthority::generate("others").expect("generating a key succeeds").key_pem
}

/// A fake OpenID Connect provider that signs its tokens with `key`.
#[derive(Clone)]
struct Provider {
    address: String,
    key: String,
}

impl Provider {
    /// Starts a provider that serves its public key over HTTPS until the test's runtime shuts down.
    async fn start() -> Self {
        let key = another_key();
        let certificate = PROVIDERS.0.issue(&["127.0.0.1".to_owned()]).expect("the CA issues a certificate");
        let listen = bind("127.0.0.1:0".parse().expect("the address is a valid constant"))
            .expect("a loopback port is free");
        let address = listen.local_addr().expect("the listener is bound").to_string();
        let jwk =
            Jwk::from_encoding_key(&signing(&key), Algorithm::ES256).expect("the key is a valid ES256 key");
        let keys = serde_json::json!({ "keys": [jwk] }).to_string();
        let discovery = serde_json::json!({ "jwks_uri": format!("https://{address}/keys") }).to_string();
        let router = axum::Router::new()
            .route("/.well-known/openid-configuration", get(async move || discovery))
            .route("/keys", get(async move || keys));
        let shutdown = Shutdown::new();
        let scope = shutdown.clone();
        shutdown.spawn("provider", OnError::Shutdown, async move {
            serve_as(Protocol::Http1, router.into(), listen, Some(&certificate), &scope).await
        });
        Self { address, key }
    }

    /// Registers the provider in IAM, and creates the role `deploy`, which trusts subjects that match the pattern
    /// `subjects`.
    async fn register(&self, controller: &Controller, subjects: &str) {
        let request = iam::CreateOpenIdConnectProviderRequest {
            url: Some(format!("https://{}", self.address)),
            client_ids: vec!["berth".to_owned()],
            ..Default::default()
        };
        let mut providers = IdentityProvidersClient::new(controller.signed());
        let made = providers
            .create_open_id_connect_provider(request)
            .await
            .expect("CreateOpenIDConnectProvider succeeds")
            .into_inner();
        let trust = serde_json::json!({"Statement": {
            "Effect": "Allow",
            "Action": "sts:AssumeRoleWithWebIdentity",
            "Principal": {"Federated": made.arn()},
            "Condition": {"StringLike": {format!("{}:sub", self.address): subjects}},
        }});
        let request = iam::CreateRoleRequest {
            role_name: Some("deploy".to_owned()),
            assume_role_policy_document: Some(trust.to_string()),
            ..Default::default()
        };
        RolesClient::new(controller.signed()).create_role(request).await.expect("CreateRole succeeds");
    }

    /// Returns an AssumeRoleWithWebIdentity request with a token for `subject` that expires in `seconds`.
    fn assume_role_request(&self, subject: &str, seconds: i64) -> pb::AssumeRoleWithWebIdentityRequest {
        let until = NOW_MS / 1_000 + seconds;
        let claims = serde_json::json!({
            "iss": format!("https://{}", self.address), "sub": subject, "aud": "berth", "exp": until,
        });
        let token = encode(&Header::new(Algorithm::ES256), &claims, &signing(&self.key))
            .expect("signing the token succeeds");
        pb::AssumeRoleWithWebIdentityRequest {
            role_arn: Some("arn:aws:iam::000000000000:role/deploy".to_owned()),
            role_session_name: Some("ci".to_owned()),
            web_identity_token: Some(token),
            ..Default::default()
        }
    }
}

pub(super) fn signing(key_pem: &str) -> EncodingKey {
    let der: String = key_pem.lines().filter(|line| !line.starts_with('-')).collect();
    EncodingKey::from_ec_der(&STANDARD.decode(der).expect("the PEM body is valid base64"))
}
