//! Tests against a stand-in for Docker, which can play versions and image stores that the test machine lacks.

use std::collections::HashMap;
use std::sync::Arc;

use axum::http::{Method, StatusCode, Uri};
use berth_process::clock::Clock;
use berth_process::entropy::Entropy;
use berth_proto::ecs::v1 as ecs;
use bytes::Bytes;
use parking_lot::Mutex;
use serde_json::{Value, json};
use tokio::net::UnixListener;

use super::Docker;
use crate::ledger::{Ledger, memory};
use crate::runtime::{ContainerSpec, Error, Runtime as _};
use crate::task::hooks::image::{Images, PullBehavior};

/// The state of the stand-in.
#[derive(Default)]
struct Daemon {
    /// The lowest and the highest minor version of its API.
    minors: (usize, usize),
    /// Its socket, which also plays that of containerd.
    socket: String,
    /// The descriptions of images and containers, by path.
    objects: HashMap<&'static str, Value>,
    can_pull: bool,
    pulls: usize,
    default_ulimits: Value,
    /// The body of the latest request to create a container.
    created: Value,
}

impl Daemon {
    fn respond(&mut self, method: &Method, path: &str, body: &[u8]) -> (StatusCode, String) {
        let (least, most) = self.minors;
        let error = |status: StatusCode, message: &str| (status, json!({"message": message}).to_string());
        let versioned = path.strip_prefix("/v1.").and_then(|rest| rest.split_once('/'));
        let path = match versioned {
            Some((minor, _)) if !(least..=most).contains(&minor.parse::<usize>().unwrap()) => {
                return error(StatusCode::BAD_REQUEST, &format!("client version 1.{minor} is too old"));
            }
            Some((_, path)) => path,
            None => &path[1..],
        };
        let found = match path {
            _ if *method == Method::DELETE => return error(StatusCode::NOT_FOUND, "No such container"),
            "version" => json!({"ApiVersion": format!("1.{most}")}),
            "info" => json!({
                "ServerVersion": most.to_string(),
                "LiveRestoreEnabled": most > 41,
                "Containerd": {"Address": self.socket},
            }),
            "containers/c/stats" => return error(StatusCode::INTERNAL_SERVER_ERROR, "Link not found"),
            "containers/json" => json!([]),
            "containers/berth-limits-i/json" => json!({"HostConfig": {"Ulimits": self.default_ulimits}}),
            "containers/create" => {
                self.created = serde_json::from_slice(body).unwrap();
                json!({"Id": "c", "Warnings": []})
            }
            "images/create" if self.can_pull => {
                self.pulls += 1;
                json!({"status": "Pull complete"})
            }
            _ => match self.objects.get(path) {
                Some(object) => object.clone(),
                None => return error(StatusCode::NOT_FOUND, "not found"),
            },
        };
        (StatusCode::OK, format!("{found}\n"))
    }
}

/// Runs `test` with a runtime that is connected to a stand-in with these API versions.
async fn with_daemon(minors: (usize, usize), test: impl AsyncFnOnce(Arc<Docker>, Arc<Mutex<Daemon>>)) {
    let dir = tempfile::tempdir().unwrap();
    let socket = dir.path().join("docker.sock").display().to_string();
    let listener = UnixListener::bind(&socket).unwrap();
    let docker = Arc::new(Docker::new(format!("unix://{socket}"), "i", Clock::system()));
    let daemon = Arc::new(Mutex::new(Daemon { minors, socket, ..Daemon::default() }));
    let shared = daemon.clone();
    let router: axum::Router = axum::Router::new().fallback(move |method: Method, uri: Uri, body: Bytes| {
        std::future::ready(shared.lock().respond(&method, uri.path(), &body))
    });
    // Neither branch is resumed after the other has ended.
    tokio::select! {
        served = axum::serve(listener, router).into_future() => panic!("the stand-in ended: {served:?}"),
        () = Box::pin(test(docker, daemon)) => {}
    }
}

#[tokio::test]
async fn an_upgraded_docker_is_used_without_a_restart_of_the_agent() {
    with_daemon((12, 41), async |docker: Arc<Docker>, daemon: Arc<Mutex<Daemon>>| {
        assert_eq!(docker.host().await.unwrap().live_restore, Some(false));
        daemon.lock().minors = (44, 52);
        // Another test's rejection may already have caused a new negotiation.
        if let Err(error) = docker.list().await {
            assert!(matches!(&error, Error::Unavailable(text) if text.contains("too old")), "{error}");
        }
        docker.probe().await.unwrap();
        let host = docker.observed_host().unwrap();
        assert_eq!((host.version.as_str(), host.live_restore), ("52", Some(true)));
    })
    .await;
}

/// Returns the images of an agent that has just started with this store.
async fn restarted(behavior: PullBehavior, docker: &Arc<Docker>, store: &memory::MemoryStore) -> Arc<Images> {
    let opened = Ledger::open(Box::new(store.clone()), Arc::default(), &Entropy::seeded(1)).await;
    let (ledger, restored) = opened.unwrap();
    Images::new(behavior, 1, docker.clone(), Arc::new(ledger), Clock::system(), restored.images)
}

#[tokio::test]
async fn once_does_not_pull_again_after_a_restart() {
    with_daemon((24, 52), async |docker: Arc<Docker>, daemon: Arc<Mutex<Daemon>>| {
        let store = memory::MemoryStore::default();
        daemon.lock().objects.insert("images/web/json", json!({"Id": "sha256:a"}));
        daemon.lock().can_pull = true;
        for _ in 0..2 {
            restarted(PullBehavior::Once, &docker, &store).await.ensure("web", None).await.unwrap();
        }
        assert_eq!(daemon.lock().pulls, 1);
    })
    .await;
}

#[tokio::test]
async fn only_an_image_from_a_registry_has_a_digest() {
    with_daemon((24, 52), async |docker: Arc<Docker>, daemon: Arc<Mutex<Daemon>>| {
        let store = memory::MemoryStore::default();
        // Each row has the image's id, its repository digest, whether the registry responds, and the reported digest.
        for (id, named, can_pull, expected) in [
            ("sha256:a", "r.test/web@sha256:a", true, "sha256:a"),
            ("sha256:a", "r.test/web@sha256:a", false, "sha256:a"),
            // The tag was built again on a host with the containerd image store.
            ("sha256:b", "r.test/web@sha256:b", false, ""),
            // The classic store records a digest only for a pull or a push.
            ("sha256:c", "r.test/web@sha256:d", false, "sha256:d"),
            ("sha256:c", "r.test/other@sha256:d", false, ""),
        ] {
            daemon.lock().objects.insert("images/r.test/web/json", json!({"Id": id, "RepoDigests": [named]}));
            daemon.lock().can_pull = can_pull;
            let images = restarted(PullBehavior::Default, &docker, &store).await;
            assert_eq!(images.ensure("r.test/web", None).await.unwrap().digest, expected, "{id} {named}");
        }
    })
    .await;
}

#[tokio::test]
async fn missing_stats_are_an_error_only_while_the_container_runs() {
    with_daemon((24, 52), async |docker: Arc<Docker>, daemon: Arc<Mutex<Daemon>>| {
        let failure = Error::Rejected("Error response from daemon: Link not found".to_owned());
        // As with a Docker on another host, this process is not in the container's cgroup.
        for (pid, expected) in [(std::process::id(), Err(failure)), (0, Ok(None))] {
            daemon.lock().objects.insert("containers/c/json", json!({"State": {"Pid": pid}}));
            assert_eq!(docker.stats("c").await, expected);
        }
    })
    .await;
}

/// Docker 20.10 sends null for what an image lacks.
fn listed_image(id: &str, tags: Option<&[&str]>) -> Value {
    json!({
        "Id": id, "Size": 62, "SharedSize": -1, "Containers": -1, "Created": 0, "ParentId": "",
        "RepoTags": tags, "RepoDigests": null, "Labels": null,
    })
}

#[tokio::test]
async fn an_image_that_docker_describes_without_layers_is_found() {
    with_daemon((24, 51), async |docker: Arc<Docker>, daemon: Arc<Mutex<Daemon>>| {
        let listed =
            [listed_image("sha256:a", Some(&["web:1"])), listed_image("sha256:b", Some(&["web:latest"]))];
        daemon.lock().objects.insert("images/json", json!(listed));
        for path in
            ["images/docker.io/library/web/json", "images/web:1@sha256:b/json", "images/sha256:b/json"]
        {
            daemon.lock().objects.insert(path, json!({"RootFS": {}}));
            let reference = path.trim_start_matches("images/").trim_end_matches("/json");
            let found = docker.image(reference).await.unwrap().unwrap();
            assert_eq!([found.id, found.digest], ["sha256:b"; 2], "{reference}");
        }
    })
    .await;
}

#[tokio::test]
async fn the_size_of_an_image_is_that_of_the_image_list() {
    with_daemon((24, 52), async |docker: Arc<Docker>, daemon: Arc<Mutex<Daemon>>| {
        daemon.lock().objects.insert("images/json", json!([listed_image("sha256:a", None)]));
        assert_eq!(docker.image_sizes().await.unwrap()["sha256:a"], 62);
    })
    .await;
}

fn container() -> ContainerSpec {
    let control =
        |name: &str| ecs::SystemControl { namespace: Some(name.to_owned()), value: Some("1".to_owned()) };
    let definition = ecs::ContainerDefinition {
        image: Some("web".to_owned()),
        environment: vec![ecs::KeyValuePair {
            name: Some("MY_DB_NAME".to_owned()),
            value: Some("own".to_owned()),
        }],
        system_controls: vec![
            control("net.ipv4.conf.eth0.rp_filter"),
            control("net.ipv4.conf.all.rp_filter"),
        ],
        ..Default::default()
    };
    ContainerSpec { name: "app".to_owned(), definition, ..Default::default() }
}

#[tokio::test]
async fn interface_sysctls_and_link_variables_suit_the_version_of_docker() {
    for minor in [41, 52] {
        with_daemon((24, minor), async |docker: Arc<Docker>, daemon: Arc<Mutex<Daemon>>| {
            let linked = json!({
                "Config": {"ExposedPorts": {"53/udp": {}, "5432/tcp": {}}, "Env": ["USER=shop", "PATH=/bin"]},
                "NetworkSettings": {"Networks": {"bridge": {"IPAddress": "172.17.0.2"}}},
            });
            daemon.lock().objects.insert("containers/db/json", linked);
            docker
                .create(&ContainerSpec { links: vec!["db:my-db".to_owned()], ..container() })
                .await
                .unwrap();
            let created = daemon.lock().created.clone();
            let options = &created["NetworkingConfig"]["EndpointsConfig"]["bridge"]["DriverOpts"];
            let kept = created["HostConfig"]["Sysctls"].as_object().unwrap().len();
            let environment = created["Env"].as_array().unwrap();
            if minor == 41 {
                assert_eq!((kept, options, environment.len()), (2, &Value::Null, 1));
                return;
            }
            assert_eq!(kept, 1);
            assert_eq!(options["com.docker.network.endpoint.sysctls"], "net.ipv4.conf.IFNAME.rp_filter=1");
            assert_eq!(environment.len(), 11, "{environment:?}");
            for variable in [
                "MY_DB_NAME=own",
                "MY_DB_PORT=tcp://172.17.0.2:5432",
                "MY_DB_PORT_53_UDP_PORT=53",
                "MY_DB_ENV_USER=shop",
            ] {
                assert!(environment.contains(&json!(variable)), "{variable}: {environment:?}");
            }
        })
        .await;
    }
}

#[tokio::test]
async fn containers_get_the_hard_limit_of_containerd_unless_docker_has_a_default() {
    with_daemon((24, 52), async |docker: Arc<Docker>, daemon: Arc<Mutex<Daemon>>| {
        let ulimits = || daemon.lock().created["HostConfig"]["Ulimits"].clone();
        let hard = rustix::process::getrlimit(rustix::process::Resource::Nofile).maximum.unwrap();
        docker.create(&container()).await.unwrap();
        assert_eq!(ulimits(), json!([{"Name": "nofile", "Soft": hard, "Hard": hard}]));

        daemon.lock().default_ulimits = json!([{"Name": "nofile", "Soft": 7, "Hard": 7}]);
        docker.open_files.forget();
        docker.create(&container()).await.unwrap();
        assert_eq!(ulimits(), json!([]));
    })
    .await;
}
