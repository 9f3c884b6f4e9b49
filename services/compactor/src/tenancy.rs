//! Follows `--tenants.file`: keeps the retention of tenants in the bucket, and announces what is going to be deleted.

use std::collections::BTreeMap;

use bucket::{BucketTenancy, PendingRetention, Retentions, tenant_of};
use health::{Problem, ProblemName};
use model::{DurationMs, TenantId, TimestampMs, date};
use storage::chain;
use tenants::TenancyPause;
use tracing::{info, warn};

use crate::compactor::BucketView;
use crate::retention::{Ages, RetentionTimes, SHORTENING_DELAY, end_grace, follow};
use crate::{Compactor, Error};

/// Pending retentions are cancelled if multi-tenancy stays off for this long. After startup it is off for a moment.
const CANCEL_AFTER: DurationMs = DurationMs::mins(10);

/// What a compactor remembers of tenants between rounds.
#[derive(Default)]
pub(crate) struct TenancyState {
    /// Whether the bucket has retentions of tenants; `None` before it was read.
    is_stored: Option<bool>,
    /// The retentions that could not be written. A full disk must not stop the deletions that free space.
    unwritten: Option<Retentions>,
    /// Since when the bucket has tenants and the file does not enable them.
    unknown_since: Option<TimestampMs>,
    /// The pending retentions that were already logged.
    announced: BTreeMap<String, PendingRetention>,
}

impl TenancyState {
    /// Whether tenants may be unknown only because the process has just started.
    pub(crate) fn is_starting(&self, now: TimestampMs) -> bool {
        self.unknown_since.is_some() && !self.is_unknown_for_long(now)
    }

    /// Whether tenants have been unknown for longer than after a start.
    pub(crate) fn is_unknown_for_long(&self, now: TimestampMs) -> bool {
        self.unknown_since.is_some_and(|since| since + CANCEL_AFTER <= now)
    }
}

/// By tenant, the ends of the blocks that can expire.
type BlockEnds<'a> = BTreeMap<&'a str, Vec<i64>>;

/// A shorter retention that is not in force yet, for the logs and the list of problems.
struct ShorterRetention {
    pending: PendingRetention,
    old: Option<DurationMs>,
    new: Option<DurationMs>,
    /// How many blocks it deletes when it takes effect.
    blocks: usize,
}

impl Compactor {
    /// Determines the retention in force. Only the compactor that deletes blocks calls it.
    pub(crate) async fn follow_tenants(&mut self, view: &BucketView) -> Result<Ages, Error> {
        let is_off = !view.tenants.enabled && self.bucket().tenancy() == BucketTenancy::Off;
        let is_unused = is_off && self.tenancy.is_stored == Some(false) && self.predecessors(view).is_empty();
        let stored = if is_unused { None } else { self.read_retentions(view).await? };
        self.tenancy.is_stored = Some(stored.is_some());
        if is_off && stored.is_none() {
            self.leave_tenants();
            return Ok(Ages::OfCluster);
        }
        if !view.tenants.enabled && !view.tenants.switched_off {
            self.suspend(view, stored).await;
            return Ok(Ages::Unknown);
        }
        self.tenancy.unknown_since = None;
        let mut before = stored.clone();
        if view.ends_wait
            && let Some(before) = &mut before
        {
            end_grace(before);
        }
        let retentions = follow(before.as_ref(), &view.tenants, &view.policy, self.times(view));
        self.write_retentions(stored.as_ref(), &retentions).await;
        let ends = self.block_ends(view);
        let shortenings = shortenings(view, &retentions, &ends);
        self.log_pending(view, &retentions, &shortenings);
        self.config.progress.set_retention_problems(problems(view, &retentions, &ends, &shortenings));
        Ok(Ages::ByTenant(retentions))
    }

    pub(crate) fn times(&self, view: &BucketView) -> RetentionTimes {
        RetentionTimes {
            settled: view.now,
            latest: view.now.max((self.config.wall_clock)()),
            grace: view.policy.grace(),
        }
    }

    /// Clears the state of tenants, because multi-tenancy is off, or another compactor deletes blocks and announces
    /// that.
    pub(crate) fn leave_tenants(&mut self) {
        self.tenancy = TenancyState { is_stored: self.tenancy.is_stored, ..TenancyState::default() };
        self.config.progress.set_retention_problems(Vec::new());
    }

    /// Reads the stored retentions. The tenants of an earlier cluster count as having kept their blocks forever, so the
    /// one-day grace period applies.
    async fn read_retentions(&self, view: &BucketView) -> Result<Option<Retentions>, Error> {
        if self.tenancy.unwritten.is_some() {
            return Ok(self.tenancy.unwritten.clone());
        }
        if let Some(own) = self.read_retentions_of(&self.config.cluster).await? {
            return Ok(Some(own));
        }
        for cluster in self.predecessors(view) {
            if self.read_retentions_of(&cluster).await?.is_some() {
                return Ok(Some(Retentions::default()));
            }
        }
        Ok(None)
    }

    async fn read_retentions_of(&self, cluster: &str) -> Result<Option<Retentions>, Error> {
        match self.bucket().retentions(cluster).await {
            Err(e @ bucket::Error::Json { .. }) => {
                warn!(error = chain(&e), "the retention of each tenant takes effect anew after a day");
                Ok(Some(Retentions::default()))
            }
            read => Ok(read?),
        }
    }

    async fn write_retentions(&mut self, stored: Option<&Retentions>, retentions: &Retentions) {
        if stored == Some(retentions) && self.tenancy.unwritten.is_none() {
            return;
        }
        let written = self.bucket().set_retentions(&self.config.cluster, retentions).await;
        if let (Err(e), None) = (&written, &self.tenancy.unwritten) {
            warn!(error = chain(e), "note the retention of tenants failed, and is tried again");
        }
        (self.tenancy.is_stored, self.tenancy.unwritten) = (Some(true), written.err().map(|_| retentions.clone()));
    }

    async fn suspend(&mut self, view: &BucketView, stored: Option<Retentions>) {
        if self.tenancy.unknown_since.is_none() {
            info!("no block expires by age until --tenants.file is in force with `enabled: true`");
        }
        self.tenancy.unknown_since.get_or_insert(view.now);
        let is_lasting = self.tenancy.is_unknown_for_long(view.now);
        // Without a file, the default tenant may have kept more than the cluster's retention, so that must be noted.
        // With a file that waits for the cluster, nothing is noted, and tenants can still be left off.
        if is_lasting && (stored.is_some() || view.tenants.pause != Some(TenancyPause::Waiting)) {
            let mut retentions = stored.clone().unwrap_or_default();
            retentions.tenants.values_mut().for_each(|retention| retention.pending = None);
            self.write_retentions(stored.as_ref(), &retentions).await;
        }
        let description =
            "No block expires by age: the bucket has tenants, and this process has not enabled multi-tenancy.";
        let advice = "Give it the --tenants.file of the cluster, with `enabled: true`.";
        let problem = Problem::warning(ProblemName::RetentionSuspended, "", description, advice);
        self.config.progress.set_retention_problems(vec![problem]);
    }

    fn log_pending(
        &mut self,
        view: &BucketView,
        retentions: &Retentions,
        shortenings: &BTreeMap<&str, ShorterRetention>,
    ) {
        let pending = shortenings.iter().map(|(tenant, shortening)| ((*tenant).to_owned(), shortening.pending));
        let before = std::mem::replace(&mut self.tenancy.announced, pending.collect());
        for (tenant, of) in &retentions.tenants {
            let in_force = || length_text(view.policy.retention_of(of.in_force_ms));
            match (shortenings.get(tenant.as_str()), before.get(tenant)) {
                (Some(ShorterRetention { pending, new, .. }), before) if before != Some(pending) => {
                    let retention = length_text(*new);
                    let from = time_text(*pending);
                    let tenant = shown_name(view, tenant);
                    let in_force = in_force();
                    warn!(tenant, retention, in_force, from, "a shorter retention takes effect after a day");
                }
                (None, Some(_)) if of.pending.is_none() => {
                    info!(tenant = shown_name(view, tenant), retention = in_force(), "retention is in force")
                }
                (Some(_) | None, _) => {}
            }
        }
    }

    fn block_ends<'a>(&self, view: &'a BucketView) -> BlockEnds<'a> {
        let mut ends = BlockEnds::new();
        let is_used = |ulid| !view.superseded.contains_key(ulid);
        for (_, meta) in view.metas.iter().filter(|(ulid, meta)| is_used(*ulid) && self.expires(view, meta)) {
            ends.entry(tenant_of(meta)).or_default().push(meta.max_time);
        }
        ends
    }
}

/// The pending retentions that delete blocks, or concern blocks from before the change. Each new tenant has a pending
/// retention, which is no news.
fn shortenings<'a>(
    view: &BucketView,
    retentions: &'a Retentions,
    ends: &BlockEnds<'_>,
) -> BTreeMap<&'a str, ShorterRetention> {
    let mut shortenings = BTreeMap::new();
    for (tenant, of) in &retentions.tenants {
        let (Some(pending), Some(ends)) = (of.pending, ends.get(tenant.as_str())) else { continue };
        let [old, new] = [of.in_force_ms, pending.retention_ms].map(|ms| view.policy.retention_of(ms));
        let is_older = |end: i64, length: Option<DurationMs>| {
            length.is_some_and(|length| end <= pending.from.saturating_sub(length.0))
        };
        let blocks = ends.iter().filter(|end| is_older(**end, new) && !is_older(**end, old)).count();
        if blocks > 0 || ends.iter().any(|end| is_older(*end, Some(SHORTENING_DELAY))) {
            shortenings.insert(tenant.as_str(), ShorterRetention { pending, old, new, blocks });
        }
    }
    shortenings
}

fn problems(
    view: &BucketView,
    retentions: &Retentions,
    ends: &BlockEnds<'_>,
    shortenings: &BTreeMap<&str, ShorterRetention>,
) -> Vec<Problem> {
    let mut problems = Vec::new();
    for (tenant, &ShorterRetention { pending, old, new, blocks }) in shortenings {
        let name = shown_name(view, tenant);
        let old = length_text(old);
        let new = length_text(new);
        let from = time_text(pending);
        let description = format!(
            "The retention of tenant {name} changes from {old} to {new} at {from}. Blocks that this deletes: {blocks}."
        );
        let advice = "If that is a mistake, correct --tenants.file before then.";
        let problem = if blocks == 0 { Problem::info } else { Problem::warning };
        problems.push(problem(ProblemName::RetentionShortened, name, description, advice));
    }
    for tenant in ends.keys().filter(|tenant| !retentions.tenants.contains_key(**tenant)) {
        let description =
            format!("The blocks of tenant {tenant} do not expire by age: --tenants.file does not list it.");
        let advice = "List the tenant again. To delete its blocks, list it with a short retention.";
        problems.push(Problem::info(ProblemName::RetentionSuspended, *tenant, description, advice));
    }
    problems
}

/// The name of a tenant in the tenants file.
pub(crate) fn shown_name<'a>(view: &'a BucketView, tenant: &'a str) -> &'a str {
    view.tenants.default_tenant.as_ref().filter(|_| tenant == TenantId::ANONYMOUS).map_or(tenant, TenantId::as_str)
}

fn length_text(retention: Option<DurationMs>) -> String {
    retention.map_or_else(|| "unlimited".to_owned(), |retention| retention.to_string())
}

fn time_text(pending: PendingRetention) -> String {
    date::format(TimestampMs(pending.from - pending.from % 1000))
}
