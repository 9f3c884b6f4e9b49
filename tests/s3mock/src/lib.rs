//! An S3 server on loopback for tests. It can be slow, stall, return errors, or behave like stores with unusual
//! settings.
//!
//! It supports the requests that Narthex sends: objects with ranges and conditions, paged listings, single and bulk
//! deletion, and multipart uploads. URLs contain the bucket in the path, and any bucket name is accepted. Of
//! signatures, only the region is checked.
//!
//! It also serves the XML API of Google Cloud Storage, which differs in one header, and Azure Blob Storage.
#![allow(clippy::disallowed_methods, reason = "tests start their own tasks")]

mod azure;
mod handler;
mod http;

use std::collections::BTreeMap;
use std::io;
use std::net::{TcpListener, TcpStream};
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

pub use http::Request;

/// A fault that is injected into a request.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Trouble {
    /// The server never responds.
    Stall,
    /// The response ends in the middle of the body, and the connection stays open.
    StallInBody,
    /// 409, as if another operation on the key were in progress. The request has no effect.
    Conflict,
    /// 503 `SlowDown`. The request has no effect.
    SlowDown,
    /// 403 `AccessDenied`.
    Denied,
    /// The request takes effect, but the connection closes without a response.
    LoseResponse,
}

/// Settings that apply to all requests.
#[derive(Clone, Debug)]
pub struct Nature {
    /// Delay before each response.
    pub delay: Duration,
    /// Adds the latency of a cloud: 30 to 100 ms, and 2 s for one request in a hundred.
    pub is_distant: bool,
    /// Requests signed for another region are rejected. `None` accepts any region.
    pub region: Option<String>,
    /// Whether listings group keys by folder if the client requests it. Small servers always list every object.
    pub lists_folders: bool,
    /// Whether `DeleteObjects` is supported.
    pub deletes_in_bulk: bool,
    /// Whether uploads without a checksum are rejected, as by buckets with a default retention of Object Lock.
    pub needs_checksum: bool,
    /// Whether `ListObjectsV2` is supported. Old servers treat it as `ListObjects`.
    pub lists_by_token: bool,
    /// Maximum number of keys in a page of a listing.
    pub page_keys: usize,
    pub conditions: Conditions,
}

/// What the server does with `If-None-Match` in an upload.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Conditions {
    Honoured,
    Ignored,
    /// With this status.
    Rejected(u16),
}

impl Default for Nature {
    fn default() -> Nature {
        Nature {
            delay: Duration::ZERO,
            is_distant: false,
            region: None,
            lists_folders: true,
            deletes_in_bulk: true,
            needs_checksum: false,
            lists_by_token: true,
            page_keys: 1000,
            conditions: Conditions::Honoured,
        }
    }
}

type Matches = Box<dyn Fn(&Request) -> bool + Send>;

/// A fault for the next `times` requests that match.
struct Doomed {
    trouble: Trouble,
    times: usize,
    matches: Matches,
}

#[derive(Default)]
struct State {
    objects: BTreeMap<String, Arc<[u8]>>,
    /// Parts of incomplete uploads, by upload id and part number.
    uploads: BTreeMap<String, BTreeMap<u32, Vec<u8>>>,
    uploads_begun: usize,
    /// Azure's parts of incomplete uploads, by key and id.
    staged: BTreeMap<(String, String), Vec<u8>>,
    nature: Nature,
    doomed: Vec<Doomed>,
    requests: Vec<Request>,
    received: u64,
    /// The longest chain of completed requests.
    in_a_row: usize,
}

#[derive(Default)]
struct Shared {
    state: Mutex<State>,
    is_stopped: AtomicBool,
}

impl Shared {
    fn state(&self) -> MutexGuard<'_, State> {
        // If a test panics elsewhere, it must fail with that panic, not with a poisoned lock.
        self.state.lock().unwrap_or_else(PoisonError::into_inner)
    }

    fn is_stopped(&self) -> bool {
        self.is_stopped.load(Ordering::SeqCst)
    }
}

/// A running server. It stops when it is dropped.
pub struct MockS3 {
    address: String,
    shared: Arc<Shared>,
}

impl MockS3 {
    /// Starts an empty server on a free port.
    pub fn start() -> io::Result<MockS3> {
        MockS3::start_at("127.0.0.1:0")
    }

    /// Starts an empty server at this address.
    pub fn start_at(address: &str) -> io::Result<MockS3> {
        let listener = TcpListener::bind(address)?;
        let address = listener.local_addr()?.to_string();
        let shared = Arc::new(Shared::default());
        let of_connections = shared.clone();
        std::thread::spawn(move || {
            for connection in listener.incoming().map_while(Result::ok) {
                if of_connections.is_stopped() {
                    return;
                }
                let shared = of_connections.clone();
                // The client may close the connection at any time.
                std::thread::spawn(move || drop(handler::serve(&shared, &connection)));
            }
        });
        Ok(MockS3 { address, shared })
    }

    /// Host and port of the server.
    pub fn address(&self) -> &str {
        &self.address
    }

    /// The content of `--objstore.config-file` for this server. `more` is added to the keys of `config:`.
    pub fn config(&self, more: &str) -> String {
        let address = &self.address;
        format!(
            "type: S3\nconfig: {{bucket: blocks, endpoint: '{address}', insecure: true, access_key: a, secret_key: b, {more}}}\n"
        )
    }

    /// Stores an object.
    pub fn put(&self, key: &str, bytes: impl Into<Arc<[u8]>>) {
        self.shared.state().objects.insert(key.to_owned(), bytes.into());
    }

    /// Stores all files below a folder, each under its path from there after `prefix`.
    pub fn put_folder(&self, prefix: &str, folder: &std::path::Path) -> io::Result<()> {
        for entry in std::fs::read_dir(folder)? {
            let entry = entry?;
            let key = format!("{prefix}{}", entry.file_name().display());
            if entry.path().is_dir() {
                self.put_folder(&format!("{key}/"), &entry.path())?;
            } else {
                self.put(&key, std::fs::read(entry.path())?);
            }
        }
        Ok(())
    }

    pub fn get(&self, key: &str) -> Option<Arc<[u8]>> {
        self.shared.state().objects.get(key).cloned()
    }

    /// Deletes an object.
    pub fn remove(&self, key: &str) {
        self.shared.state().objects.remove(key);
    }

    /// All keys, sorted.
    pub fn keys(&self) -> Vec<String> {
        self.shared.state().objects.keys().cloned().collect()
    }

    /// Changes the settings.
    pub fn change(&self, change: impl FnOnce(&mut Nature)) {
        change(&mut self.shared.state().nature);
    }

    /// Injects a fault into the next `times` requests that match.
    pub fn doom(&self, trouble: Trouble, times: usize, matches: impl Fn(&Request) -> bool + Send + 'static) {
        self.shared.state().doomed.push(Doomed { trouble, times, matches: Box::new(matches) });
    }

    /// Returns all requests since the last call, in order of arrival.
    pub fn take_requests(&self) -> Vec<Request> {
        let mut state = self.shared.state();
        state.in_a_row = 0;
        std::mem::take(&mut state.requests)
    }
}

impl Drop for MockS3 {
    fn drop(&mut self) {
        self.shared.is_stopped.store(true, Ordering::SeqCst);
        // The connection wakes the accepting thread. It fails only if that thread has ended.
        drop(TcpStream::connect(&self.address));
    }
}

#[cfg(test)]
mod tests;
