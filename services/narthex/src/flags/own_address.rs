//! Finds the address of this node in a list that all nodes have.

use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr, ToSocketAddrs, UdpSocket};

use anyhow::{bail, ensure};

/// The entry that leads to `listen` on this host. `None` if the node is not listed. Names are compared first, because
/// those of pods resolve only some time after the start.
pub(super) fn find<'a>(list: &'a [String], listen: Option<&str>, host: &str) -> anyhow::Result<Option<&'a String>> {
    for entry in list {
        let has_port = entry.rsplit_once(':').is_some_and(|(_, port)| port.parse::<u16>().is_ok());
        ensure!(has_port, "--cluster.control-plane has {entry:?}: write HOST:PORT, such as a:9095");
    }
    let candidates = || list.iter().filter(|entry| listen.is_none_or(|listen| split(listen).1 == split(entry).1));
    let mut own = Vec::from_iter(candidates().filter(|entry| is_same_host(split(entry).0, host)));
    if own.is_empty() {
        let bound = listen.and_then(|listen| listen.parse::<SocketAddr>().ok()).filter(|at| !at.ip().is_unspecified());
        let is_own = |address: SocketAddr| bound.map_or_else(|| is_of_this_host(address), |bound| bound == address);
        own.extend(candidates().filter(|entry| entry.to_socket_addrs().is_ok_and(|mut found| found.any(is_own))));
    }
    match own[..] {
        [first, second, ..] => bail!(
            "--cluster.control-plane has both {first} and {second} on this machine: say which one is this node with \
             --grpc.listen-address or --grpc.advertise-address"
        ),
        _ => Ok(own.pop()),
    }
}

fn split(address: &str) -> (&str, &str) {
    address.rsplit_once(':').unwrap_or((address, ""))
}

/// Either name may lack the domain.
fn is_same_host(a: &str, b: &str) -> bool {
    let is_short_for =
        |short: &str, long: &str| long.split('.').next().is_some_and(|first| first.eq_ignore_ascii_case(short));
    a.parse::<IpAddr>().is_err() && (a.eq_ignore_ascii_case(b) || is_short_for(a, b) || is_short_for(b, a))
}

/// The kernel routes to an address of this host from that address. Connecting a UDP socket sends nothing.
fn is_of_this_host(address: SocketAddr) -> bool {
    let any = if address.is_ipv4() { IpAddr::from(Ipv4Addr::UNSPECIFIED) } else { Ipv6Addr::UNSPECIFIED.into() };
    let source =
        || UdpSocket::bind((any, 0)).and_then(|socket| socket.connect(address).and_then(|()| socket.local_addr()));
    address.ip().is_loopback() || source().is_ok_and(|source| source.ip() == address.ip())
}

/// Manifests join the address of a pod and a port without knowing whether the address is IPv6.
pub(super) fn with_brackets(address: &str) -> String {
    match address.rsplit_once(':') {
        Some((host, port)) if host.parse::<Ipv6Addr>().is_ok() => format!("[{host}]:{port}"),
        _ => address.to_owned(),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn check(list: &str, listen: Option<&str>, host: &str, expected: &str) {
        let list = Vec::from_iter(list.split(',').map(str::to_owned));
        let found = find(&list, listen, host).map_or_else(|e| e.to_string(), |own| format!("{own:?}"));
        assert!(found.contains(expected), "{found}");
    }

    #[test]
    fn a_node_finds_itself_by_its_name_or_its_address() {
        check("a:1,b:1,c:1", None, "b", "b:1");
        check("a:1,B:1", None, "b.example", "B:1");
        check("n-0.n.svc:1,n-1.n.svc:1", Some(":1"), "n-1", "n-1.n.svc:1");
        check("127.0.0.1:1,127.0.0.1:2", Some(":2"), "b", "127.0.0.1:2");
        check("127.0.0.1:1,127.0.0.2:1", Some("127.0.0.2:1"), "b", "127.0.0.2:1");
        check("127.0.0.1:1,127.0.0.1:2", Some(":3"), "b", "None");
        check("127.0.0.1:1,127.0.0.1:2", None, "b", "both 127.0.0.1:1 and 127.0.0.1:2 on this machine");
        check("a:1,b", None, "a", "has \"b\": write HOST:PORT");
    }
}
