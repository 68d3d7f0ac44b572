//! The principal of a call: the authenticated identity, and the checks that its credential is still valid.

use std::net::IpAddr;
use std::sync::Arc;

use berth_process::net::Encrypted;
use berth_state::state::{Installation, View};
use berth_types::access::role_name;
use berth_types::core::arn::Scope;
use berth_types::core::id::Region;
use berth_types::core::time::Timestamp;
use berth_types::iam::access_key::{AccessKey, KeyStatus, Role};
use http::{Extensions, HeaderMap};
use serde::{Deserialize, Serialize};
use tonic::transport::server::TcpConnectInfo;

use super::login::role::Login;
use super::session::{Claims, RoleSession};
use crate::api::error::{Error, Unauthenticated};

/// The authenticated caller of a request.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Principal {
    /// The id of the caller's access key, or of the key that created the caller's session. If no key created the
    /// session, this is the ARN of the session's role.
    pub access_key_id: Arc<str>,
    /// The credential type. An assumed-role session is a `User`, unless it is an administrator's login.
    pub role: Role,
    /// The calling task, if the caller is a task.
    pub task: Option<Arc<TaskRole>>,
    /// The ARN of the IAM user that owns the key.
    pub user: Option<Arc<str>>,
    /// The claims of the session token, if the caller has temporary credentials.
    pub(crate) temporary: Option<Arc<Claims>>,
    /// The connection on which the call arrived.
    pub origin: Origin,
    /// The condition keys that come from the headers and the signature of the HTTP request.
    pub(crate) http_keys: Vec<(&'static str, String)>,
    /// The service that makes this call on the principal's behalf.
    pub(crate) called_via: Option<&'static str>,
    /// Whether the access key is stored in the replicated state.
    pub(crate) is_stored: bool,
}

/// A task that calls with the credentials of its role.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct TaskRole {
    pub role_arn: String,
    pub task_id: String,
    /// The task's region. `None` is the installation's home region.
    #[serde(default)]
    pub region: Option<String>,
    /// The name of the task's cluster.
    pub cluster: String,
}

/// The connection on which a call arrived. Headers such as `X-Forwarded-For` are ignored, because any client can send
/// them.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Origin {
    /// The address of the client.
    pub ip: Option<IpAddr>,
    /// Whether the connection uses TLS.
    pub is_secure: bool,
}

// === impl Origin ===

impl Origin {
    /// Reads the origin from a request's extensions.
    pub(crate) fn of(extensions: &Extensions) -> Self {
        let address = extensions.get::<TcpConnectInfo>().and_then(TcpConnectInfo::remote_addr);
        Self { ip: address.map(|address| address.ip()), is_secure: extensions.get::<Encrypted>().is_some() }
    }
}

// === impl Principal ===

impl Principal {
    /// Returns the principal for an access key id.
    pub fn of_key(id: impl Into<Arc<str>>, role: Role) -> Self {
        Self {
            access_key_id: id.into(),
            role,
            task: None,
            user: None,
            temporary: None,
            origin: Origin::default(),
            http_keys: Vec::new(),
            called_via: None,
            is_stored: false,
        }
    }

    /// Returns the principal for a task. Its calls count against the rate limit of its role.
    pub fn of_task(task: TaskRole) -> Self {
        let principal = Self::of_key(task.role_arn.as_str(), Role::Task);
        Self { task: Some(Arc::new(task)), ..principal }
    }

    /// Returns the principal for an access key that is stored in the state.
    pub(super) fn of_stored(key: &AccessKey, view: &Installation) -> Self {
        let user = key.user.as_deref().and_then(|name| view.user(name));
        let user = user.map(|user| view.user_arn(user).into());
        Self { user, is_stored: true, ..Self::of_key(key.id.as_str(), key.role) }
    }

    /// Returns the principal for temporary credentials. Fails if they have expired, or if their key, task or role is no
    /// longer valid.
    pub(super) fn of_claims(claims: Arc<Claims>, view: &View, now: Timestamp) -> Result<Self, Error> {
        check_claims(&claims, view, now)?;
        let key = view.access_key(&claims.parent);
        let principal = match (&claims.assumed, &claims.task, key) {
            (Some(_), _, Some(key)) => Self::of_key(key.id.as_str(), Role::User),
            // Each person has their own rate limit.
            (Some(assumed), _, None) if claims.login.is_some() => {
                let name = claims.login.as_ref().map_or("", |login| login.name.as_str());
                let id = format!("{}/{name}", view.scope().role("/", &assumed.role));
                Self::of_key(id, if assumed.is_administrator { Role::Admin } else { Role::User })
            }
            (Some(assumed), _, None) => {
                let arn = view.role(&assumed.role).map(|role| view.role_arn(role));
                Self::of_key(arn.ok_or(Unauthenticated::SessionExpired)?, Role::User)
            }
            (None, Some(task), _) => Self::of_task(task.clone()),
            (None, None, Some(key)) => Self::of_stored(key, view),
            (None, None, None) => return Err(Unauthenticated::SessionExpired.into()),
        };
        Ok(Self { temporary: Some(claims), ..principal })
    }

    /// Returns this principal with its origin set from a request's extensions.
    #[must_use]
    pub(crate) fn with_origin(self, extensions: &Extensions) -> Self {
        Self { origin: Origin::of(extensions), ..self }
    }

    /// Returns this principal with the condition keys of a request's headers.
    #[must_use]
    pub(crate) fn with_headers(self, headers: &HeaderMap) -> Self {
        let keys = [("aws:UserAgent", "user-agent"), ("aws:referer", "referer")].into_iter();
        let text = |name: &str| Some(String::from_utf8_lossy(headers.get(name)?.as_bytes()).into_owned());
        Self { http_keys: keys.filter_map(|(key, name)| Some((key, text(name)?))).collect(), ..self }
    }

    /// Fails if the principal's credential has been revoked or has expired.
    pub(crate) fn check_current(&self, view: &View, now: Timestamp) -> Result<(), Error> {
        match (&self.temporary, &self.task) {
            (Some(claims), _) => check_claims(claims, view, now),
            (None, Some(task)) => check_running(task, view),
            (None, None) => usable_key(&self.access_key_id, view, now).map(drop),
        }
    }

    /// Fails if the principal's key or login is revoked in `view`, which may be newer than the state used for
    /// authentication.
    pub(crate) fn check_not_revoked(&self, view: &Installation) -> Result<(), Error> {
        let is_active = |key: &AccessKey| key.status == KeyStatus::Active;
        if self.is_stored && !view.access_key(&self.access_key_id).is_some_and(is_active) {
            return Err(Unauthenticated::UnknownKey(self.access_key_id.to_string()).into());
        }
        if self.login().is_some_and(|login| !login.is_current(view, Timestamp::default())) {
            return Err(Unauthenticated::SessionExpired.into());
        }
        Ok(())
    }

    /// Returns the claims for a token that acts as this principal until `until`, or until the principal's own session
    /// ends if that is earlier.
    pub(crate) fn claims_until(&self, until: Timestamp) -> Claims {
        let until_unix_ms = until.unix_ms();
        match (self.temporary.as_deref(), self.task.as_deref()) {
            (Some(own), _) => Claims { until_unix_ms: own.until_unix_ms.min(until_unix_ms), ..own.clone() },
            (None, Some(task)) => Claims { task: Some(task.clone()), until_unix_ms, ..Claims::default() },
            (None, None) => {
                Claims { parent: self.access_key_id.to_string(), until_unix_ms, ..Claims::default() }
            }
        }
    }

    /// Returns the role session, if the principal assumed a role with STS.
    pub(crate) fn assumed(&self) -> Option<&RoleSession> {
        self.temporary.as_ref()?.assumed.as_ref()
    }

    /// Returns the login, if the principal is a person who logged in with the identity provider.
    pub(crate) fn login(&self) -> Option<&Login> {
        self.temporary.as_ref()?.login.as_ref()
    }

    /// Returns the role name and the session name, if the principal is an assumed-role session or a task.
    pub fn role_session(&self) -> Option<(&str, &str)> {
        let assumed = self.assumed().map(|assumed| (assumed.role.as_str(), assumed.session.as_str()));
        assumed.or_else(|| self.task.as_ref().map(|task| (role_name(&task.role_arn), task.task_id.as_str())))
    }

    /// Returns the ARN that identifies the principal in resources that it creates, such as the `registeredBy` of a task
    /// definition.
    pub fn arn(&self, scope: &Scope) -> String {
        let (partition, account) = (&scope.partition, &scope.account);
        match (self.role_session(), &self.user) {
            (Some((role, session)), _) => {
                format!("arn:{partition}:sts::{account}:assumed-role/{role}/{session}")
            }
            (None, Some(user)) => user.to_string(),
            (None, None) => format!("arn:{partition}:iam::{account}:user/{}", self.access_key_id),
        }
    }
}

/// Returns the access key with this id, if it is active and has not expired.
pub(super) fn usable_key<'a>(
    id: &str,
    view: &'a Installation,
    now: Timestamp,
) -> Result<&'a AccessKey, Error> {
    let key = view.access_key(id).filter(|key| key.is_usable(now));
    key.ok_or_else(|| Unauthenticated::UnknownKey(id.to_owned()).into())
}

/// Checks that a session has not expired, and that its role and the key or task that created it are still valid.
fn check_claims(claims: &Claims, view: &View, now: Timestamp) -> Result<(), Error> {
    if now.unix_ms() >= claims.until_unix_ms
        || claims.login.as_ref().is_some_and(|it| !it.is_current(view, now))
    {
        return Err(Unauthenticated::SessionExpired.into());
    }
    if !claims.parent.is_empty() {
        usable_key(&claims.parent, view, now)?;
    }
    if let Some(task) = &claims.task {
        check_running(task, view)?;
    }
    if let Some(RoleSession { role, role_id: Some(id), .. }) = &claims.assumed
        && view.role(role).is_none_or(|role| role.id != *id)
    {
        return Err(Unauthenticated::SessionExpired.into());
    }
    Ok(())
}

fn check_running(task: &TaskRole, view: &View) -> Result<(), Error> {
    let region = view.in_region(task.region.as_deref().map(Region::new).as_ref());
    let found = task.task_id.parse().ok().and_then(|id| region.task(id));
    let found = found.filter(|it| !region.quarantine().is_quarantined(it.id));
    // A revoked host still holds the credentials of its tasks, so revoking the host invalidates them too.
    let is_running = found.is_some_and(|it| !it.is_stopped() && !view.hosts().is_revoked(it.instance));
    if is_running { Ok(()) } else { Err(Unauthenticated::SessionExpired.into()) }
}
