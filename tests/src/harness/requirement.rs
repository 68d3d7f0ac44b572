//! What a test needs from the machine. A test that cannot run says so, and is counted; under `CI=true` it fails.
//!
//! A kernel and services of the machine are nothing that a setup could bring, so what needs those may be skipped, except
//! on the machine that has them all: `make vm` says that it is one (`BERTH_VM`).

use std::io::Write as _;
use std::path::{Path, PathBuf};
use std::process::Command;

use super::command::output;
use super::engine::Engine;
use super::hosts::Quotas;

/// Whether a container engine answers and the test image is there.
pub fn require_docker() -> bool {
    met("a container engine with the image berth-app:2 (`make images`)", || {
        Engine::local().has_image("berth-app:2")
    })
}

/// Whether this process may make hosts: network, mount and process namespaces with an engine in each.
pub fn require_hosts() -> bool {
    met("root, to make hosts of network namespaces", || {
        let unshare = Command::new("unshare")
            .args(["--net", "--mount", "--pid", "--fork", "--mount-proc", "true"])
            .output();
        unshare.is_ok_and(|output| output.status.success())
    }) && require_docker()
}

/// Whether hosts can have this file system with quotas: [`require_hosts`], and a kernel that knows both and has loop devices.
pub fn require_quotas(file_system: Quotas) -> bool {
    let name = file_system.name();
    require_hosts()
        && met(&format!("mkfs.{name} (`make setup`)"), || {
            output(Command::new(format!("mkfs.{name}")).arg("-V")).is_ok()
        })
        && offered(&format!("a kernel with {name}, its quotas and loop devices"), || mounts(file_system))
}

/// Whether the kernel mounts such a file system, which is gone with the process that tried.
fn mounts(file_system: Quotas) -> bool {
    let Ok(folder) = tempfile::tempdir() else { return false };
    let (name, options) = (file_system.name(), file_system.mount_options());
    let script = format!("truncate -s 512M disk && mkfs.{name} -q disk && mount -o {options} disk .");
    output(Command::new("unshare").args(["--mount", "sh", "-c", &script]).current_dir(&folder)).is_ok()
}

/// Whether packets of hosts can be late and get lost: [`require_hosts`], and a kernel with netem.
pub fn require_netem() -> bool {
    offered("a kernel with netem", || {
        let line = ["--net", "tc", "qdisc", "add", "dev", "lo", "root", "netem", "delay", "1ms"];
        output(Command::new("unshare").args(line)).is_ok()
    }) && require_hosts()
}

/// Whether this machine is an NFS server, and may mount what it serves.
pub fn require_nfs() -> bool {
    offered("an NFS server on this machine (package nfs-kernel-server)", || {
        let threads = std::fs::read_to_string("/proc/fs/nfsd/threads").unwrap_or_default();
        threads.trim().parse().is_ok_and(|threads: u32| threads > 0) && has_module("nfs")
    })
}

/// Whether hosts can have tunnels: [`require_hosts`], and WireGuard in the kernel or as a program.
pub fn require_wireguard() -> bool {
    let answers = |program: &str| output(Command::new(program).arg("--version")).is_ok();
    require_hosts()
        && met("wg, and wireguard-go where the kernel has no WireGuard (`make setup`)", || {
            answers("wg") && (has_module("wireguard") || answers("wireguard-go"))
        })
}

/// Whether the engine has the image `berth-shell:1`, which has a shell. It is made when it is missing.
pub fn require_shell_image() -> bool {
    require_docker()
        && met("an image with a shell (`deploy/images.sh shell`)", || {
            script("images.sh", &["shell"]).is_some()
        })
}

/// The program of an image registry. It is fetched when it is missing.
pub fn require_registry() -> Option<PathBuf> {
    let program = script("fetch.sh", &["docker-registry", "docker-registry"]);
    met("an image registry (`make setup`)", || program.is_some()).then_some(program)?
}

/// SeaweedFS's `weed`, an S3-compatible store. It is installed when it is missing.
pub fn require_seaweed() -> Option<PathBuf> {
    let program = script("conda-program.sh", &["seaweedfs=4.18", "weed"]);
    met("SeaweedFS (`make setup`)", || program.is_some()).then_some(program)?
}

/// OpenSSH's server, which is fetched if it is not installed, and its client.
pub fn require_sshd() -> Option<PathBuf> {
    let installed = Some(PathBuf::from("/usr/sbin/sshd")).filter(|path| path.is_file());
    let sshd = installed.or_else(|| script("fetch.sh", &["openssh-server", "sshd"]));
    let has_client = output(Command::new("ssh").arg("-V")).is_ok();
    met("OpenSSH's client and server (`deploy/setup.sh tests`)", || has_client && sshd.is_some())
        .then_some(sshd)?
}

/// Whether skopeo is installed.
pub fn require_skopeo() -> bool {
    met("skopeo (`deploy/setup.sh tests`)", || output(Command::new("skopeo").arg("--version")).is_ok())
}

/// A shell and the usual programs in one static file. It is fetched when it is missing.
pub fn require_busybox() -> Option<PathBuf> {
    let program = script("fetch.sh", &["busybox-static", "busybox"]);
    met("a static busybox (`make setup`)", || program.is_some()).then_some(program)?
}

/// Chromium, and with it the path of axe-core, which is fetched when it is missing.
pub fn require_browser() -> Option<PathBuf> {
    let is_there = output(Command::new("chromium").arg("--version")).is_ok();
    let axe = is_there.then(|| script("axe.sh", &[])).flatten();
    met("chromium, and axe-core from npm (`make setup`)", || axe.is_some()).then_some(axe)?
}

/// The Python that has the AWS clients of `tests/api/clients/requirements.txt`. They are installed when they are missing.
pub fn require_aws_clients() -> Option<PathBuf> {
    static PYTHON: std::sync::OnceLock<Option<PathBuf>> = std::sync::OnceLock::new();
    let python = PYTHON.get_or_init(|| Some(script("aws-clients.sh", &[])?.join("bin/python")));
    met("the AWS clients (`make setup`)", || python.is_some()).then(|| python.clone())?
}

/// The Python of the gRPC examples and grpcurl, which are installed if missing. The examples also need Go and jq.
pub fn require_grpc_clients() -> Option<(PathBuf, PathBuf)> {
    let install = || {
        output(Command::new("go").arg("version")).ok()?;
        output(Command::new("jq").arg("--version")).ok()?;
        let venv = script("venv.sh", &["grpc-clients", "deploy/examples/grpc/python/requirements.txt"])?;
        Some((venv.join("bin/python"), script("conda-program.sh", &["grpcurl", "grpcurl"])?))
    };
    let clients = install();
    met("Go, jq, grpcurl and grpcio", || clients.is_some()).then_some(clients)?
}

/// OpenTofu, which is installed if missing.
pub fn require_tofu() -> Option<PathBuf> {
    let tofu = script("conda-program.sh", &["opentofu=1.11.5", "tofu"]);
    met("OpenTofu (`make setup`)", || tofu.is_some()).then_some(tofu)?
}

/// Terraform's AWS provider: `BERTH_AWS_PROVIDER`, or else one that is installed if missing.
pub fn require_aws_provider() -> Option<PathBuf> {
    let installed =
        || script("conda-program.sh", &["terraform-provider-aws=6.46.0", "terraform-provider-aws_v*"]);
    let provider = std::env::var_os("BERTH_AWS_PROVIDER").map(PathBuf::from).or_else(installed);
    met("Terraform's AWS provider (`make setup`, or set BERTH_AWS_PROVIDER)", || provider.is_some())
        .then_some(provider)?
}

/// Whether programs can be run with a shifted clock.
pub fn require_faketime() -> bool {
    met("faketime (`deploy/setup.sh tests`)", || {
        output(Command::new("faketime").args(["now", "true"])).is_ok()
    })
}

/// A folder with AWS's session-manager-plugin. It is built when it is missing.
pub fn require_session_plugin() -> Option<PathBuf> {
    let folder = script("go-program.sh", &["session-manager-plugin"]);
    met("AWS's session-manager-plugin (needs Go)", || folder.is_some()).then_some(folder)?
}

/// A program of `deploy/go-program.sh`, such as the ACME server `pebble` or the HTTP/2 checker `h2spec`. It is built when it is missing.
pub fn require_go_program(name: &str) -> Option<PathBuf> {
    let folder = script("go-program.sh", &[name]);
    met(&format!("{name} (needs Go)"), || folder.is_some()).then(|| Some(folder?.join(name)))?
}

/// gVisor's `runsc`, where somebody brought it: building it takes minutes.
pub fn require_runsc() -> Option<PathBuf> {
    let folder = script("go-program.sh", &["runsc", "--if-there"]);
    if folder.is_none() {
        record(&format!("skipped: {} needs gVisor; `deploy/go-program.sh runsc` brings it", test()));
    }
    Some(folder?.join("runsc"))
}

/// The path that a script of `deploy/` prints, once it has brought what is there.
pub(super) fn script(name: &str, arguments: &[&str]) -> Option<PathBuf> {
    let path = Path::new(env!("CARGO_MANIFEST_DIR")).join("../deploy").join(name);
    let printed = output(Command::new(path).args(arguments)).ok()?;
    Some(PathBuf::from(printed.trim()))
}

/// Whether the kernel has a part that may be a module, which is loaded then.
fn has_module(name: &str) -> bool {
    let file_systems = std::fs::read_to_string("/proc/filesystems").unwrap_or_default();
    file_systems.split_whitespace().any(|known| known == name)
        || Path::new("/sys/module").join(name).exists()
        || output(Command::new("modprobe").arg(name)).is_ok()
}

/// What only some machines have.
fn offered(what: &str, check: impl FnOnce() -> bool) -> bool {
    if std::env::var_os("BERTH_VM").is_some() {
        return met(what, check);
    }
    let is_there = check();
    if !is_there {
        record(&format!("skipped: {} needs {what}; `make vm` has it", test()));
    }
    is_there
}

fn test() -> String {
    std::thread::current().name().unwrap_or("a test").to_owned()
}

pub(super) fn met(what: &str, check: impl FnOnce() -> bool) -> bool {
    if check() {
        return true;
    }
    let test = test();
    assert!(
        std::env::var("CI").as_deref() != Ok("true"),
        "{test} may not be skipped under CI; it needs {what}"
    );
    record(&format!("skipped: {test} needs {what}"));
    false
}

/// The run's list of skipped tests, for the closing line of `make test`.
#[expect(clippy::print_stderr, reason = "a skipped test has to be seen")]
fn record(line: &str) {
    eprintln!("{line}");
    let Some(list) = std::env::var_os("BERTH_SKIP_LIST").map(PathBuf::from) else { return };
    let appended = std::fs::OpenOptions::new().create(true).append(true).open(&list);
    if let Err(error) = appended.and_then(|mut file| writeln!(file, "{line}")) {
        eprintln!("cannot write to {}: {error}", list.display());
    }
}
