//! Decides which queries are worth validating. Validation costs a round trip to every group, which is more than a small
//! query costs.

use std::hash::{BuildHasher, RandomState};

use parking_lot::Mutex;
use promql::ast::{Expr, ExprKind};
use quick_cache::unsync::Cache;

use crate::result_cache::Reuse;
use crate::result_cache::entry::ResultKey;

/// Maximum number of queries whose verdict is remembered.
const VERDICTS_MAX: usize = 16_384;

/// What the last evaluation of each query has shown: `None` if it is worth caching, else why not. A collision of hashes
/// only costs time.
pub(crate) struct CachePolicy {
    verdicts: Mutex<Cache<u64, Option<Reuse>>>,
    hasher: RandomState,
}

impl CachePolicy {
    pub(crate) fn new() -> CachePolicy {
        CachePolicy { verdicts: Mutex::new(Cache::new(VERDICTS_MAX)), hasher: RandomState::new() }
    }

    /// `None` for a query that has not been seen.
    pub(crate) fn verdict(&self, key: &ResultKey) -> Option<Option<Reuse>> {
        self.verdicts.lock().get(&self.hash(key)).copied()
    }

    pub(crate) fn note(&self, key: &ResultKey, verdict: Option<Reuse>) {
        self.verdicts.lock().insert(self.hash(key), verdict);
    }

    /// The cost of a query does not depend on where its steps lie.
    fn hash(&self, key: &ResultKey) -> u64 {
        self.hasher.hash_one((&key.tenant, &key.text, key.step, key.steps_log2))
    }
}

/// Whether the expression probably reads many series, and is worth caching at first sight.
pub(crate) fn combines_series(expr: &Expr) -> bool {
    match &expr.kind {
        ExprKind::Aggregate(_) => true,
        ExprKind::Binary(b) => b.matching.is_some() || combines_series(&b.lhs) || combines_series(&b.rhs),
        ExprKind::Call(call) => call.args.iter().any(combines_series),
        ExprKind::Subquery(subquery) => combines_series(&subquery.expr),
        ExprKind::Paren(inner) | ExprKind::Unary(_, inner) => combines_series(inner),
        ExprKind::Vector(_) | ExprKind::Matrix(_) | ExprKind::Number(_) | ExprKind::String(_) => false,
    }
}
