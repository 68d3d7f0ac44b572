//! Measures a restore of 2 GiB from a bucket that is 50 ms away, beside restic.

use std::fs;
use std::io;
use std::net::SocketAddr;
use std::path::Path;
use std::process::Command;
use std::time::Duration;

use anyhow::Result;
use berth_process::shutdown::{OnError, Shutdown};
use berth_tests::harness::command::output;
use berth_tests::harness::fleet::Fleet;
use berth_tests::harness::seaweed::{BUCKET, KEY, Seaweed};
use serde_json::json;
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::net::tcp::{OwnedReadHalf, OwnedWriteHalf};
use tokio::net::{TcpListener, TcpStream};
use tokio::sync::mpsc;
use tokio::time::{Instant, sleep_until};

use super::{FILL, LIMIT, report, serve};

const ROUND_TRIP: Duration = Duration::from_millis(50);
/// A connection has up to 4 MiB in flight, which is the limit of Linux's send buffer.
const CHUNK_BYTES: usize = 64 << 10;
const CHUNKS_IN_FLIGHT: usize = 64;

pub(super) async fn measure(weed: &Path) -> Result<()> {
    let store = Seaweed::spawn(weed)?;
    store.ready().await?;
    let link = Shutdown::new();
    let bucket = format!("http://{}/{BUCKET}", relay(&link, store.address()).await?);
    let fleet = Fleet::builder().controllers(1).agents(1).limit(LIMIT).start().await;
    let files = fleet.scratch("files");
    let shell = |line: &str| {
        let mut command = Command::new("sh");
        command.envs([("AWS_ACCESS_KEY_ID", KEY.0), ("AWS_SECRET_ACCESS_KEY", KEY.1)]);
        command.envs([("RESTIC_PASSWORD", "bench"), ("RESTIC_REPOSITORY", &format!("s3:{bucket}/restic"))]);
        output(command.current_dir(&files).args(["-ec", line]))
    };
    fs::create_dir(&files)?;
    shell(&format!("for n in $(seq 32); {FILL}; restic init; restic backup --no-cache --quiet ."))?;
    let credentials = store.credentials().display().to_string();
    fleet
        .berth(&["backup", "enable", &format!("{bucket}/berth"), "--store-credentials", &credentials])
        .await?;
    serve(&fleet, "files", json!({"name": "files", "host": {"sourcePath": files}}), &["sleep", "9999"])
        .await?;
    fleet.berth(&["backup", "run", "files"]).await?;

    for _ in 0..5 {
        shell("sync")?;
        let start = Instant::now();
        fleet.berth(&["backup", "restore", "files", "--as", "berth-bench-restored"]).await?;
        let ours = start.elapsed();
        fleet.berth(&["volume", "delete", "berth-bench-restored"]).await?;
        shell("sync")?;
        let start = Instant::now();
        // Berth's restore also ends with the data on the disk.
        shell("restic restore latest --no-cache --quiet --target ../restored; sync")?;
        let theirs = start.elapsed();
        shell("rm -r ../restored")?;
        let ratio = ours.div_duration_f64(theirs);
        report("restore: 2 GiB from 50 ms away", &format!("{ours:.1?}, restic {theirs:.1?}, {ratio:.2}x"));
    }
    link.trigger();
    Ok(())
}

/// Returns an address that leads to `target` with the delay of a long link. Not every kernel has netem.
async fn relay(scope: &Shutdown, target: SocketAddr) -> io::Result<SocketAddr> {
    let (listener, connections) = (TcpListener::bind("127.0.0.1:0").await?, scope.clone());
    let address = listener.local_addr()?;
    scope.spawn::<_, io::Error>("relay", OnError::Log, async move {
        while let Some(accepted) = connections.token().run_until_cancelled(listener.accept()).await {
            connections.spawn("connection", OnError::Log, connect(accepted?.0, target));
        }
        Ok(())
    });
    Ok(address)
}

async fn connect(client: TcpStream, target: SocketAddr) -> io::Result<()> {
    // The handshake takes a round trip.
    sleep_until(Instant::now() + ROUND_TRIP).await;
    let server = TcpStream::connect(target).await?;
    client.set_nodelay(true).and_then(|()| server.set_nodelay(true))?;
    let ((requests, to_client), (responses, to_server)) = (client.into_split(), server.into_split());
    tokio::try_join!(delay(requests, to_server), delay(responses, to_client)).map(drop)
}

async fn delay(mut from: OwnedReadHalf, mut to: OwnedWriteHalf) -> io::Result<()> {
    let (sender, mut in_flight) = mpsc::channel(CHUNKS_IN_FLIGHT);
    let read = async move {
        loop {
            let mut chunk = Vec::with_capacity(CHUNK_BYTES);
            let length = from.read_buf(&mut chunk).await?;
            if length == 0 || sender.send((Instant::now() + ROUND_TRIP / 2, chunk)).await.is_err() {
                return Ok(());
            }
        }
    };
    let write = async move {
        while let Some((arrival, chunk)) = in_flight.recv().await {
            sleep_until(arrival).await;
            to.write_all(&chunk).await?;
        }
        to.shutdown().await
    };
    tokio::try_join!(read, write).map(drop)
}
