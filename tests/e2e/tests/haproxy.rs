//! Our files for HAProxy, with a DNS server and nodes that the test plays.

use std::io::{BufRead, BufReader, Write};
use std::net::{TcpListener, UdpSocket};
use std::sync::Arc;
use std::sync::atomic::{AtomicU8, Ordering};

use anyhow::{Context, Result, ensure};
use e2e::cluster::PATIENCE;
use e2e::process::{self, Process};
use e2e::{peer, wait};
use harness::{Client, free_address};

const THREE_MACHINES: &str = include_str!("../../../deploy/haproxy/haproxy.cfg");
const COMPOSE: &str = include_str!("../../../deploy/compose/haproxy.cfg");

/// Resolves all names to 127.0.0.`host`. While that is 0, no name exists.
fn serve_dns(socket: &UdpSocket, host: &AtomicU8) -> Result<()> {
    let mut query = [0; 512];
    loop {
        let (_, from) = socket.recv_from(&mut query)?;
        let question_bytes = query[12..].iter().position(|byte| *byte == 0).context("a name")? + 5;
        let mut reply = query[..12 + question_bytes].to_vec();
        let host = host.load(Ordering::Relaxed);
        let has_answer = host > 0 && reply.ends_with(&[0, 1, 0, 1]);
        let code = if host > 0 { 0x80 } else { 0x83 };
        reply[2..12].copy_from_slice(&[0x81, code, 0, 1, 0, has_answer.into(), 0, 0, 0, 0]);
        if has_answer {
            reply.extend([0xc0, 12, 0, 1, 0, 1, 0, 0, 0, 1, 0, 4, 127, 0, 0, host]);
        }
        socket.send_to(&reply, from)?;
    }
}

/// Each step has what DNS answers, and the host that must then get requests.
fn check(config: &str, steps: &[(u8, u8)]) -> Result<()> {
    let Some(program) = peer::find("HAPROXY")? else { return Ok(()) };
    let write_status = if config == COMPOSE { 503 } else { 404 };
    let node = free_address()?;
    let (_, port) = node.rsplit_once(':').context("a port")?;
    for &(_, host) in steps {
        let listener = TcpListener::bind(format!("127.0.0.{host}:{port}"))?;
        std::thread::spawn(move || {
            for mut stream in listener.incoming().flatten() {
                let lines = BufReader::new(&stream).lines().map_while(Result::ok);
                let head = Vec::from_iter(lines.take_while(|line| !line.is_empty()));
                if let Some(request) = head.first() {
                    // Like a role that takes no writes.
                    let status = if request.contains("/write") { "404 Not Found" } else { "200 OK" };
                    drop(write!(stream, "HTTP/1.1 {status}\r\nConnection: close\r\nContent-Length: 1\r\n\r\n{host}"));
                }
            }
        });
    }
    let dns = UdpSocket::bind("127.0.0.1:0")?;
    let front = free_address()?;
    let config = config.replace("parse-resolv-conf", &format!("nameserver test {}", dns.local_addr()?));
    let config = config.replace(" :9090", &format!(" {front}")).replace(":9090", &format!(":{port}"));
    let resolved = Arc::new(AtomicU8::new(0));
    let served = resolved.clone();
    std::thread::spawn(move || serve_dns(&dns, &served));

    let folder = tempfile::tempdir()?;
    std::fs::write(folder.path().join("config"), config)?;
    let mut command = process::command(&program);
    command.args(["-db", "-n", "200", "-f"]).arg(folder.path().join("config"));
    let haproxy = Process::start(command, &folder.path().join("log"))?;
    let get = |path| Client::new(&front, PATIENCE).get(path).with_context(|| haproxy.log());
    wait::until_ok("HAProxy has started", PATIENCE, || get("/"))?;
    for (answer, host) in steps {
        resolved.store(*answer, Ordering::Relaxed);
        for (path, status) in [("/", 200), ("/api/v1/write", write_status)] {
            wait::until_ok(&format!("host {host} gets {path}"), PATIENCE, || {
                let response = get(path)?;
                ensure!(response.status == status && response.body == [b'0' + host], "{}", haproxy.log());
                Ok(())
            })?;
        }
    }
    Ok(())
}

#[test]
fn haproxy_starts_while_names_do_not_resolve_and_follows_new_addresses() -> Result<()> {
    // The C library would ask the DNS server of this machine.
    check(&THREE_MACHINES.replace("libc,none", "none"), &[(2, 2), (3, 3)])?;
    check(COMPOSE, &[(2, 2), (3, 3)])
}

#[test]
fn machines_that_only_the_hosts_file_names_get_requests() -> Result<()> {
    let names = [" a:", " b:", " c:"];
    check(
        &names.iter().fold(THREE_MACHINES.to_owned(), |config, name| config.replace(name, " ipv4@localhost:")),
        &[(0, 1)],
    )
}
