//! Finds the client process of a TCP connection over loopback, so that a proxy can cut off a single process. It reads
//! `/proc/net/tcp` and `/proc/PID/fd`, see proc(5).

use std::collections::BTreeMap;
use std::net::{SocketAddr, SocketAddrV4};
use std::path::PathBuf;
use std::sync::Mutex;
use std::time::Instant;

/// Columns of `/proc/net/tcp`.
const LOCAL: usize = 1;
const REMOTE: usize = 2;
const INODE: usize = 9;

/// Names and ids of processes that may own a connection.
#[derive(Debug, Default)]
pub struct Owners {
    processes: Mutex<BTreeMap<String, u32>>,
    /// Reading `/proc` takes long on a busy machine, and a cut asks for all connections at once. They stand still
    /// meanwhile.
    snapshot: Mutex<Snapshot>,
}

#[derive(Debug, Default)]
struct Snapshot {
    began: Option<Instant>,
    /// The connections of the processes, by their local and remote addresses as `/proc/net/tcp` shows them.
    sockets: BTreeMap<(String, String), Socket>,
}

#[derive(Clone, Debug)]
struct Socket {
    owner: String,
    /// `/proc/PID/fd/N`.
    file: PathBuf,
    /// What that file links to: `socket:[INODE]`.
    link: PathBuf,
}

impl Owners {
    /// Sets the id of a process. A restarted process has another one.
    pub fn set(&self, name: &str, id: u32) {
        self.processes().insert(name.to_string(), id);
    }

    /// The name of the process that connected from `client` to `server`. `None` if it is unknown or has closed the connection.
    pub fn of(&self, client: SocketAddr, server: SocketAddr) -> Option<String> {
        self.look_up(client, server, Instant::now())
    }

    /// All who wait share the next snapshot. If each closed connection took its own, the wait would grow until clients
    /// time out and close more connections, also on links that are not cut.
    fn look_up(&self, client: SocketAddr, server: SocketAddr, asked: Instant) -> Option<String> {
        let (SocketAddr::V4(client), SocketAddr::V4(server)) = (client, server) else { return None };
        // The kernel prints the address as a number in the byte order of the machine.
        let shown = |a: SocketAddrV4| format!("{:08X}:{:04X}", u32::from_ne_bytes(a.ip().octets()), a.port());
        let addresses = (shown(client), shown(server));
        let find = |snapshot: &Snapshot| {
            let is_open = |socket: &&Socket| std::fs::read_link(&socket.file).is_ok_and(|link| link == socket.link);
            snapshot.sockets.get(&addresses).filter(is_open).map(|socket| socket.owner.clone())
        };
        let mut snapshot = self.snapshot.lock().expect("nothing panics while it holds the snapshot");
        if snapshot.began > Some(asked) {
            return find(&snapshot);
        }
        find(&snapshot).or_else(|| {
            let processes = self.processes().clone();
            *snapshot = take_snapshot(&processes);
            find(&snapshot)
        })
    }

    fn processes(&self) -> std::sync::MutexGuard<'_, BTreeMap<String, u32>> {
        self.processes.lock().expect("nothing panics while it holds the map")
    }
}

fn take_snapshot(processes: &BTreeMap<String, u32>) -> Snapshot {
    let began = Some(Instant::now());
    let mut by_inode = BTreeMap::new();
    for (owner, id) in processes {
        // The folder is missing if the process has ended.
        for file in std::fs::read_dir(format!("/proc/{id}/fd")).into_iter().flatten().flatten() {
            let Ok(link) = std::fs::read_link(file.path()) else { continue };
            let inode = link.to_str().and_then(|link| link.strip_prefix("socket:[")?.strip_suffix(']'));
            if let Some(inode) = inode.map(str::to_owned) {
                by_inode.insert(inode, Socket { owner: owner.clone(), file: file.path(), link });
            }
        }
    }
    let table = std::fs::read_to_string("/proc/net/tcp").unwrap_or_default();
    let row = |line: &str| {
        let columns: Vec<&str> = line.split_ascii_whitespace().take(INODE + 1).collect();
        let socket = by_inode.get(*columns.get(INODE)?)?.clone();
        Some(((columns[LOCAL].to_owned(), columns[REMOTE].to_owned()), socket))
    };
    Snapshot { began, sockets: table.lines().filter_map(row).collect() }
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
        assert_eq!(owners.of(client, server), None, "no process is known");
        owners.set("another", 1);
        owners.set("this", std::process::id());
        assert_eq!(owners.of(client, server).as_deref(), Some("this"));
        drop((stream, listener));
        assert_eq!(owners.of(client, server), None, "the connection is closed");
    }

    #[test]
    fn closed_connections_that_wait_together_share_one_snapshot() {
        let owners = Owners::default();
        let address = |port| SocketAddr::from(([127, 0, 0, 1], port));
        let asked = Instant::now();
        let began = [1, 2].map(|port| {
            assert_eq!(owners.look_up(address(port), address(3), asked), None);
            owners.snapshot.lock().unwrap().began.unwrap()
        });
        assert_eq!(began[0], began[1]);
    }
}
