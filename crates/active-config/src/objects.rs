//! Watches Kubernetes monitoring objects, and reports those that have no effect.

use std::sync::Arc;
use std::time::Duration;

use discovery::{Contribution, MonitorRejection, MonitoringObject, Monitors};
use parking_lot::Mutex;
use process::clock;
use tokio::sync::watch;
use tracing::warn;

use crate::{ActiveConfig, Notice};

/// How long startup waits for monitoring objects.
const MONITORS_TIMEOUT: Duration = Duration::from_secs(5);

/// Interval at which events on rejected monitoring objects are recreated. Kubernetes deletes events after an hour.
const EVENT_INTERVAL: Duration = Duration::from_secs(600);

/// The rejected monitoring objects, with the reasons.
#[derive(Default)]
pub(crate) struct RejectedObjects {
    /// The reasons as messages for API users.
    notices: Mutex<Vec<Notice>>,
    /// The rejections for which Kubernetes events are created.
    current: watch::Sender<Vec<MonitorRejection>>,
}

impl RejectedObjects {
    pub(crate) fn notices(&self) -> Vec<Notice> {
        self.notices.lock().clone()
    }

    /// Replaces all rejections. Logs only the reasons that are new.
    pub(crate) fn replace(&self, rejected: Vec<MonitorRejection>) {
        let mut notices = self.notices.lock();
        let text = |MonitorRejection { object, reason }: &MonitorRejection| format!("{object} {reason}");
        let notice = |text: String| match notices.iter().find(|notice| notice.text == text) {
            Some(notice) => notice.clone(),
            None => {
                warn!(reason = text, "a monitoring object has no effect");
                Notice { text, since: clock::now(), severity: health::Severity::Warning }
            }
        };
        *notices = rejected.iter().map(text).map(notice).collect();
        self.current.send_replace(rejected);
    }

    /// Creates events on rejected monitoring objects, periodically and after each change.
    async fn create_events(&self, monitors: &Monitors) {
        let mut changes = self.current.subscribe();
        let mut is_logged = false;
        loop {
            let rejected = changes.borrow_and_update().clone();
            match monitors.create_events(&rejected, clock::now()).await {
                Ok(()) => is_logged = false,
                Err(error) => {
                    if !std::mem::replace(&mut is_logged, true) {
                        warn!(%error, "create events on monitoring objects failed");
                    }
                }
            }
            // Cancel-safe because `changed` is.
            drop(tokio::time::timeout(EVENT_INTERVAL, changes.changed()).await);
        }
    }
}

impl ActiveConfig {
    /// Adds the jobs and rules of monitoring objects. Call it once, before [`ActiveConfig::start`]. It waits briefly
    /// for the API server, so that alerts continue after a restart.
    pub async fn add_monitors(&self, monitors: Monitors) {
        let mut objects = monitors.objects();
        if tokio::time::timeout(MONITORS_TIMEOUT, objects.wait_for(Option::is_some)).await.is_err() {
            warn!("the API server of Kubernetes takes long; the jobs and rules of its monitoring objects come later");
        }
        drop(self.monitors.set(monitors));
    }

    /// The configuration with the jobs of monitoring objects, as `/api/v1/status/config` returns it.
    pub fn to_yaml(&self) -> String {
        let objects = self.objects();
        self.config().to_yaml_with(objects.iter().filter_map(|object| match &object.wants {
            Contribution::Jobs(text) => Some(text.reveal()),
            Contribution::Rules(_) | Contribution::Nothing(_) => None,
        }))
    }

    pub(crate) fn objects(&self) -> Arc<Vec<MonitoringObject>> {
        self.monitors.get().and_then(|monitors| monitors.objects().borrow().clone()).unwrap_or_default()
    }

    /// Applies changes of monitoring objects, and creates events on rejected objects.
    pub(crate) async fn follow_monitors(&self) {
        let Some(monitors) = self.monitors.get() else { return };
        let apply = async {
            while process::task::survive("monitoring objects", self.apply_changes(monitors)).await.is_none() {}
        };
        tokio::join!(apply, self.rejections.create_events(monitors));
    }

    async fn apply_changes(&self, monitors: &Monitors) {
        let mut changes = monitors.objects();
        while changes.changed().await.is_ok() {
            let reloaders = self.reloaders.lock().await;
            let config = self.config();
            let objects = self.objects();
            let mut rejected = Vec::new();
            for (_, reloader) in &reloaders.0 {
                rejected.extend(reloader.apply_objects(&config, &objects).await);
            }
            self.rejections.replace(rejected);
        }
    }
}
