//! Tests of key renewal against a fake controller that loses responses and is restored from backups.

use std::future::ready;

use parking_lot::Mutex;
use tonic::Request;
use tonic::service::Interceptor as _;

use super::*;
use crate::tls::CertificateAuthority;
use crate::token::{bearer, verify_host};

struct Controller {
    public_key: Vec<u8>,
    is_due: bool,
    loses_response: bool,
    ca: (String, u64),
}

struct World {
    directory: tempfile::TempDir,
    controller: Mutex<Controller>,
}

impl World {
    fn new() -> Self {
        let (directory, key) = (tempfile::tempdir().unwrap(), HostKey::generate(&Entropy::seeded(1)));
        let ca_pem = CertificateAuthority::generate("berth").unwrap().certificate_pem;
        let controller = Controller {
            public_key: key.public_key(),
            is_due: false,
            loses_response: false,
            ca: (ca_pem.clone(), 0),
        };
        let identity =
            HostIdentity { cluster_id: "1".into(), ca_pem, host_id: "host-1".into(), private_key: key };
        identity.write(Component::Agent, &directory.path().join("agent.json")).unwrap();
        Self { directory, controller: Mutex::new(controller) }
    }

    fn start(&self) -> Credential {
        let path = self.directory.path();
        Credential::open(Component::Agent, &path.join("agent.json"), &path.join("data"), Clock::system())
            .unwrap()
    }

    fn accepts(&self, mut signer: Signer) -> bool {
        let request = signer.call(Request::new(())).unwrap();
        let token = bearer(request.metadata()).unwrap();
        verify_host(token, &self.controller.lock().public_key, Clock::system().unix_ms()).is_ok()
    }

    fn respond(&self, signer: Signer, new_public_key: Vec<u8>) -> Result<RefreshResponse, Status> {
        if !self.accepts(signer) {
            return Err(Status::unauthenticated("wrong key"));
        }
        let mut controller = self.controller.lock();
        if !new_public_key.is_empty() {
            (controller.public_key, controller.is_due) = (new_public_key, false);
            if std::mem::take(&mut controller.loses_response) {
                return Err(Status::unavailable("lost"));
            }
        }
        let (ca_pem, ca_version) = controller.ca.clone();
        Ok(RefreshResponse {
            ca_pem,
            ca_version,
            renew_in_ms: Some(if controller.is_due { 0 } else { 60_000 }),
        })
    }

    async fn refresh(&self, credential: &mut Credential) -> Result<Duration, Status> {
        credential.refresh(|signer, key| ready(self.respond(signer, key))).await
    }

    async fn renew(&self, credential: &mut Credential) -> Vec<u8> {
        self.controller.lock().is_due = true;
        self.refresh(credential).await.unwrap();
        self.controller.lock().public_key.clone()
    }
}

#[tokio::test(start_paused = true)]
async fn a_renewed_key_is_used_at_once_and_after_a_restart() {
    let world = World::new();
    let (mut credential, first) = (world.start(), world.controller.lock().public_key.clone());
    let signer = credential.signer();
    assert_ne!(world.renew(&mut credential).await, first);
    assert!(world.accepts(signer) && world.accepts(world.start().signer()));
}

#[tokio::test(start_paused = true)]
async fn no_key_is_lost_after_a_lost_response_and_a_crash() {
    let world = World::new();
    world.controller.lock().is_due = true;
    world.controller.lock().loses_response = true;
    world.refresh(&mut world.start()).await.unwrap_err();
    let mut restarted = world.start();
    world.refresh(&mut restarted).await.unwrap();
    assert!(world.accepts(restarted.signer()));
}

#[tokio::test(start_paused = true)]
async fn older_key_is_used_after_a_restore_but_an_unknown_key_fails() {
    let world = World::new();
    let mut credential = world.start();
    let mut backups = vec![world.controller.lock().public_key.clone()];
    for _ in 0..3 {
        backups.push(world.renew(&mut credential).await);
    }
    for backup in backups {
        world.controller.lock().public_key = backup;
        world.refresh(&mut credential).await.unwrap();
        assert!(world.accepts(credential.signer()));
    }
    world.controller.lock().public_key = vec![1; 32];
    assert_eq!(world.refresh(&mut credential).await.unwrap_err().code(), Code::Unauthenticated);
}

#[tokio::test(start_paused = true)]
async fn an_outdated_controller_does_not_bring_back_an_old_ca() {
    let world = World::new();
    let (mut credential, old) = (world.start(), world.controller.lock().ca.0.clone());
    let new = CertificateAuthority::generate("berth 1").unwrap().certificate_pem;
    for ca in [(new.clone(), 2), (old + &new, 1)] {
        world.controller.lock().ca = ca;
        world.refresh(&mut credential).await.unwrap();
        assert_eq!(world.start().stored.ca_pem, new);
    }
}

#[tokio::test(start_paused = true)]
async fn a_renewed_key_survives_damage_to_either_copy() {
    let world = World::new();
    world.renew(&mut world.start()).await;
    let path = world.directory.path().join("data/agent-credential.json");
    for copy in [path.clone(), path.with_added_extension("copy")] {
        let mut bytes = std::fs::read(&copy).unwrap();
        let middle = bytes.len() / 2;
        bytes[middle] ^= 1;
        std::fs::write(&copy, bytes).unwrap();
        let credential = world.start();
        assert!(world.accepts(credential.signer()), "{copy:?}");
        let maintained = credential.maintain(|_call| ready(Err(Status::unavailable("no controller"))));
        timeout(Duration::from_secs(1), maintained).await.unwrap_err();
        assert!(copy.with_added_extension("damaged").exists() && !stored::needs_repair(&path), "{copy:?}");
    }
}
