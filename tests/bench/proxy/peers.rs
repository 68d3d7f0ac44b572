//! Runs HAProxy and nginx with the same settings as Berth: round robin, reused connections to targets, `X-Forwarded-*`,
//! no access log.
//!
//! HAProxy also runs the same health checks, which nginx cannot. Only Berth adds a trace id.

use std::process::{Child, Command, Stdio};

use anyhow::{Context as _, Result};
use berth_tests::harness::port::reserve;

use super::setup::{Testbed, addresses};
use super::{Contender, Ports, TARGETS};

/// A child process that is killed when this value is dropped.
pub(super) struct ChildGuard(Child);

/// Starts one nginx that serves 1 KB at the addresses of all targets.
pub(super) fn start_targets(testbed: &Testbed) -> Result<ChildGuard> {
    let listen = lines(TARGETS[1], testbed, |target| format!("listen {target};"));
    nginx(
        testbed,
        "targets",
        &format!("server {{ {listen} location / {{ return 200 {}; }} }}", "x".repeat(1_024)),
    )
}

pub(super) fn start_nginx(testbed: &Testbed) -> Result<(ChildGuard, Contender)> {
    let (ports, pem) = (ports()?, testbed.dir.join("site.pem").display().to_string());
    let mut config = format!(
        "ssl_certificate {pem}; ssl_certificate_key {pem}; ssl_protocols TLSv1.2 TLSv1.3;
         proxy_http_version 1.1; proxy_set_header Connection ''; proxy_set_header Host $http_host;
         proxy_set_header X-Forwarded-For $proxy_add_x_forwarded_for; proxy_set_header X-Forwarded-Proto $scheme;
         proxy_set_header X-Forwarded-Port $server_port;"
    );
    for (count, [plain, secure]) in TARGETS.into_iter().zip(ports) {
        let servers = lines(count, testbed, |target| format!("server {target};"));
        config += &format!(
            "upstream group{count} {{ {servers} keepalive 1024; keepalive_requests 1000000; }}
             server {{
               listen 127.0.0.1:{plain}; listen 127.0.0.1:{secure} ssl http2;
               location / {{ proxy_pass http://group{count}; }}
             }}"
        );
    }
    let running = nginx(testbed, "nginx", &config)?;
    let pid = running.0.id();
    Ok((running, Contender { name: "nginx", pid, ports }))
}

pub(super) fn start_haproxy(testbed: &Testbed) -> Result<(ChildGuard, Contender)> {
    let (ports, pem) = (ports()?, testbed.dir.join("site.pem").display().to_string());
    let mut config = "global
          nbthread 1
          maxconn 7000
        defaults
          mode http
          timeout connect 5s
          timeout client 60s
          timeout server 60s\n"
        .to_owned();
    for (count, [plain, secure]) in TARGETS.into_iter().zip(ports) {
        for (port, scheme, tls) in
            [(plain, "http", String::new()), (secure, "https", format!("ssl crt {pem} alpn h2,http/1.1"))]
        {
            config += &format!(
                "frontend port{port}
                   bind 127.0.0.1:{port} {tls}
                   option forwardfor
                   http-request set-header X-Forwarded-Proto {scheme}
                   http-request set-header X-Forwarded-Port {port}
                   default_backend group{count}\n"
            );
        }
        let servers = lines(count, testbed, |target| format!("server {target} {target} check inter 5s"));
        config += &format!(
            "backend group{count}
               balance roundrobin
               http-reuse always
               option httpchk GET /healthz
               {servers}\n"
        );
    }
    let file = testbed.dir.join("haproxy.cfg");
    std::fs::write(&file, config)?;
    let running = run(Command::new("haproxy").args(["-db", "-f"]).arg(file))?;
    let pid = running.0.id();
    Ok((running, Contender { name: "HAProxy", pid, ports }))
}

impl Drop for ChildGuard {
    fn drop(&mut self) {
        let _ = self.0.kill();
        let _ = self.0.wait();
    }
}

fn ports() -> Result<Ports> {
    Ok([[reserve()?, reserve()?], [reserve()?, reserve()?]])
}

/// Builds one configuration line for each target of a group.
fn lines(count: usize, testbed: &Testbed, line: impl Fn(String) -> String) -> String {
    addresses(count).map(|address| line(format!("{address}:{}", testbed.target_port)) + "\n").collect()
}

fn nginx(testbed: &Testbed, name: &str, http: &str) -> Result<ChildGuard> {
    let (dir, file) = (testbed.dir.display(), testbed.dir.join(format!("{name}.conf")));
    let config = format!(
        "daemon off; master_process off; pid {dir}/{name}.pid; error_log stderr crit;
         events {{ worker_connections 11000; }}
         http {{
           access_log off; keepalive_requests 1000000; client_body_temp_path {dir}; proxy_temp_path {dir};
           fastcgi_temp_path {dir}; uwsgi_temp_path {dir}; scgi_temp_path {dir};
           {http}
         }}"
    );
    std::fs::write(&file, config)?;
    run(Command::new("nginx").args(["-e", "stderr", "-c"]).arg(file))
}

fn run(command: &mut Command) -> Result<ChildGuard> {
    let child = command.stdin(Stdio::null()).stdout(Stdio::null()).spawn();
    Ok(ChildGuard(child.with_context(|| format!("start {command:?}"))?))
}
