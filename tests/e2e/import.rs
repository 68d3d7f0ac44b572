//! Tests `berth import` with the real AWS CLI: the imported shop must take and ship orders.

use std::collections::BTreeMap;
use std::net::{SocketAddr, TcpStream};
use std::path::{Path, PathBuf};
use std::process::Stdio;
use std::time::Duration;

use anyhow::{Result, ensure};
use berth_tests::harness::client::{exchange, localhost, read};
use berth_tests::harness::daemon::Daemon;
use berth_tests::harness::fleet::{Fleet, Member};
use berth_tests::harness::software::{POSTGRES, REDIS, SHOP, require_software};
use berth_tests::harness::wait::until;
use berth_tests::harness::{binary, port, require_aws_clients, require_hosts, require_moto};
use tokio::process::Command;

const IMAGES: [&str; 3] = [POSTGRES, REDIS, SHOP];
const SCRIPT: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/api/clients/import_source.py");
const COMPOSE: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/../deploy/examples/shop/compose.yaml");
const DEADLINE: Duration = Duration::from_secs(180);

/// An AWS endpoint with an access key.
struct Source {
    python: PathBuf,
    environment: BTreeMap<String, String>,
}

impl Source {
    fn new(python: &Path, address: &str, region: &str, (id, secret): (&str, &str)) -> Self {
        let url = format!("http://{address}");
        let environment = [
            ("AWS_ENDPOINT_URL", url.as_str()),
            ("AWS_DEFAULT_REGION", region),
            ("AWS_ACCESS_KEY_ID", id),
            ("AWS_SECRET_ACCESS_KEY", secret),
            ("AWS_CONFIG_FILE", "/nonexistent"),
            ("AWS_EC2_METADATA_DISABLED", "true"),
            ("HOME", "/nonexistent"),
        ];
        Self {
            python: python.to_owned(),
            environment: environment.map(|(name, value)| (name.to_owned(), value.to_owned())).into(),
        }
    }

    /// A Berth, as a user who has only the manual's read-only policy.
    async fn of_fleet(python: &Path, fleet: &Fleet) -> Result<Self> {
        let key = fleet.admin_key();
        let mut source = Self::new(
            python,
            &fleet.aws_address(),
            "us-east-1",
            (&key.access_key_id, &key.secret_access_key),
        );
        let reader: BTreeMap<String, String> =
            serde_json::from_slice(&source.run(python, &[SCRIPT, "reader"]).await?)?;
        source.environment.extend(reader);
        Ok(source)
    }

    async fn run(&self, program: &Path, arguments: &[&str]) -> Result<Vec<u8>> {
        let mut command = Command::new(program);
        command
            .args(arguments)
            .env_clear()
            .envs(&self.environment)
            .env("PATH", self.python.with_file_name(""));
        let output = command.kill_on_drop(true).output().await?;
        ensure!(output.status.success(), "{arguments:?}: {}", String::from_utf8_lossy(&output.stderr));
        Ok(output.stdout)
    }

    async fn import(&self, cluster: &str) -> Result<tempfile::TempDir> {
        let (dir, berth) = (tempfile::tempdir()?, binary::path("berth").expect("the CLI is built"));
        self.run(
            &berth,
            &["import", cluster, "--secret-values", "--keep-counts", "--to", &dir.path().to_string_lossy()],
        )
        .await?;
        Ok(dir)
    }
}

async fn start() -> Result<(Fleet, Daemon)> {
    let builder = Fleet::builder().controllers(1).agents(1).on_hosts().limit(Duration::from_secs(1_200));
    let fleet = builder.controller_flag("--task-healthy-after 1s").start().await;
    fleet.load_images(&IMAGES)?;
    let proxy = fleet.start_proxy_on_host(0).await?;
    Ok((fleet, proxy))
}

async fn apply_twice_and_order(fleet: &Fleet, dir: &Path) -> Result<()> {
    let dir = dir.display().to_string();
    fleet.berth(&["apply", "-f", &dir]).await?;
    let plan = fleet.berth(&["apply", "-f", &dir]).await?;
    ensure!(plan.lines().all(|line| line.starts_with("= ")), "{plan}");
    let balancer = SocketAddr::new(fleet.address(Member::Agent(0)).parse()?, 8000);
    until("an order is shipped", DEADLINE, async || {
        exchange(balancer, ("PUT", "/orders/4711"), &mut None)?;
        ensure!(read(balancer, "/shipped", &mut None)?.contains("4711"));
        Ok(())
    })
    .await;
    Ok(())
}

/// Imports the shop from one Berth, and runs it on a new one.
async fn move_on(python: &Path, (first, proxy): (Fleet, Daemon)) -> Result<()> {
    let dir = Source::of_fleet(python, &first).await?.import("default").await?;
    drop(proxy);
    first.finish().await;
    let (second, proxy) = Box::pin(start()).await?;
    apply_twice_and_order(&second, dir.path()).await?;
    drop(proxy);
    second.finish().await;
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn the_shop_moves_from_moto_to_berth_and_on_to_a_second_berth() -> Result<()> {
    let Some((python, moto)) = require_aws_clients().zip(require_moto()) else { return Ok(()) };
    if !require_hosts() || !require_software(&IMAGES) {
        return Ok(());
    }
    let (first, address) = (Box::pin(start()).await?, localhost(port::reserve()?));
    let mut command = Command::new(moto);
    command
        .args(["--host", "127.0.0.1", "--port", &address.port().to_string()])
        .env("MOTO_ACM_VALIDATION_WAIT", "0");
    let _moto = command.stdout(Stdio::null()).stderr(Stdio::null()).kill_on_drop(true).spawn()?;
    until("moto listens", DEADLINE, async || Ok(TcpStream::connect(address).map(drop)?)).await;
    let source = Source::new(&python, &address.to_string(), "eu-west-1", ("moto", "moto"));
    source.run(&python, &[SCRIPT, "1"]).await?;
    apply_twice_and_order(&first.0, source.import("shop").await?.path()).await?;
    Box::pin(move_on(&python, first)).await
}

#[tokio::test(flavor = "multi_thread")]
async fn the_services_of_a_compose_project_still_find_each_other() -> Result<()> {
    let Some(python) = require_aws_clients() else { return Ok(()) };
    if !require_hosts() || !require_software(&IMAGES) {
        return Ok(());
    }
    let first = Box::pin(start()).await?;
    let mut apply = first.0.berth_command(&["apply", "-f", COMPOSE])?;
    let output = apply.env("DB_PASSWORD", "hunter2").env("START_SECONDS", "0").output().await?;
    ensure!(output.status.success(), "{output:?}");
    Box::pin(move_on(&python, first)).await
}
