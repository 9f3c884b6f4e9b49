//! Several tenants as one store. Each series gets the label `__tenant_id__`.
//!
//! A stored label of that name becomes `original___tenant_id__`, as in Mimir. A stored label of that name gets the prefix
//! once more, and so on, so that different series stay different.

use std::collections::{BTreeSet, VecDeque};
use std::future::ready;
use std::sync::Arc;

use futures::future::BoxFuture;
use futures::{FutureExt, StreamExt, TryStreamExt, stream};
use model::{Labels, METRIC_NAME, MatchOp, Matcher, SeriesId, TenantId};
use storage::{
    DividedSelection, Division, LabelQuery, LabelQueryResult, Missing, Queryable, SelectError, SelectRequest,
    Selection, SelectionSize, SeriesBatch, Shard, WantedLabels,
};
use tenants::{TENANT_LABEL, TenantsFile};

const STORED_PREFIX: &str = "original_";

/// Maximum number of tenants that one selector reads. It bounds the calls to ingesters and stores.
const SELECTED_TENANTS_MAX: usize = 100;
/// Number of tenants that are read concurrently. Each tenant takes a call to every group and store, and those admit few
/// calls.
const ROUND_TENANTS: usize = 8;
/// The highest bits of an id are replaced by the number of its round, so that all series are sorted by id.
const ROUND_BITS: u32 = 16;

/// One tenant of a cross-tenant request.
#[derive(Clone, Debug)]
pub struct NamedTenant {
    pub id: TenantId,
    name: Arc<str>,
}

impl NamedTenant {
    pub fn all(tenants: &[TenantId], file: &TenantsFile) -> Vec<NamedTenant> {
        tenants.iter().map(|id| NamedTenant { id: id.clone(), name: file.name(id).into() }).collect()
    }

    /// Fails if too many of `tenants` are left after the matchers on `__tenant_id__`. Empty `sets` select all.
    pub fn check_limit(tenants: &[NamedTenant], sets: &[Vec<Matcher>]) -> Result<(), SelectError> {
        let is_selected = |tenant: &&NamedTenant| sets.is_empty() || sets.iter().any(|set| tenant.is_selected(set));
        let count = tenants.iter().filter(is_selected).count();
        if count <= SELECTED_TENANTS_MAX {
            return Ok(());
        }
        Err(SelectError::Limit(format!(
            "the query selects {count} tenants, and the limit is {SELECTED_TENANTS_MAX}, counted after matchers on \
             {TENANT_LABEL}: narrow each selector with such a matcher"
        )))
    }

    fn is_selected(&self, matchers: &[Matcher]) -> bool {
        matchers.iter().all(|m| m.name() != TENANT_LABEL || m.matches(&self.name))
    }

    /// Translates `matchers` into matchers on the tenant's stored series. `None` if they exclude this tenant.
    pub fn stored_matchers(&self, matchers: &[Matcher]) -> Option<Vec<Matcher>> {
        if !self.is_selected(matchers) {
            return None;
        }
        let mut stored: Vec<_> = matchers.iter().filter_map(|m| Some(m.renamed(stored_name(m.name())?))).collect();
        // Stores need a matcher that does not match the empty string.
        if stored.iter().all(Matcher::matches_empty) {
            stored.push(Matcher::new(METRIC_NAME, MatchOp::NotEqual, "").expect("it has no pattern"));
        }
        Some(stored)
    }

    /// Like [`NamedTenant::stored_matchers`], for alternative sets of matchers. Empty `sets` select all series.
    pub fn stored_sets(&self, sets: &[Vec<Matcher>]) -> Option<Vec<Vec<Matcher>>> {
        let stored: Vec<_> = sets.iter().filter_map(|set| self.stored_matchers(set)).collect();
        (sets.is_empty() || !stored.is_empty()).then_some(stored)
    }

    /// The labels that a response shows for a stored series.
    pub fn shown_labels(&self, stored: &Labels) -> Labels {
        let renamed: Vec<_> = stored.iter().filter_map(|label| Some((prefixed(label.name)?, label.value))).collect();
        let kept = stored.iter().filter(|label| !is_reserved(label.name)).map(|label| (label.name, label.value));
        let added = renamed.iter().map(|(name, value)| (name.as_str(), *value)).chain([(TENANT_LABEL, &*self.name)]);
        Labels::from_pairs(kept.chain(added)).expect("different names stay different")
    }
}

/// A store that reads several tenants. It ignores the tenant of a request, and has no revision and no tasks. The ids of
/// its series differ from the stored ids, so its series must not be merged with those of another store.
#[derive(Clone)]
pub struct AcrossTenants {
    store: Arc<dyn Queryable>,
    tenants: Arc<[NamedTenant]>,
}

type LabelFuture = BoxFuture<'static, Result<LabelQueryResult, SelectError>>;

impl AcrossTenants {
    pub fn new(store: Arc<dyn Queryable>, tenants: Vec<NamedTenant>) -> AcrossTenants {
        AcrossTenants { store, tenants: tenants.into() }
    }

    /// Returns the union of the label names or values that `request` returns for each selected tenant, after `shown`
    /// has mapped them.
    fn texts(
        &self,
        query: LabelQuery,
        request: impl Fn(&dyn Queryable, LabelQuery) -> LabelFuture + Send + Sync + 'static,
        shown: fn(&NamedTenant, Vec<String>) -> Vec<String>,
    ) -> LabelFuture {
        let store = self.store.clone();
        let of_tenant = move |tenant: NamedTenant| {
            let matcher_sets = tenant.stored_sets(&query.matcher_sets)?;
            let response = request(&*store, LabelQuery { tenant: tenant.id.clone(), matcher_sets, ..query });
            Some(async move { Ok::<_, SelectError>((tenant, response.await?)) }.boxed())
        };
        let tenants = self.tenants.to_vec();
        let mut responses = stream::iter(tenants.into_iter().filter_map(of_tenant)).buffered(ROUND_TENANTS).boxed();
        async move {
            let mut values = BTreeSet::new();
            let missing = Missing::new();
            while let Some((tenant, response)) = responses.try_next().await? {
                values.extend(shown(&tenant, response.values));
                missing.add_all(&response.missing);
            }
            Ok(LabelQueryResult { values: values.into_iter().collect(), missing })
        }
        .boxed()
    }
}

impl Queryable for AcrossTenants {
    fn select(&self, mut request: SelectRequest) -> Selection {
        debug_assert_eq!(request.shard, Shard::ALL, "ids change");
        if let Err(error) = NamedTenant::check_limit(&self.tenants, std::slice::from_ref(&request.matchers)) {
            return Selection::new(stream::iter([Err(error)]).boxed(), Missing::new());
        }
        if matches!(&request.labels, WantedLabels::Named { names, .. } if names.iter().any(|n| n != TENANT_LABEL && is_reserved(n)))
        {
            request.labels = WantedLabels::All;
        }
        let selected = |tenant: &NamedTenant| Some((tenant.clone(), tenant.stored_matchers(&request.matchers)?));
        let waiting = self.tenants.iter().filter_map(selected).collect();
        let missing = Missing::new();
        let store = self.store.clone();
        let current = Selection::merged([]);
        let rounds = Rounds { store, request, waiting, current, round: 0, returned: 0, missing: missing.clone() };
        let next = |mut rounds: Rounds| async move { Ok(rounds.next_batch().await?.map(|batch| (batch, rounds))) };
        Selection::new(stream::try_unfold(rounds, next).boxed(), missing)
    }

    fn depends_on_function(&self, _: &TenantId) -> bool {
        self.tenants.iter().any(|tenant| self.store.depends_on_function(&tenant.id))
    }

    fn cut(&self) -> Option<storage::WriteCut> {
        self.store.cut()
    }

    fn has_tasks(&self) -> bool {
        self.store.has_tasks()
    }

    fn divide(&self, request: SelectRequest, _: SelectionSize) -> Division {
        ready(DividedSelection::Whole { series: self.select(request), reason: "the query reads several tenants" })
            .boxed()
    }

    fn label_names(&self, query: LabelQuery) -> LabelFuture {
        if let Err(error) = NamedTenant::check_limit(&self.tenants, &query.matcher_sets) {
            return ready(Err(error)).boxed();
        }
        let shown = |_: &NamedTenant, names: Vec<String>| {
            let added = (!names.is_empty()).then(|| TENANT_LABEL.to_owned());
            names.into_iter().map(|name| prefixed(&name).unwrap_or(name)).chain(added).collect()
        };
        // The prefix changes the order of the names, so the store must not apply the limit.
        self.texts(LabelQuery { limit: None, ..query }, |store, query| store.label_names(query), shown)
    }

    fn label_values(&self, name: &str, query: LabelQuery) -> LabelFuture {
        // Clients list the tenants in order to select some, so that list has no limit.
        if name != TENANT_LABEL
            && let Err(error) = NamedTenant::check_limit(&self.tenants, &query.matcher_sets)
        {
            return ready(Err(error)).boxed();
        }
        match stored_name(name).map(str::to_owned) {
            Some(name) => self.texts(query, move |store, query| store.label_values(&name, query), |_, values| values),
            // The tenants that have a matching series.
            None => self.texts(
                query,
                |store, query| store.label_names(query),
                |tenant, names| names.first().map(|_| tenant.name.to_string()).into_iter().collect(),
            ),
        }
    }
}

/// A selection in progress, which reads the tenants in rounds.
struct Rounds {
    store: Arc<dyn Queryable>,
    request: SelectRequest,
    /// The tenants of later rounds, with their matchers.
    waiting: VecDeque<(NamedTenant, Vec<Matcher>)>,
    current: Selection,
    round: u128,
    returned: usize,
    missing: Missing,
}

impl Rounds {
    async fn next_batch(&mut self) -> Result<Option<SeriesBatch>, SelectError> {
        let mut batch = loop {
            let batch = self.current.try_next().await?;
            self.current.copy_missing(&self.missing);
            match batch {
                Some(batch) => break batch,
                None if self.waiting.is_empty() => return Ok(None),
                None => self.begin_round(),
            }
        };
        self.returned += batch.len();
        if self.returned > self.request.series_max {
            return Err(SelectError::TooManySeries { limit: self.request.series_max });
        }
        for series in &mut batch {
            series.id = SeriesId(self.round << (128 - ROUND_BITS) | series.id.0 >> ROUND_BITS);
        }
        Ok(Some(batch))
    }

    fn begin_round(&mut self) {
        let select = |(tenant, matchers): (NamedTenant, Vec<Matcher>)| {
            let request = SelectRequest { tenant: tenant.id.clone(), matchers, ..self.request.clone() };
            let series = self.store.select(request);
            series.map_batches(move |mut batch| {
                batch.iter_mut().for_each(|series| series.labels = tenant.shown_labels(&series.labels));
                Ok(batch)
            })
        };
        // The tenant is part of a series id, so the merge never joins series of different tenants.
        self.current = Selection::merged(self.waiting.drain(..self.waiting.len().min(ROUND_TENANTS)).map(select));
        self.round += 1;
    }
}

fn is_reserved(name: &str) -> bool {
    name.trim_start_matches(STORED_PREFIX) == TENANT_LABEL
}

/// The label name that a response shows for a stored name, if it differs.
fn prefixed(stored: &str) -> Option<String> {
    is_reserved(stored).then(|| format!("{STORED_PREFIX}{stored}"))
}

/// The stored name of a label that a response shows. `None` for `__tenant_id__`, which is not stored.
fn stored_name(shown: &str) -> Option<&str> {
    if is_reserved(shown) { shown.strip_prefix(STORED_PREFIX) } else { Some(shown) }
}
