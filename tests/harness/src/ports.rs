//! Ports for servers that a test starts. A port that the kernel chose for a listener, and that was closed again, may
//! serve an outgoing connection before the server listens on it.

use std::io;
use std::net::{TcpListener, UdpSocket};
use std::ops::Range;
use std::sync::{Mutex, PoisonError};

/// Below the range that the kernel takes for outgoing connections, so that none of those holds the port when a killed
/// server is started again.
const PORT_FIRST: u16 = 20_000;
const PORT_COUNT: u16 = 12_000;
/// A process takes its ports from blocks of this size.
const BLOCK: u16 = 20;

/// The ports that this process has not used yet, and the reservations of its blocks.
static PORTS: Mutex<(Range<u16>, Vec<UdpSocket>)> = Mutex::new((0..0, Vec::new()));

/// A port of 127.0.0.1 that nobody listens on. No other call returns it while this process runs, also in other processes.
pub fn free_port() -> io::Result<u16> {
    let mut ports = PORTS.lock().unwrap_or_else(PoisonError::into_inner);
    let (unused, reservations) = &mut *ports;
    loop {
        if let Some(port) = unused.find(|port| TcpListener::bind(("127.0.0.1", *port)).is_ok()) {
            return Ok(port);
        }
        let (first, reservation) = reserve_block()?;
        *unused = first..first + BLOCK;
        reservations.push(reservation);
    }
}

/// The process that has the first port of a block for UDP owns the block. The kernel releases it when the process ends.
fn reserve_block() -> io::Result<(u16, UdpSocket)> {
    let count = PORT_COUNT / BLOCK;
    // So that a block is seldom used again while connections of the last owner linger.
    let start = (std::process::id() % u32::from(count)) as u16;
    let mut firsts = (start..start + count).map(|block| PORT_FIRST + block % count * BLOCK);
    let reserved = firsts.find_map(|first| Some((first, UdpSocket::bind(("127.0.0.1", first)).ok()?)));
    reserved.ok_or_else(|| io::Error::new(io::ErrorKind::AddrInUse, "no port of 127.0.0.1 is free"))
}

/// A free port as `127.0.0.1:PORT`.
pub fn free_address() -> io::Result<String> {
    free_port().map(|port| format!("127.0.0.1:{port}"))
}
