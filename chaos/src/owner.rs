//! Finds the client process of a TCP connection over loopback, so that a proxy can cut off a single process. It reads
//! `/proc/net/tcp` and `/proc/PID/fd`, see proc(5).

use std::collections::BTreeMap;
use std::net::{SocketAddr, SocketAddrV4};
use std::path::Path;
use std::sync::Mutex;

/// Columns of `/proc/net/tcp`.
const LOCAL: usize = 1;
const REMOTE: usize = 2;
const INODE: usize = 9;

/// Names and ids of processes that may own a connection.
#[derive(Debug, Default)]
pub struct Owners {
    processes: Mutex<BTreeMap<String, u32>>,
    /// The last content of `/proc/net/tcp`. The kernel takes milliseconds for it, and a cut asks for all connections.
    table: Mutex<String>,
}

impl Owners {
    /// Sets the id of a process. A restarted process has another one.
    pub fn set(&self, name: &str, id: u32) {
        self.processes().insert(name.to_string(), id);
    }

    /// The name of the process that connected from `client` to `server`. `None` if it is unknown or has closed the connection.
    pub fn of(&self, client: SocketAddr, server: SocketAddr) -> Option<String> {
        let (SocketAddr::V4(client), SocketAddr::V4(server)) = (client, server) else { return None };
        let processes = self.processes().clone();
        let find = |table: &str| {
            let inode = inode(table, client, server)?;
            processes.iter().find(|(_, id)| holds(**id, &inode)).map(|(name, _)| name.clone())
        };
        let mut table = self.table.lock().expect("nothing panics while it holds the table");
        // An outdated row names a socket that no process holds.
        find(&table).or_else(|| {
            *table = std::fs::read_to_string("/proc/net/tcp").ok()?;
            find(&table)
        })
    }

    fn processes(&self) -> std::sync::MutexGuard<'_, BTreeMap<String, u32>> {
        self.processes.lock().expect("nothing panics while it holds the map")
    }
}

/// The inode of the socket that is connected from one address to the other.
fn inode(table: &str, from: SocketAddrV4, to: SocketAddrV4) -> Option<String> {
    // The kernel prints the address as a number in the byte order of the machine.
    let shown = |a: SocketAddrV4| format!("{:08X}:{:04X}", u32::from_ne_bytes(a.ip().octets()), a.port());
    let (from, to) = (shown(from), shown(to));
    table.lines().filter(|line| line.contains(&from)).find_map(|line| {
        let columns: Vec<&str> = line.split_whitespace().collect();
        let is_it = columns.get(LOCAL) == Some(&from.as_str()) && columns.get(REMOTE) == Some(&to.as_str());
        columns.get(INODE).filter(|_| is_it).map(|inode| (*inode).to_string())
    })
}

fn holds(id: u32, inode: &str) -> bool {
    let socket = format!("socket:[{inode}]");
    // The folder is missing if the process has ended.
    let files = std::fs::read_dir(format!("/proc/{id}/fd")).into_iter().flatten().flatten();
    files.filter_map(|file| std::fs::read_link(file.path()).ok()).any(|link| link == Path::new(&socket))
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
}
