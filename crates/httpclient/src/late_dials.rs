//! Finishes a dial whose request has given up, and gives the connection to the next request, as Go does. Otherwise a
//! target whose handshake takes longer than the timeout would never be reached.

use std::collections::HashMap;
use std::sync::Arc;
use std::time::Duration;

use futures::future::BoxFuture;
use hyper::Uri;
use parking_lot::Mutex;
use process::task;

use crate::connect::{ConnectError, Stream};
use crate::pool::IDLE_TIMEOUT;

/// How long a dial continues without its request.
const LATE_DIAL_TIMEOUT: Duration = Duration::from_secs(30);

type Dial = BoxFuture<'static, Result<Stream, ConnectError>>;

/// Holds the connection of a late dial. Locked until the dial has ended.
type Slot = Arc<tokio::sync::Mutex<Option<Stream>>>;

/// At most one late dial for each host. The lock is never held across an await.
#[derive(Clone, Default)]
pub(crate) struct LateDials(Arc<Mutex<HashMap<Uri, Slot>>>);

/// A dial that continues as a late one if it is dropped.
struct Attempt<'a> {
    late: &'a LateDials,
    target: &'a Uri,
    dial: Option<Dial>,
}

impl LateDials {
    /// Returns the connection of a late dial to `target` or the result of `dial`, whichever comes first.
    pub(crate) async fn race(&self, target: &Uri, dial: Dial) -> Result<Stream, ConnectError> {
        let mut attempt = Attempt { late: self, target, dial: None };
        let result = tokio::select! {
            biased;
            // Cancel-safe because a connection leaves its slot only when it is returned.
            Some(stream) = self.take(target) => Ok(stream),
            result = attempt.dial.insert(dial) => result,
        };
        attempt.dial = None;
        result
    }

    async fn take(&self, target: &Uri) -> Option<Stream> {
        let slot = self.0.lock().get(target)?.clone();
        let stream = slot.lock().await.take();
        self.remove(target, &slot);
        stream.filter(Stream::is_open)
    }

    fn finish(&self, target: Uri, dial: Dial) {
        let Ok(runtime) = tokio::runtime::Handle::try_current() else { return };
        let slot = Slot::default();
        let mut stream = slot.clone().try_lock_owned().expect("it is new");
        if !Arc::ptr_eq(self.0.lock().entry(target.clone()).or_insert_with(|| slot.clone()), &slot) {
            return;
        }
        let late = self.clone();
        task::spawn_short_on(&runtime, async move {
            if let Ok(Ok(connected)) = tokio::time::timeout(LATE_DIAL_TIMEOUT, dial).await {
                *stream = Some(connected);
                drop(stream);
                tokio::time::sleep(IDLE_TIMEOUT).await;
            }
            late.remove(&target, &slot);
        });
    }

    fn remove(&self, target: &Uri, slot: &Slot) {
        let mut slots = self.0.lock();
        if slots.get(target).is_some_and(|listed| Arc::ptr_eq(listed, slot)) {
            slots.remove(target);
        }
    }
}

impl Drop for Attempt<'_> {
    fn drop(&mut self) {
        if let Some(dial) = self.dial.take().filter(|_| !std::thread::panicking()) {
            self.late.finish(self.target.clone(), dial);
        }
    }
}

#[cfg(test)]
mod tests {
    use futures::FutureExt;
    use tokio::io::Interest;
    use tokio::net::{TcpListener, TcpStream};

    use super::*;

    #[tokio::test(start_paused = true)]
    async fn a_host_has_one_late_dial_and_that_ends() {
        let late = LateDials::default();
        let socket = Arc::new(());
        for _ in 0..3 {
            let held = socket.clone();
            let dial = std::future::pending().inspect(move |_| drop(held)).boxed();
            assert!(late.race(&Uri::from_static("http://a"), dial).now_or_never().is_none());
        }
        assert_eq!(Arc::strong_count(&socket), 2);
        tokio::time::sleep(LATE_DIAL_TIMEOUT * 2).await;
        assert_eq!((Arc::strong_count(&socket), late.0.lock().len()), (1, 0));
    }

    #[tokio::test]
    async fn a_late_connection_that_the_server_has_closed_is_not_used() {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let tcp = TcpStream::connect(listener.local_addr().unwrap()).await.unwrap();
        drop(listener.accept().await.unwrap());
        tcp.ready(Interest::READABLE).await.unwrap();
        let late = LateDials::default();
        let target = Uri::from_static("http://a");
        late.finish(target.clone(), async { Ok(Stream::Plain(tcp)) }.boxed());
        assert!(late.take(&target).await.is_none());
    }
}
