//! Our files for HAProxy, with a DNS server and nodes that the test plays.

use std::io::{BufRead, BufReader, Read, Write};
use std::net::{TcpListener, TcpStream, UdpSocket};
use std::path::Path;
use std::sync::atomic::{AtomicU8, Ordering};
use std::sync::{Arc, mpsc};
use std::time::Duration;

use anyhow::{Context, Result, ensure};
use e2e::cluster::PATIENCE;
use e2e::process::{self, Process};
use e2e::{peer, wait};
use harness::{Client, Response, free_address};
use tempfile::TempDir;

const THREE_MACHINES: &str = include_str!("../../../deploy/haproxy/haproxy.cfg");
const COMPOSE: &str = include_str!("../../../deploy/compose/haproxy.cfg");

/// Resolves all names to 127.0.0.`host`. While that is 0, no name exists.
fn serve_dns(socket: &UdpSocket, host: &AtomicU8) -> Result<()> {
    let mut query = [0; 512];
    loop {
        let (_, from) = socket.recv_from(&mut query)?;
        let request_bytes = query[12..].iter().position(|byte| *byte == 0).context("a name")? + 5;
        let mut reply = query[..12 + request_bytes].to_vec();
        let host = host.load(Ordering::Relaxed);
        let has_response = host > 0 && reply.ends_with(&[0, 1, 0, 1]);
        let code = if host > 0 { 0x80 } else { 0x83 };
        reply[2..12].copy_from_slice(&[0x81, code, 0, 1, 0, has_response.into(), 0, 0, 0, 0]);
        if has_response {
            reply.extend([0xc0, 12, 0, 1, 0, 1, 0, 0, 0, 1, 0, 4, 127, 0, 0, host]);
        }
        socket.send_to(&reply, from)?;
    }
}

/// Reads the head of a request, and returns its first line.
fn read_request(stream: &TcpStream) -> Option<String> {
    let lines = BufReader::new(stream).lines().map_while(Result::ok);
    lines.take_while(|line| !line.is_empty()).reduce(|first, _| first)
}

/// HAProxy with its DNS server. It runs under a file limit that allows fewer than 256 connections.
struct Proxy {
    process: Process,
    address: String,
    /// The `host` of [`serve_dns`].
    resolved: Arc<AtomicU8>,
    _folder: TempDir,
}

impl Proxy {
    fn start(binary: &Path, config: &str, node_port: &str) -> Result<Proxy> {
        let dns = UdpSocket::bind("127.0.0.1:0")?;
        let address = free_address()?;
        let config = config.replace("parse-resolv-conf", &format!("nameserver test {}", dns.local_addr()?));
        let config = config.replace(" :9090", &format!(" {address}")).replace(":9090", &format!(":{node_port}"));
        // Each thread needs files, too.
        let config = config.replace("global\n", "global\n    nbthread 1\n");
        let resolved = Arc::new(AtomicU8::new(0));
        let served = resolved.clone();
        std::thread::spawn(move || serve_dns(&dns, &served));

        let folder = tempfile::tempdir()?;
        std::fs::write(folder.path().join("config"), config)?;
        let mut command = process::command(Path::new("sh"));
        command.args(["-c", "ulimit -n 512 && exec \"$0\" -db -f config"]).arg(binary).current_dir(folder.path());
        let process = Process::start(command, &folder.path().join("log"))?;
        let proxy = Proxy { process, address, resolved, _folder: folder };
        wait::until_ok("HAProxy has started", PATIENCE, || proxy.get("/"))?;
        Ok(proxy)
    }

    fn get(&self, path: &str) -> Result<Response> {
        Client::new(&self.address, PATIENCE).get(path).with_context(|| self.process.log())
    }

    /// Sends a request on a new connection, which stays open.
    fn send(&self, path: &str) -> Result<TcpStream> {
        let mut stream = TcpStream::connect(&self.address)?;
        stream.set_read_timeout(Some(Duration::from_secs(30)))?;
        write!(stream, "GET {path} HTTP/1.1\r\nHost: narthex\r\n\r\n")?;
        Ok(stream)
    }
}

/// Each step has the DNS response, and the host that must then get requests.
fn check(config: &str, steps: &[(u8, u8)]) -> Result<()> {
    let Some(binary) = peer::find("HAPROXY")? else { return Ok(()) };
    let write_status = if config == COMPOSE { 503 } else { 404 };
    let node = free_address()?;
    let (_, port) = node.rsplit_once(':').context("a port")?;
    for &(_, host) in steps {
        let listener = TcpListener::bind(format!("127.0.0.{host}:{port}"))?;
        std::thread::spawn(move || {
            for mut stream in listener.incoming().flatten() {
                if let Some(request) = read_request(&stream) {
                    // Like a role that takes no writes.
                    let status = if request.contains("/write") { "404 Not Found" } else { "200 OK" };
                    drop(write!(stream, "HTTP/1.1 {status}\r\nConnection: close\r\nContent-Length: 1\r\n\r\n{host}"));
                }
            }
        });
    }
    let proxy = Proxy::start(&binary, config, port)?;
    for (reply, host) in steps {
        proxy.resolved.store(*reply, Ordering::Relaxed);
        for (path, status) in [("/", 200), ("/api/v1/write", write_status)] {
            wait::until_ok(&format!("host {host} gets {path}"), PATIENCE, || {
                let response = proxy.get(path)?;
                ensure!(response.status == status && response.body == [b'0' + host], "{}", proxy.process.log());
                Ok(())
            })?;
        }
    }
    Ok(())
}

#[test]
fn haproxy_starts_while_names_do_not_resolve_and_follows_new_addresses() -> Result<()> {
    // The C library would query the DNS server of this machine.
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

/// The states of [`serve_node`].
const READY: u8 = 0;
const NOT_READY: u8 = 1;
const PAUSED: u8 = 2;

/// Plays a node. It leaves requests for `/slow` to the test, and all requests while it is paused.
fn serve_node(listener: &TcpListener, state: &AtomicU8, slow: &mpsc::Sender<TcpStream>) {
    for stream in listener.incoming().flatten() {
        let Some(request) = read_request(&stream) else { continue };
        match state.load(Ordering::Relaxed) {
            state if state == PAUSED || request.contains("/slow") => drop(slow.send(stream)),
            NOT_READY if request.contains("/-/ready") => respond(stream, 503),
            _ => respond(stream, 200),
        }
    }
}

fn respond(mut stream: TcpStream, status: u16) {
    drop(write!(stream, "HTTP/1.1 {status} Status\r\nConnection: close\r\nContent-Length: 0\r\n\r\n"));
}

fn check_status(mut stream: &TcpStream, expected: u16) -> Result<()> {
    let mut start = [0; 12];
    stream.read_exact(&mut start)?;
    let start = String::from_utf8_lossy(&start);
    ensure!(start == format!("HTTP/1.1 {expected}"), "{start}, not {expected}");
    Ok(())
}

fn check_sessions(config: &str) -> Result<()> {
    let Some(binary) = peer::find("HAPROXY")? else { return Ok(()) };
    let listener = TcpListener::bind("127.0.0.1:0")?;
    let port = listener.local_addr()?.port().to_string();
    let state = Arc::new(AtomicU8::new(READY));
    let node_state = state.clone();
    let (slow, pending) = mpsc::channel();
    std::thread::spawn(move || serve_node(&listener, &node_state, &slow));
    let config = config.replace("inter 2s", "inter 50ms").replace("check 5s", "check 300ms");
    let proxy = Proxy::start(&binary, &config.replace("keep-alive 12s", "keep-alive 500ms"), &port)?;
    proxy.resolved.store(1, Ordering::Relaxed);
    wait::until_ok("the node gets requests", PATIENCE, || check_status(&proxy.send("/")?, 200))?;

    check_status(&proxy.send(&"/".repeat(64 << 10))?, 200).context("a long URL")?;

    let idle = (0..260).map(|_| {
        let stream = proxy.send("/")?;
        check_status(&stream, 200).map(|()| stream)
    });
    drop(idle.collect::<Result<Vec<_>>>().context("more idle senders than connections")?);

    let finishing = proxy.send("/slow")?;
    let at_node = pending.recv_timeout(PATIENCE)?;
    let hanging = proxy.send("/slow")?;
    let _failed = pending.recv_timeout(PATIENCE)?;
    state.store(NOT_READY, Ordering::Relaxed);
    // Twenty health checks.
    std::thread::sleep(Duration::from_secs(1));
    respond(at_node, 200);
    check_status(&finishing, 200).context("a request to a node that stops")?;
    state.store(PAUSED, Ordering::Relaxed);
    check_status(&hanging, 502).context("a request to a paused node")
}

#[test]
fn haproxy_accepts_long_urls_and_closes_only_idle_and_hung_sessions() -> Result<()> {
    check_sessions(&THREE_MACHINES.replace("libc,none", "none")).context("three machines")?;
    check_sessions(COMPOSE).context("compose")
}

/// `config` has a node at 127.0.0.1, and one at 127.0.0.2 that the test pauses.
fn check_rotation(config: &str) -> Result<()> {
    let Some(binary) = peer::find("HAPROXY")? else { return Ok(()) };
    let address = free_address()?;
    let port = address.rsplit(':').next().context("a port")?;
    let state = Arc::new(AtomicU8::new(READY));
    let (slow, _failed) = mpsc::channel();
    for (host, state) in [(1, Arc::new(AtomicU8::new(READY))), (2, state.clone())] {
        let listener = TcpListener::bind(format!("127.0.0.{host}:{port}"))?;
        let slow = slow.clone();
        std::thread::spawn(move || serve_node(&listener, &state, &slow));
    }
    let config = config.replace("inter 2s", "inter 50ms").replace("check 5s", "check 300ms");
    // `leastconn` would hide that the paused node is in the rotation.
    let config = config.replace("leastconn", "roundrobin");
    // The cutoff never comes.
    let proxy = Proxy::start(&binary, &config.replace("fall 6", "fall 100000"), port)?;
    // Until a node has passed a health check, a single failure marks it down.
    std::thread::sleep(Duration::from_millis(300));
    state.store(PAUSED, Ordering::Relaxed);
    let timeout = Duration::from_millis(500);
    for path in ["/", "/api/v1/write"] {
        wait::until_ok("the paused node gets no requests", PATIENCE, || {
            (0..10).try_for_each(|_| Client::new(&proxy.address, timeout).get(path)?.success(path).map(drop))
        })?;
    }
    Ok(())
}

#[test]
fn a_paused_node_leaves_the_rotation_before_its_sessions_are_closed() -> Result<()> {
    let config = THREE_MACHINES.replace(" a:", " 127.0.0.1:").replace(" b:", " 127.0.0.1:");
    check_rotation(&config.replace(" c:", " 127.0.0.2:")).context("three machines")?;
    let servers = "server a 127.0.0.1:9090\nserver b 127.0.0.2:9090";
    let lines = COMPOSE.lines().map(|line| if line.contains("server-template") { servers } else { line });
    check_rotation(&(Vec::from_iter(lines).join("\n") + "\n")).context("compose")
}
