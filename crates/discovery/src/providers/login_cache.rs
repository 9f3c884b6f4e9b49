//! Keeps a login from one refresh to the next. A refresh takes it, and returns it only if its requests have succeeded. So
//! the retry after a revoked token logs in again.

use std::time::Duration;

use parking_lot::Mutex;
use tokio::time::Instant;

/// How long a login is reused. The tokens of all providers last at least twice as long.
pub(super) const LOGIN_REUSE: Duration = Duration::from_secs(300);

pub(super) struct CachedLogin<T> {
    pub(super) value: T,
    created: Instant,
}

pub(super) struct LoginCache<T>(Mutex<Option<CachedLogin<T>>>);

impl<T> Default for LoginCache<T> {
    fn default() -> LoginCache<T> {
        LoginCache(Mutex::new(None))
    }
}

impl<T> LoginCache<T> {
    /// Awaits `log_in` only without a recent login.
    pub(super) async fn take<E>(&self, log_in: impl Future<Output = Result<T, E>>) -> Result<CachedLogin<T>, E> {
        let cached = self.0.lock().take().filter(|login| login.created.elapsed() < LOGIN_REUSE);
        match cached {
            Some(login) => Ok(login),
            None => Ok(CachedLogin { created: Instant::now(), value: log_in.await? }),
        }
    }

    pub(super) fn keep(&self, login: CachedLogin<T>) {
        *self.0.lock() = Some(login);
    }
}
