//! Finds the client process of a TCP connection over loopback, so that a proxy can cut off a single process.
//!
//! A connection stalls until its owner is known. So this module queries the kernel for that one socket, see
//! sock_diag(7). Reading all of `/proc/net/tcp` takes seconds on a busy host, which breaks new connections of links
//! that are not cut.

use std::collections::BTreeMap;
use std::io::Read;
use std::net::{SocketAddr, SocketAddrV4};
use std::path::PathBuf;
use std::sync::Mutex;

use socket2::{Socket, Type};

const AF_NETLINK: i32 = 16;
const NETLINK_SOCK_DIAG: i32 = 4;
const SOCK_DIAG_BY_FAMILY: u16 = 20;
const NLM_F_REQUEST: u16 = 1;
const AF_INET: u8 = 2;
const IPPROTO_TCP: u8 = 6;
/// The length of `nlmsghdr` and `inet_diag_req_v2`.
const REQUEST_BYTES: u32 = 72;
/// Offsets of `nlmsg_type` and `idiag_inode` in the reply.
const TYPE_AT: usize = 4;
const INODE_AT: usize = 84;

/// Names and ids of processes that may own a connection.
#[derive(Debug, Default)]
pub struct Owners(Mutex<BTreeMap<String, u32>>);

impl Owners {
    /// Sets the id of a process. A restarted process has another one.
    pub fn set(&self, name: &str, id: u32) {
        self.processes().insert(name.to_string(), id);
    }

    /// The name of the process that connected from `client` to `server`. `None` if it is unknown or has closed the connection.
    pub fn process_name(&self, client: SocketAddr, server: SocketAddr) -> Option<String> {
        let (SocketAddr::V4(client), SocketAddr::V4(server)) = (client, server) else { return None };
        let socket = PathBuf::from(format!("socket:[{}]", inode(client, server)?));
        let has_socket = |id: &u32| {
            // The folder is missing if the process has ended.
            let mut files = std::fs::read_dir(format!("/proc/{id}/fd")).into_iter().flatten().flatten();
            files.any(|file| std::fs::read_link(file.path()).is_ok_and(|link| link == socket))
        };
        let processes = self.processes().clone();
        processes.into_iter().find(|(_, id)| has_socket(id)).map(|(name, _)| name)
    }

    fn processes(&self) -> std::sync::MutexGuard<'_, BTreeMap<String, u32>> {
        self.0.lock().expect("nothing panics while it holds the map")
    }
}

/// Whether the kernel finds the socket that listens at `address`. If not, no connection would have an owner.
pub fn is_supported(address: SocketAddr) -> bool {
    matches!(address, SocketAddr::V4(address) if inode(address, address).is_some())
}

/// The inode of the socket with these addresses, while a process has it open.
fn inode(local: SocketAddrV4, remote: SocketAddrV4) -> Option<u32> {
    let any_state = u32::MAX.to_ne_bytes();
    let header = [&REQUEST_BYTES.to_ne_bytes()[..], &SOCK_DIAG_BY_FAMILY.to_ne_bytes(), &NLM_F_REQUEST.to_ne_bytes()];
    let sequence_and_port = [0; 8];
    let padding = [0; 12];
    let interface = [0; 4];
    let any_cookie = any_state.repeat(2);
    let request = [
        &header.concat()[..],
        &sequence_and_port,
        &[AF_INET, IPPROTO_TCP, 0, 0],
        &any_state,
        &local.port().to_be_bytes(),
        &remote.port().to_be_bytes(),
        &local.ip().octets(),
        &padding,
        &remote.ip().octets(),
        &padding,
        &interface,
        &any_cookie,
    ];
    let mut kernel = Socket::new(AF_NETLINK.into(), Type::DGRAM, Some(NETLINK_SOCK_DIAG.into())).ok()?;
    kernel.send(&request.concat()).ok()?;
    let mut reply = [0; INODE_AT + 4];
    kernel.read(&mut reply).ok().filter(|length| *length == reply.len())?;
    let is_found = reply[TYPE_AT..].starts_with(&SOCK_DIAG_BY_FAMILY.to_ne_bytes());
    Some(u32::from_ne_bytes(*reply.last_chunk()?)).filter(|inode| is_found && *inode != 0)
}

#[cfg(test)]
mod tests {
    use std::net::{TcpListener, TcpStream};

    use super::*;

    #[test]
    fn the_client_process_of_a_connection_is_found() {
        let listener = TcpListener::bind("127.0.0.1:0").unwrap();
        let server = listener.local_addr().unwrap();
        let stream = TcpStream::connect(server).unwrap();
        let client = stream.local_addr().unwrap();
        let owners = Owners::default();
        assert_eq!(owners.process_name(client, server), None, "no process is known");
        owners.set("another", 1);
        owners.set("this", std::process::id());
        assert_eq!(owners.process_name(client, server).as_deref(), Some("this"));
        drop((stream, listener));
        assert_eq!(owners.process_name(client, server), None, "the connection is closed");
    }
}
