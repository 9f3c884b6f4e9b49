//! Resolves host names with the resolver of the system. A look-up blocks a thread and cannot be cancelled, so requests
//! for one name share it, and the number of look-ups is bounded.

use std::collections::BTreeMap;
use std::io;
use std::net::{IpAddr, SocketAddr, ToSocketAddrs};
use std::sync::{Arc, Weak};

use hyper::Uri;
use parking_lot::Mutex;
use tokio::sync::{Semaphore, watch};

/// Maximum number of concurrent look-ups: half of tokio's blocking threads. Storage shares these threads, so a name
/// server that hangs must not take them all.
const LOOKUPS_MAX: usize = 256;

/// Global, because the threads that it protects belong to the process.
pub(crate) static SYSTEM: Resolver = Resolver::new(|host| Ok((host, 0).to_socket_addrs()?.collect()));

/// Addresses without a port.
type LookupResult = Result<Vec<SocketAddr>, Arc<io::Error>>;

pub(crate) struct Resolver {
    resolve: fn(&str) -> io::Result<Vec<SocketAddr>>,
    threads: Semaphore,
    /// Never held across an await.
    pending: Mutex<BTreeMap<String, watch::Receiver<Option<LookupResult>>>>,
}

/// The names that the dials of one client wait for, by the authority of their target. Clones share them.
#[derive(Clone, Default)]
pub(crate) struct AwaitedNames(Arc<Mutex<BTreeMap<String, Weak<str>>>>);

impl AwaitedNames {
    /// Lists `host` until the result is dropped.
    pub(crate) fn insert(&self, target: &Uri, host: &str) -> Arc<str> {
        let mut names = self.0.lock();
        names.retain(|_, name| name.strong_count() > 0);
        let name = names.get(authority(target)).and_then(Weak::upgrade).unwrap_or_else(|| host.into());
        names.insert(authority(target).to_owned(), Arc::downgrade(&name));
        name
    }

    pub(crate) fn get(&self, target: &Uri) -> Option<String> {
        self.0.lock().get(authority(target))?.upgrade().map(|name| name.to_string())
    }
}

fn authority(uri: &Uri) -> &str {
    uri.authority().map_or("", |authority| authority.as_str())
}

impl Resolver {
    const fn new(resolve: fn(&str) -> io::Result<Vec<SocketAddr>>) -> Resolver {
        Resolver { resolve, threads: Semaphore::const_new(LOOKUPS_MAX), pending: Mutex::new(BTreeMap::new()) }
    }

    pub(crate) async fn addresses(&'static self, host: &str) -> LookupResult {
        if let Ok(ip) = host.parse::<IpAddr>() {
            return Ok(vec![SocketAddr::new(ip, 0)]);
        }
        loop {
            let mut response = match self.join(host) {
                Some(response) => response,
                None => self.start(host).await,
            };
            // There is no result if the runtime that started the look-up has shut down.
            if let Ok(response) = response.wait_for(Option::is_some).await {
                return response.clone().expect("it was awaited");
            }
            tokio::task::yield_now().await;
        }
    }

    fn join(&self, host: &str) -> Option<watch::Receiver<Option<LookupResult>>> {
        self.pending.lock().get(host).filter(|response| response.has_changed().is_ok()).cloned()
    }

    async fn start(&'static self, host: &str) -> watch::Receiver<Option<LookupResult>> {
        let thread = self.threads.acquire().await.expect("it is never closed");
        // Another request may have started the look-up in the meantime.
        if let Some(response) = self.join(host) {
            return response;
        }
        let (sender, response) = watch::channel(None);
        let host = host.to_owned();
        self.pending.lock().insert(host.clone(), response.clone());
        tokio::task::spawn_blocking(move || {
            let found = (self.resolve)(&host).map_err(Arc::new);
            self.pending.lock().remove(&host);
            drop(thread);
            sender.send_replace(Some(found));
        });
        response
    }
}

#[cfg(test)]
mod tests {
    use std::sync::atomic::{AtomicUsize, Ordering};

    use futures::FutureExt;

    use super::*;

    #[tokio::test]
    async fn a_name_server_that_hangs_takes_one_thread_for_a_name_and_a_bounded_number_for_all() {
        static NAME_SERVER: Semaphore = Semaphore::const_new(0);
        static CALLS: AtomicUsize = AtomicUsize::new(0);
        static RESOLVER: Resolver = Resolver::new(|_| {
            CALLS.fetch_add(1, Ordering::SeqCst);
            drop(tokio::runtime::Handle::current().block_on(NAME_SERVER.acquire()));
            Err(io::Error::other("no answer"))
        });
        let give_up = |host: &str| tokio::task::unconstrained(RESOLVER.addresses(host)).now_or_never();
        for _ in 0..10 {
            give_up("a");
        }
        let for_one_name = LOOKUPS_MAX - RESOLVER.threads.available_permits();
        for number in 0..2 * LOOKUPS_MAX {
            give_up(&format!("host-{number}"));
        }
        let literal = give_up("127.0.0.1");
        let mut joined = Box::pin(tokio::task::unconstrained(RESOLVER.addresses("a")));
        let early = (&mut joined).now_or_never();
        // Before any assertion, because the runtime waits for its threads.
        NAME_SERVER.close();
        assert_eq!((for_one_name, early.is_none()), (1, true));
        assert_eq!(literal.unwrap().unwrap(), [SocketAddr::from(([127, 0, 0, 1], 0))]);
        assert_eq!(joined.await.unwrap_err().to_string(), "no answer");
        drop(RESOLVER.threads.acquire_many(LOOKUPS_MAX.try_into().unwrap()).await);
        assert_eq!((CALLS.load(Ordering::SeqCst), RESOLVER.join("a").is_some()), (LOOKUPS_MAX, false));
    }

    #[test]
    fn a_look_up_is_blamed_only_for_a_target_whose_dial_waits_for_it() {
        let names = AwaitedNames::default();
        let dialled = Uri::from_static("http://a:1");
        let first = names.insert(&dialled, "a");
        let second = names.insert(&dialled, "a");
        drop(first);
        assert_eq!(names.get(&Uri::from_static("http://a:1/metrics")).as_deref(), Some("a"));
        assert_eq!(names.get(&Uri::from_static("http://a:2/metrics")), None);
        drop(second);
        assert_eq!(names.get(&dialled), None);
    }
}
