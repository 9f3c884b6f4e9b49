//! The thread that sends alerts. Tokio's shared threads make short calls to the disk, and one that hangs can stop them all.

use process::task;
use tokio::runtime::{Builder, Handle};
use tokio::sync::oneshot;

/// A runtime with one thread, whose tasks must not use the disk. Dropping it ends them.
pub(crate) struct AlertThread {
    pub(crate) runtime: Handle,
    _stop: oneshot::Sender<()>,
}

impl AlertThread {
    pub(crate) fn start() -> std::io::Result<AlertThread> {
        let own = Builder::new_current_thread().enable_all().build()?;
        let runtime = own.handle().clone();
        let (_stop, stopped) = oneshot::channel();
        task::spawn_thread("alerts", move || own.block_on(stopped).unwrap_or(()))?;
        Ok(AlertThread { runtime, _stop })
    }
}
