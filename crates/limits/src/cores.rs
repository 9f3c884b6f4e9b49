//! The current CPU limit. Kubernetes can resize a running pod.

use std::time::Duration;

use parking_lot::Mutex;
use tokio::time::Instant;

const READ_INTERVAL: Duration = Duration::from_secs(2);

/// Caches the number of cores.
pub struct Cores {
    read: fn() -> f64,
    last: Mutex<(Instant, f64)>,
}

impl Cores {
    /// `read` is [`usable_cores`](crate::usable_cores), except in tests.
    pub fn new(read: fn() -> f64) -> Cores {
        Cores { read, last: Mutex::new((Instant::now(), read())) }
    }

    pub fn get(&self) -> f64 {
        let (read_at, cores) = &mut *self.last.lock();
        if read_at.elapsed() >= READ_INTERVAL {
            *read_at = Instant::now();
            *cores = (self.read)();
        }
        *cores
    }
}
