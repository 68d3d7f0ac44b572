//! Checks that the machine has what a test requires. A test that cannot run is reported and counted as skipped, or
//! fails under `CI=true`.
//!
//! Setup scripts cannot install kernel features or system services, so tests that need those may be skipped even in CI.
//! The exception is the virtual machine of `make vm`, which has them all and sets `BERTH_VM`.

use std::io::Write as _;
use std::path::{Path, PathBuf};
use std::process::Command;

use super::command::output;
use super::engine::Engine;
use super::hosts::Quotas;

/// Returns whether Docker responds and has the test image.
pub fn require_docker() -> bool {
    require("a container engine with the image berth-app:2 (`make images`)", || {
        Engine::local().has_image("berth-app:2")
    })
}

/// Returns whether this process can create simulated hosts: network, mount and PID namespaces with a Docker daemon in
/// each.
pub fn require_hosts() -> bool {
    require("root, to make hosts of network namespaces", || {
        let unshare = Command::new("unshare")
            .args(["--net", "--mount", "--pid", "--fork", "--mount-proc", "true"])
            .output();
        unshare.is_ok_and(|output| output.status.success())
    }) && require_docker()
}

/// Returns whether simulated hosts can use this file system with quotas. That needs [`require_hosts`], and a kernel
/// with the file system, its quotas and loop devices.
pub fn require_quotas(file_system: Quotas) -> bool {
    let name = file_system.name();
    require_hosts()
        && require(&format!("mkfs.{name} (`make setup`)"), || {
            output(Command::new(format!("mkfs.{name}")).arg("-V")).is_ok()
        })
        && require_optional(&format!("a kernel with {name}, its quotas and loop devices"), || {
            mounts(file_system)
        })
}

/// Returns whether the kernel can mount this file system with quotas. The trial mount is in a private namespace, and
/// disappears with its process.
fn mounts(file_system: Quotas) -> bool {
    let Ok(dir) = tempfile::tempdir() else { return false };
    let (name, options) = (file_system.name(), file_system.mount_options());
    let script = format!("truncate -s 512M disk && mkfs.{name} -q disk && mount -o {options} disk .");
    output(Command::new("unshare").args(["--mount", "sh", "-c", &script]).current_dir(&dir)).is_ok()
}

/// Returns whether the packets of simulated hosts can be delayed and dropped. That needs [`require_hosts`] and a kernel
/// with netem.
pub fn require_netem() -> bool {
    require_optional("a kernel with netem", || {
        let line = ["--net", "tc", "qdisc", "add", "dev", "lo", "root", "netem", "delay", "1ms"];
        output(Command::new("unshare").args(line)).is_ok()
    }) && require_hosts()
}

/// Returns whether this machine runs an NFS server and can mount NFS exports.
pub fn require_nfs() -> bool {
    require_optional("an NFS server on this machine (package nfs-kernel-server)", || {
        let threads = std::fs::read_to_string("/proc/fs/nfsd/threads").unwrap_or_default();
        threads.trim().parse().is_ok_and(|threads: u32| threads > 0) && has_module("nfs")
    })
}

/// Returns whether simulated hosts can use WireGuard. That needs [`require_hosts`], and either the kernel module or
/// `wireguard-go`.
pub fn require_wireguard() -> bool {
    let responses = |program: &str| output(Command::new(program).arg("--version")).is_ok();
    require_hosts()
        && require("wg, and wireguard-go where the kernel has no WireGuard (`make setup`)", || {
            responses("wg") && (has_module("wireguard") || responses("wireguard-go"))
        })
}

/// Returns whether Docker has the image `berth-shell:1`, which contains a shell. Builds the image if it is missing.
pub fn require_shell_image() -> bool {
    require_docker()
        && require("an image with a shell (`tools/images.sh shell`)", || {
            script("images.sh", &["shell"]).is_some()
        })
}

/// Returns the path of the `docker-registry` binary, and fetches it if it is missing.
pub fn require_registry() -> Option<PathBuf> {
    let program = script("fetch.sh", &["docker-registry", "docker-registry"]);
    require("an image registry (`make setup`)", || program.is_some()).then_some(program)?
}

/// Returns the path of `weed`, the binary of the S3-compatible store SeaweedFS, and installs it if it is missing.
pub fn require_seaweed() -> Option<PathBuf> {
    // Versions 4.12 to 4.20 can occupy a whole core while idle: https://github.com/seaweedfs/seaweedfs/issues/9045
    let program = script("conda-program.sh", &["seaweedfs=4.09", "weed"]);
    require("SeaweedFS (`make setup`)", || program.is_some()).then_some(program)?
}

/// Returns the path of bind9's DNS server, and fetches it if it is missing.
pub fn require_named() -> Option<PathBuf> {
    let program = script("named.sh", &[]);
    require("bind9 (`make setup`)", || program.is_some()).then_some(program)?
}

/// Returns the path of OpenSSH's server, and fetches it if it is not installed. Also requires the `ssh` client.
pub fn require_sshd() -> Option<PathBuf> {
    let installed = Some(PathBuf::from("/usr/sbin/sshd")).filter(|path| path.is_file());
    let sshd = installed.or_else(|| script("fetch.sh", &["openssh-server", "sshd"]));
    let has_client = output(Command::new("ssh").arg("-V")).is_ok();
    require("OpenSSH's client and server (`tools/setup.sh tests`)", || has_client && sshd.is_some())
        .then_some(sshd)?
}

/// Returns whether restic is installed.
pub fn require_restic() -> bool {
    require("restic (`tools/setup.sh tests`)", || output(Command::new("restic").arg("version")).is_ok())
}

/// Returns whether skopeo is installed.
pub fn require_skopeo() -> bool {
    require("skopeo (`tools/setup.sh tests`)", || output(Command::new("skopeo").arg("--version")).is_ok())
}

/// Returns the path of a static BusyBox binary, and fetches it if it is missing.
pub fn require_busybox() -> Option<PathBuf> {
    let program = script("fetch.sh", &["busybox-static", "busybox"]);
    require("a static busybox (`make setup`)", || program.is_some()).then_some(program)?
}

/// Checks that Chromium is installed, and returns the path of axe-core, which is fetched if it is missing.
pub fn require_browser() -> Option<PathBuf> {
    let is_there = output(Command::new("chromium").arg("--version")).is_ok();
    let axe = is_there.then(|| script("axe.sh", &[])).flatten();
    require("chromium, and axe-core from npm (`make setup`)", || axe.is_some()).then_some(axe)?
}

/// Returns the folder with npm's oidc-provider, which is installed if it is missing.
pub fn require_identity_provider() -> Option<PathBuf> {
    let folder = script("oidc-provider.sh", &[]);
    require("oidc-provider from npm (`make setup`)", || folder.is_some()).then_some(folder)?
}

/// Returns the Python interpreter that has the AWS clients in `tests/api/clients/requirements.txt`, and installs them
/// if they are missing.
pub fn require_aws_clients() -> Option<PathBuf> {
    static PYTHON: std::sync::OnceLock<Option<PathBuf>> = std::sync::OnceLock::new();
    let python = PYTHON.get_or_init(|| Some(script("aws-clients.sh", &[])?.join("bin/python")));
    require("the AWS clients (`make setup`)", || python.is_some()).then(|| python.clone())?
}

/// Returns the path of moto's server, a mock of AWS, and installs it if it is missing.
pub fn require_moto() -> Option<PathBuf> {
    let folder = script("venv.sh", &["moto", "tests/compat/with-aws/requirements.txt"]);
    require("moto (python3-venv)", || folder.is_some());
    Some(folder?.join("bin/moto_server"))
}

/// Returns the path of a Python interpreter with boto3 and PyJWT, and installs them if they are missing.
pub fn require_jwt_clients() -> Option<PathBuf> {
    let folder = script("venv.sh", &["jwt-clients", "tests/api/clients/jwt-requirements.txt"]);
    require("boto3 and PyJWT (python3-venv)", || folder.is_some());
    Some(folder?.join("bin/python"))
}

/// Returns the paths of the gRPC examples' Python interpreter and of grpcurl, and installs them if they are missing.
/// Also requires Go and jq.
pub fn require_grpc_clients() -> Option<(PathBuf, PathBuf)> {
    let install = || {
        output(Command::new("go").arg("version")).ok()?;
        output(Command::new("jq").arg("--version")).ok()?;
        let venv = script("venv.sh", &["grpc-clients", "client/python/requirements.txt"])?;
        Some((venv.join("bin/python"), script("conda-program.sh", &["grpcurl=1.9.3", "grpcurl"])?))
    };
    let clients = install();
    require("Go, jq, grpcurl and grpcio", || clients.is_some()).then_some(clients)?
}

/// Returns the path of Docker Compose, and installs it if it is missing.
pub fn require_docker_compose() -> Option<PathBuf> {
    let compose = script("conda-program.sh", &["docker-compose=5.5.1", "docker-compose"]);
    require("Docker Compose (`make setup`)", || compose.is_some()).then_some(compose)?
}

/// Returns the path of OpenTofu, and installs it if it is missing.
pub fn require_tofu() -> Option<PathBuf> {
    let tofu = script("conda-program.sh", &["opentofu=1.11.5", "tofu"]);
    require("OpenTofu (`make setup`)", || tofu.is_some()).then_some(tofu)?
}

/// Returns the path of Terraform's AWS provider: `BERTH_AWS_PROVIDER` if that is set, otherwise a copy that is
/// installed on demand.
pub fn require_aws_provider() -> Option<PathBuf> {
    let installed =
        || script("conda-program.sh", &["terraform-provider-aws=6.46.0", "terraform-provider-aws_v*"]);
    let provider = std::env::var_os("BERTH_AWS_PROVIDER").map(PathBuf::from).or_else(installed);
    require("Terraform's AWS provider (install micromamba, or set BERTH_AWS_PROVIDER)", || provider.is_some())
        .then_some(provider)?
}

/// Returns whether `faketime` is available to run processes with a shifted clock.
pub fn require_faketime() -> bool {
    require("faketime (`tools/setup.sh tests`)", || {
        // Debian 13's faketime fails in a test that already runs under it.
        std::env::var_os("FAKETIME").is_some()
            || output(Command::new("faketime").args(["now", "true"])).is_ok()
    })
}

/// Returns the directory that contains AWS's session-manager-plugin, and builds the plugin if it is missing.
pub fn require_session_plugin() -> Option<PathBuf> {
    let dir = script("go-program.sh", &["session-manager-plugin"]);
    require("AWS's session-manager-plugin (needs Go)", || dir.is_some()).then_some(dir)?
}

/// Returns the path of a binary from `tools/go-program.sh`, such as the ACME server `pebble` or the HTTP/2 checker
/// `h2spec`. Builds it if it is missing.
pub fn require_go_program(name: &str) -> Option<PathBuf> {
    let dir = script("go-program.sh", &[name]);
    require(&format!("{name} (needs Go)"), || dir.is_some()).then(|| Some(dir?.join(name)))?
}

/// Returns the path of gVisor's `runsc`.
pub fn require_runsc() -> Option<PathBuf> {
    large_go_program("runsc")
}

/// Returns the path of Dex, an OpenID Connect provider.
pub fn require_dex() -> Option<PathBuf> {
    large_go_program("dex")
}

/// Builds a program on first use, which takes minutes. Without its modules or its compiler, the test is skipped even in CI.
fn large_go_program(name: &str) -> Option<PathBuf> {
    let dir = script("go-program.sh", &[name]);
    if dir.is_none() {
        record(&format!("skipped: {} needs {name}, which `tools/go-program.sh {name}` cannot build", test()));
    }
    Some(dir?.join(name))
}

/// Runs an installer script in `tools/`, and returns the path that it prints, or `None` if it fails.
pub(super) fn script(name: &str, arguments: &[&str]) -> Option<PathBuf> {
    let path = Path::new(env!("CARGO_MANIFEST_DIR")).join("../tools").join(name);
    let printed = output(Command::new(path).args(arguments)).ok()?;
    Some(PathBuf::from(printed.trim()))
}

/// Returns whether the kernel has this file system or module, and loads the module if necessary.
fn has_module(name: &str) -> bool {
    let file_systems = std::fs::read_to_string("/proc/filesystems").unwrap_or_default();
    file_systems.split_whitespace().any(|known| known == name)
        || Path::new("/sys/module").join(name).exists()
        || output(Command::new("modprobe").arg(name)).is_ok()
}

/// Checks a requirement that only some machines meet. If it is unmet, the test is skipped even in CI, unless `BERTH_VM`
/// is set.
pub fn require_optional(what: &str, check: impl FnOnce() -> bool) -> bool {
    if std::env::var_os("BERTH_VM").is_some() {
        return require(what, check);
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

pub(super) fn require(what: &str, check: impl FnOnce() -> bool) -> bool {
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

/// Prints a skip message, and appends it to the list of skipped tests (`BERTH_SKIP_LIST`) that `make test` summarises
/// at the end.
#[expect(clippy::print_stderr, reason = "a skipped test must be visible")]
fn record(line: &str) {
    eprintln!("{line}");
    let Some(list) = std::env::var_os("BERTH_SKIP_LIST").map(PathBuf::from) else { return };
    let appended = std::fs::OpenOptions::new().create(true).append(true).open(&list);
    if let Err(error) = appended.and_then(|mut file| writeln!(file, "{line}")) {
        eprintln!("cannot write to {}: {error}", list.display());
    }
}
