//! Tracks which jobs Narthex scrapes itself. A job with its site labels outlives its targets, so scrapers are rarely
//! queried.

use std::collections::{HashMap, HashSet};
use std::sync::Arc;
use std::time::Duration;

use model::{Labels, TenantId};
use role_api::{ReplyLimits, ScrapingNode};
use target_status::TargetFilter;
use tokio::time::{Instant, timeout};

use crate::SILENCE_MAX;
use crate::jobs::key_of;

const TIMEOUT: Duration = Duration::from_secs(5);
/// The list is refreshed at doubling intervals up to this one, because discovery takes a while after a start.
const AGE_MAX: Duration = Duration::from_secs(300);

/// Returns the scrapers that are up.
pub type Scrapers = Box<dyn Fn() -> Vec<Arc<dyn ScrapingNode>> + Send + Sync>;

#[derive(Default)]
pub(crate) struct OwnTargets {
    /// When a target last had each [key](key_of).
    seen_at: HashMap<Labels, Instant>,
    /// The stored keys when the scrapers were last queried.
    checked: HashSet<Labels>,
    first_requested_at: Option<Instant>,
    due_at: Option<Instant>,
}

impl OwnTargets {
    /// Returns the keys of our own targets. Queries the scrapers if that is due, or if one of the `stored` keys is new.
    pub(crate) async fn keys<T>(
        &mut self,
        scrapers: Vec<Arc<dyn ScrapingNode>>,
        tenant: &TenantId,
        site_labels: &[String],
        stored: &HashMap<Labels, T>,
    ) -> HashSet<Labels> {
        let now = Instant::now();
        if self.due_at.is_none_or(|due| due <= now) || stored.keys().any(|key| !self.checked.contains(key)) {
            let mut pause = (now - *self.first_requested_at.get_or_insert(now)).min(AGE_MAX);
            // Query one scraper at a time, because a reply can take megabytes.
            for scraper in scrapers {
                let active = TargetFilter { dropped: false, without_discovered_labels: true, ..TargetFilter::all() };
                let limits = ReplyLimits::default().until(Some(Instant::now() + TIMEOUT));
                // Cancel-safe because the call changes nothing.
                let Ok(Ok(targets)) =
                    timeout(TIMEOUT, scraper.targets(std::slice::from_ref(tenant), active, limits)).await
                else {
                    pause = pause.min(4 * TIMEOUT);
                    continue;
                };
                for target in &targets.active {
                    self.seen_at.insert(key_of(&target.labels, site_labels), now);
                }
            }
            // Keep a removed job for as long as its series are still read.
            self.seen_at.retain(|_, at| now - *at < SILENCE_MAX.to_std() + 2 * AGE_MAX);
            self.checked = stored.keys().cloned().collect();
            self.due_at = Some(now + pause);
        }
        self.seen_at.keys().cloned().collect()
    }
}
