//! Shows what is announced and what was removed: as problems, and at `/api/v1/status/removals`. A tenant sees its
//! own deletions at `/api/v1/status/deletions`.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use axum::Router;
use axum::http::{StatusCode, header};
use axum::response::{IntoResponse, Response};
use axum::routing::{get, post};
use bucket::tenant_of;
use health::{Advice, Problem, ProblemName, Severity};
use model::{DurationMs, TenantId, TimestampMs, date};
use parking_lot::Mutex;
use serde::{Deserialize, Serialize};
use serde_json::json;
use tenant_access::Caller;
use tokio::sync::Notify;
use tracing::warn;

use super::note::Announced;
use crate::applying::Erasure;
use crate::backup_api::as_json;
use crate::compactor::BucketView;
use crate::removals::{BlockRemoval, RemovalReason};
use crate::retention::Ages;
use crate::tenancy::shown_name;
use crate::{Compactor, CompactorProgress};

/// Maximum number of announced removals, and of deletions, in a response. The problems count all of them.
const LISTED_MAX: usize = 1000;
/// Maximum number of characters of a deletion's selector in a response.
const SELECTOR_CHARS_MAX: usize = 256;

const NO_REPORT: &str = "this process has not listed the bucket yet, or another compactor removes the blocks";

/// One removal, as shown to users. Times are in milliseconds since 1970.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct RemovalLine {
    block: String,
    tenant: String,
    reason: RemovalReason,
    setting: String,
    mint: i64,
    maxt: i64,
    bytes: u64,
    /// When the removal happened, or happens at the earliest.
    at: i64,
}

/// What the gate shares with the routes and the list of problems.
#[derive(Debug, Default)]
pub(crate) struct Removals {
    /// `None` unless this process does the chores.
    report: Mutex<Option<Report>>,
    is_end_requested: AtomicBool,
    pub(crate) wake: Notify,
}

#[derive(Debug)]
struct Report {
    /// The body that all responses share.
    body: axum::body::Bytes,
    problems: Vec<Problem>,
    deletions: BTreeMap<TenantId, Vec<serde_json::Value>>,
}

impl RemovalLine {
    pub(super) fn new(removal: &BlockRemoval, view: &BucketView, at: TimestampMs) -> RemovalLine {
        RemovalLine {
            block: removal.meta.ulid.to_string(),
            tenant: shown_name(view, tenant_of(&removal.meta)).to_owned(),
            reason: removal.reason,
            setting: removal.setting(),
            mint: removal.meta.min_time,
            maxt: removal.meta.max_time,
            bytes: removal.bytes,
            at: at.0 - at.0 % 1000,
        }
    }
}

impl Compactor {
    pub(crate) fn report_removals(&self, view: &BucketView, ages: &Ages, erasures: &[Erasure]) {
        let now = view.now.max((self.config.wall_clock)());
        let delay = view.policy.removal_delay;
        let mut lines = Vec::new();
        let mut unexpected = BTreeMap::<String, Vec<RemovalLine>>::new();
        let mut after_stop = BTreeMap::<String, Vec<RemovalLine>>::new();
        for Announced { removal, left_ms, is_lowered, is_after_downtime } in &self.gate.announced {
            if view.superseded.contains_key(&removal.meta.ulid) {
                continue;
            }
            let mut at = now + DurationMs(removal.limit.saturating_sub(removal.reached).max(*left_ms));
            if removal.in_force > removal.limit.max(removal.reached) {
                at = view.grace_ends(ages, tenant_of(&removal.meta)).into_iter().map(TimestampMs).fold(at, Ord::max);
            }
            let line = RemovalLine::new(removal, view, at);
            if *left_ms > 0 && (*is_lowered || removal.is_overdue) {
                let by_tenant = if *is_after_downtime && !*is_lowered { &mut after_stop } else { &mut unexpected };
                by_tenant.entry(line.tenant.clone()).or_default().push(line.clone());
            }
            lines.push(line);
        }
        let mut problems: Vec<Problem> = unexpected.iter().map(|(tenant, lines)| waiting(tenant, lines)).collect();
        let shared = &self.config.progress.removals;
        let warnings = shared.problems().into_iter().filter(|problem| problem.severity == Severity::Warning);
        let known: BTreeSet<String> = warnings.map(|problem| problem.subject).collect();
        for new in problems.iter().filter(|problem| !known.contains(&problem.subject)) {
            warn!(what = new.description, "removal is announced");
        }
        for (tenant, lines) in after_stop.iter().filter(|(tenant, _)| !unexpected.contains_key(*tenant)) {
            problems.push(Problem { severity: Severity::Info, ..waiting(tenant, lines) });
        }
        problems.extend(not_erased(view, erasures));
        let deletions: Vec<_> = erasures.iter().take(LISTED_MAX).map(|erasure| deletion_json(view, erasure)).collect();
        let list = json!({
            "delay": delay.to_string(),
            "announced": &lines[..lines.len().min(LISTED_MAX)],
            "announcedCount": lines.len(),
            "removed": self.gate.note.removed,
            "deletions": deletions,
            "deletionCount": erasures.len(),
        });
        let body = json!({ "status": "success", "data": list }).to_string().into();
        let mut deletions = BTreeMap::<TenantId, Vec<_>>::new();
        for erasure in erasures {
            deletions.entry(erasure.deleted.tenant.clone()).or_default().push(deletion_json(view, erasure));
        }
        *shared.report.lock() = Some(Report { body, problems, deletions });
    }
}

fn waiting(tenant: &str, lines: &[RemovalLine]) -> Problem {
    let time = |ms: Option<i64>| date::format(TimestampMs(ms.unwrap_or_default()));
    let from = time(lines.iter().map(|line| line.mint).min());
    let to = time(lines.iter().map(|line| line.maxt).max());
    let at = time(lines.iter().map(|line| line.at).min());
    let blocks = BTreeSet::from_iter(lines.iter().map(|line| &line.block)).len();
    let settings = Vec::from_iter(BTreeSet::from_iter(lines.iter().map(|line| line.setting.as_str()))).join(" and ");
    let description = format!(
        "Samples of tenant {tenant} between {from} and {to}, in {blocks} blocks, will be removed from {at} on, by {settings}."
    );
    let advice = Advice::from("To keep them, correct that setting or the clock before then. ")
        .command("narthex tool removals")
        .then(" lists the blocks, and with --now ends the wait.");
    Problem::warning(ProblemName::RemovalWaiting, tenant, description, advice)
}

fn not_erased(view: &BucketView, erasures: &[Erasure]) -> Option<Problem> {
    let count = erasures.iter().filter(|erasure| erasure.blocks > 0).count();
    let description = format!(
        "The samples and labels of {count} deletions are hidden, but stay in the bucket: this process rewrites no blocks."
    );
    let advice = "Set --objstore.compact, unless another compactor compacts the bucket.";
    (count > 0 && !view.policy.merges).then(|| Problem::info(ProblemName::DeletionNotErased, "", description, advice))
}

fn deletion_json(view: &BucketView, erasure: &Erasure) -> serde_json::Value {
    let state = match erasure {
        Erasure { blocks: 1.., .. } => "hidden",
        Erasure { is_recent: true, .. } => "recent",
        Erasure { .. } => "erased",
    };
    json!({
        "tenant": shown_name(view, erasure.deleted.tenant.as_str()),
        "selector": String::from_iter(deletions::selector(&erasure.deleted.matchers).chars().take(SELECTOR_CHARS_MAX)),
        "blocks": erasure.blocks,
        "state": state,
    })
}

impl Removals {
    pub(crate) fn problems(&self) -> Vec<Problem> {
        self.report.lock().as_ref().map(|report| report.problems.clone()).unwrap_or_default()
    }

    pub(crate) fn is_end_requested(&self) -> bool {
        self.is_end_requested.load(Ordering::SeqCst)
    }

    pub(super) fn clear_request(&self) {
        self.is_end_requested.store(false, Ordering::SeqCst);
    }

    pub(super) fn withdraw(&self) {
        *self.report.lock() = None;
        self.clear_request();
    }

    fn list(&self) -> Response {
        let Some(body) = self.report.lock().as_ref().map(|report| report.body.clone()) else {
            return error_response(StatusCode::CONFLICT, NO_REPORT);
        };
        ([(header::CONTENT_TYPE, "application/json")], body).into_response()
    }

    fn list_deletions(&self, caller: &Caller) -> Response {
        let tenant = match caller.tenant() {
            Ok(tenant) => tenant,
            Err(denied) => {
                let body = json!({ "status": "error", "errorType": "bad_data", "error": denied.to_string() });
                return as_json(denied.status(), &body);
            }
        };
        let report = self.report.lock();
        let Some(report) = report.as_ref() else { return error_response(StatusCode::CONFLICT, NO_REPORT) };
        let own = report.deletions.get(tenant).map_or(&[][..], Vec::as_slice);
        let data = json!({ "deletions": &own[..own.len().min(LISTED_MAX)], "deletionCount": own.len() });
        as_json(StatusCode::OK, &json!({ "status": "success", "data": data }))
    }

    /// Requests the end of the wait. Responds with the list of the affected removals.
    fn end_wait(&self) -> Response {
        let list = self.list();
        if list.status().is_success() {
            self.is_end_requested.store(true, Ordering::SeqCst);
            self.wake.notify_one();
        }
        list
    }
}

impl CompactorProgress {
    /// The routes of `narthex tool removals`, which are for operators, and that of a tenant's deletions.
    pub fn removal_routes(&self, has_admin_api: bool) -> Router {
        let listed = Arc::clone(&self.removals);
        let of_tenant = Arc::clone(&self.removals);
        let ended = Arc::clone(&self.removals);
        let end_wait = move || async move {
            if has_admin_api {
                ended.end_wait()
            } else {
                error_response(StatusCode::FORBIDDEN, "ending the wait needs --web.enable-admin-api on this process")
            }
        };
        Router::new()
            .route("/api/v1/status/removals", get(move || async move { listed.list() }))
            .route(
                "/api/v1/status/deletions",
                get(move |caller: Caller| async move { of_tenant.list_deletions(&caller) }),
            )
            .route("/api/v1/admin/removals/now", post(end_wait))
    }
}

fn error_response(status: StatusCode, text: &str) -> Response {
    as_json(status, &json!({ "status": "error", "errorType": "unavailable", "error": text }))
}
