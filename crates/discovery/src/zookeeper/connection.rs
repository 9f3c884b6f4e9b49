//! A session with one ZooKeeper server. It sends one request at a time, and collects the watches that fire meanwhile.
//!
//! Discovery needs four requests. The crate `zookeeper-client` would add a second async runtime, and second versions of
//! several dependencies.

use std::collections::BTreeSet;
use std::time::Duration;

use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::TcpStream;
use tokio::time::{Instant, timeout};

use super::wire::{self, Fields, Reply, Znode, ZooKeeperError};
use crate::label_names::host_and_port;

const DEFAULT_PORT: u16 = 2181;
/// Protects memory. By default, ZooKeeper's own clients accept 1 MiB.
const FRAME_BYTES_MAX: usize = 16 << 20;
/// The session must outlast the pause between two refreshes.
const TIMEOUT_MIN: Duration = Duration::from_secs(1);

pub(crate) struct Connection {
    stream: TcpStream,
    /// Of the session, and of each request.
    timeout: Duration,
    last_xid: i32,
    changed: BTreeSet<String>,
}

impl Connection {
    pub(crate) async fn open(server: &str, requested: Duration) -> Result<Connection, ZooKeeperError> {
        let requested = requested.max(TIMEOUT_MIN);
        let address = if server.contains(':') { server.to_owned() } else { host_and_port(server, DEFAULT_PORT) };
        within(requested, async {
            let mut stream = TcpStream::connect(address).await?;
            stream.set_nodelay(true)?;
            stream.write_all(&wire::sized(&wire::connect_request(requested))).await?;
            let timeout = Fields(&read_frame(&mut stream).await?).session_timeout()?;
            Ok(Connection { stream, timeout, last_xid: 0, changed: BTreeSet::new() })
        })
        .await
    }

    pub(super) async fn watch_data(&mut self, path: &str) -> Result<Znode, ZooKeeperError> {
        Fields(&self.call(wire::GET_DATA, &wire::watched(path)).await?).znode()
    }

    pub(super) async fn watch_children(&mut self, path: &str) -> Result<Vec<String>, ZooKeeperError> {
        Fields(&self.call(wire::GET_CHILDREN, &wire::watched(path)).await?).children()
    }

    /// Returns whether the znode exists. Unlike the other reads, this one sets a watch even if it does not.
    pub(super) async fn watch_existence(&mut self, path: &str) -> Result<bool, ZooKeeperError> {
        match self.call(wire::EXISTS, &wire::watched(path)).await {
            Ok(_) | Err(ZooKeeperError::NoAuth) => Ok(true),
            Err(ZooKeeperError::NoNode) => Ok(false),
            Err(error) => Err(error),
        }
    }

    /// The paths whose watches have fired. Waits about `wait` for the first, and keeps the session alive meanwhile.
    pub(super) async fn changes(&mut self, wait: Duration) -> Result<BTreeSet<String>, ZooKeeperError> {
        let start = Instant::now();
        while self.changed.is_empty() && start.elapsed() < wait {
            // A peek loses no bytes when it is cancelled. The ping reads the notifications, or finds the failure.
            drop(timeout(self.timeout / 3, self.stream.peek(&mut [0])).await);
            self.call(wire::PING, &[]).await?;
        }
        Ok(std::mem::take(&mut self.changed))
    }

    pub(crate) async fn call(&mut self, operation: i32, arguments: &[u8]) -> Result<Vec<u8>, ZooKeeperError> {
        const PING_XID: i32 = -2;
        self.last_xid = self.last_xid % i32::MAX + 1;
        let xid = if operation == wire::PING { PING_XID } else { self.last_xid };
        let request = wire::sized(&[&xid.to_be_bytes()[..], &operation.to_be_bytes(), arguments].concat());
        within(self.timeout, async {
            self.stream.write_all(&request).await?;
            loop {
                match Fields(&read_frame(&mut self.stream).await?).reply()? {
                    Reply::Change(path) => self.changed.extend(path.starts_with('/').then_some(path)),
                    Reply::Response(response) => return response.map(<[u8]>::to_vec),
                }
            }
        })
        .await
    }
}

async fn within<T>(time: Duration, work: impl Future<Output = Result<T, ZooKeeperError>>) -> Result<T, ZooKeeperError> {
    timeout(time, work).await.unwrap_or(Err(ZooKeeperError::Timeout(time)))
}

async fn read_frame(stream: &mut TcpStream) -> Result<Vec<u8>, ZooKeeperError> {
    let length = match stream.read_u32().await {
        Err(error) if error.kind() == std::io::ErrorKind::UnexpectedEof => return Err(ZooKeeperError::Closed),
        length => length? as usize,
    };
    if length > FRAME_BYTES_MAX {
        return Err(ZooKeeperError::Malformed);
    }
    let mut frame = vec![0; length];
    stream.read_exact(&mut frame).await?;
    Ok(frame)
}
