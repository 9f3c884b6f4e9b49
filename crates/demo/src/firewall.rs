//! Passes the calls of other nodes on to the gRPC port of a node, unless it is closed.

use std::io;
use std::net::SocketAddr;

use process::task;
use tokio::io::copy_bidirectional;
use tokio::net::{TcpListener, TcpStream};
use tokio::sync::watch;

/// Runs until it is dropped.
pub(crate) struct Firewall {
    is_closed: watch::Sender<bool>,
    _listener: task::Owned,
}

impl Firewall {
    /// Must be called within a Tokio runtime.
    pub(crate) fn start(outside: SocketAddr, inside: SocketAddr) -> io::Result<Firewall> {
        let listener = std::net::TcpListener::bind(outside)?;
        listener.set_nonblocking(true)?;
        let listener = TcpListener::from_std(listener)?;
        let (is_closed, closed) = watch::channel(false);
        let accept = async move {
            loop {
                match listener.accept().await {
                    Ok((caller, _)) => drop(task::spawn_short(pass_on(caller, inside, closed.clone()))),
                    // The process may be out of file descriptors.
                    Err(_) => tokio::time::sleep(std::time::Duration::from_millis(100)).await,
                }
            }
        };
        Ok(Firewall { is_closed, _listener: task::spawn_owned("firewall", accept) })
    }

    pub(crate) fn is_closed(&self) -> bool {
        *self.is_closed.borrow()
    }

    pub(crate) fn set_closed(&self, is_closed: bool) {
        self.is_closed.send_replace(is_closed);
    }
}

async fn pass_on(mut caller: TcpStream, inside: SocketAddr, mut closed: watch::Receiver<bool>) -> io::Result<()> {
    let copy = async {
        let mut node = TcpStream::connect(inside).await?;
        caller.set_nodelay(true)?;
        node.set_nodelay(true)?;
        copy_bidirectional(&mut caller, &mut node).await.map(drop)
    };
    tokio::select! {
        biased;
        // Cancel-safe because the connection is meant to break.
        () = process::stopped(&mut closed) => {}
        copied = copy => return copied,
    }
    // As if packets were dropped: the caller gets no response, and gives up by itself.
    tokio::io::copy(&mut caller, &mut tokio::io::sink()).await.map(drop)
}
