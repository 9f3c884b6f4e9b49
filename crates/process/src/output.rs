//! Writes logs on a thread of their own, so that a hung disk or a full pipe blocks no query or scrape.

use std::sync::Arc;
use std::time::Duration;

use parking_lot::{Condvar, Mutex};

use crate::task;

/// A caller waits this long for its line. So a line is usually written before the work goes on, and survives a crash.
const WAIT_MAX: Duration = Duration::from_millis(50);
/// Maximum size of the lines that wait for an output that hangs.
const QUEUE_BYTES_MAX: usize = 4 << 20;

type Write = Box<dyn FnOnce() + Send>;

/// A queue of writes, and the thread that performs them in order. The thread starts with the first write, and ends when
/// this is dropped.
#[derive(Default)]
pub struct OutputThread(Arc<Shared>);

#[derive(Default)]
struct Shared {
    queue: Mutex<Queue>,
    changed: Condvar,
}

#[derive(Default)]
struct Queue {
    writes: Vec<Write>,
    bytes: usize,
    has_thread: bool,
    /// Whether the thread performs the writes that it has taken.
    is_writing: bool,
    /// Whether a caller has waited in vain. Later callers do not wait until the queue is empty.
    is_behind: bool,
    is_closed: bool,
}

/// A write was dropped, because the output does not keep up.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[error("the output hangs or is too slow")]
pub struct OutputBehind;

impl OutputThread {
    /// Queues a write of this size, and waits briefly until it is done.
    pub fn write(&self, bytes: usize, write: impl FnOnce() + Send + 'static) -> Result<(), OutputBehind> {
        let mut queue = self.0.queue.lock();
        if queue.bytes > QUEUE_BYTES_MAX {
            return Err(OutputBehind);
        }
        if !queue.has_thread {
            let shared = Arc::clone(&self.0);
            task::spawn_output_thread(move || shared.run()).map_err(|_| OutputBehind)?;
            queue.has_thread = true;
        }
        queue.bytes += bytes;
        queue.writes.push(Box::new(write));
        self.0.changed.notify_all();
        if !queue.is_behind {
            queue.is_behind = self.0.changed.wait_while_for(&mut queue, Queue::is_busy, WAIT_MAX).timed_out();
        }
        Ok(())
    }

    /// Waits until all writes are done, or for `timeout`.
    pub fn flush(&self, timeout: Duration) {
        self.0.changed.wait_while_for(&mut self.0.queue.lock(), Queue::is_busy, timeout);
    }
}

impl Drop for OutputThread {
    fn drop(&mut self) {
        self.0.queue.lock().is_closed = true;
        self.0.changed.notify_all();
    }
}

impl std::fmt::Debug for OutputThread {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str("OutputThread")
    }
}

impl Queue {
    fn is_busy(&mut self) -> bool {
        self.is_writing || !self.writes.is_empty()
    }
}

impl Shared {
    fn run(&self) {
        let mut queue = self.queue.lock();
        loop {
            self.changed.wait_while(&mut queue, |queue| queue.writes.is_empty() && !queue.is_closed);
            let writes = std::mem::take(&mut queue.writes);
            if writes.is_empty() {
                return;
            }
            queue.bytes = 0;
            queue.is_writing = true;
            parking_lot::MutexGuard::unlocked(&mut queue, || writes.into_iter().for_each(|write| write()));
            queue.is_writing = false;
            queue.is_behind &= queue.is_busy();
            self.changed.notify_all();
        }
    }
}

#[cfg(test)]
mod tests {
    use std::sync::mpsc;

    use super::*;

    #[test]
    fn an_output_that_hangs_blocks_no_caller_and_drops_what_exceeds_the_queue() {
        let output = OutputThread::default();
        let (started, has_started) = mpsc::channel();
        let (release, released) = mpsc::channel();
        let hang = move || {
            started.send(()).unwrap();
            released.recv().unwrap()
        };
        output.write(1, hang).unwrap();
        has_started.recv().unwrap();
        let written = Arc::new(Mutex::new(Vec::new()));
        let write = |number| {
            let written = Arc::clone(&written);
            output.write(QUEUE_BYTES_MAX / 2, move || written.lock().push(number)).is_ok()
        };
        assert_eq!([1, 2, 3, 4].map(write), [true, true, true, false]);
        release.send(()).unwrap();
        output.flush(Duration::from_secs(60));
        assert!(write(5));
        output.flush(Duration::from_secs(60));
        assert_eq!(*written.lock(), [1, 2, 3, 5]);
    }
}
