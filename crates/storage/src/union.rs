//! Combines several stores into one: the head and its blocks, or the replicas of a group.

use std::sync::Arc;

use futures::future::BoxFuture;
use futures::{FutureExt, StreamExt};

use crate::{DividedSelection, Division, SelectionSize, divide_beside};
use crate::{LabelQuery, LabelQueryResult, Queryable, SelectError, SelectRequest, Selection, SeriesMerge, SourceError};
use crate::{Missing, Revision, RevisionRequest};

/// Queries several stores and merges their responses series by series.
pub struct Union {
    stores: Vec<Arc<dyn Queryable>>,
}

impl Union {
    /// Creates the union of `stores`.
    pub fn new(stores: Vec<Arc<dyn Queryable>>) -> Union {
        Union { stores }
    }

    fn labels(
        responses: Vec<BoxFuture<'static, Result<LabelQueryResult, SelectError>>>,
    ) -> BoxFuture<'static, Result<LabelQueryResult, SelectError>> {
        async move {
            let mut values = Vec::new();
            let missing = Missing::new();
            for response in responses {
                let response = response.await?;
                values.extend(response.values);
                missing.add_all(&response.missing);
            }
            // This sort merges sorted runs.
            values.sort();
            values.dedup();
            Ok(LabelQueryResult { values, missing })
        }
        .boxed()
    }
}

impl Selection {
    /// Merges responses series by series.
    pub fn merged(selections: impl IntoIterator<Item = Selection>) -> Selection {
        let mut merge = SeriesMerge::new();
        let mut missing = Vec::new();
        for selection in selections {
            let (series, named) = selection.into_parts();
            merge.add((), series);
            missing.extend(named);
        }
        let series = futures::stream::unfold(Some(merge), |merge| async {
            let mut merge = merge?;
            match merge.next_batch().await {
                Ok(batch) if batch.is_empty() => None,
                Ok(batch) => Some((Ok(batch), Some(merge))),
                Err(SourceError { error, .. }) => Some((Err(error), None)),
            }
        });
        Selection::from_parts(series.boxed(), missing)
    }
}

impl Queryable for Union {
    fn select(&self, request: SelectRequest) -> Selection {
        if let [only] = self.stores.as_slice() {
            return only.select(request);
        }
        Selection::merged(self.stores.iter().map(|store| store.select(request.clone())))
    }

    fn revision(&self, request: &RevisionRequest) -> BoxFuture<'static, Option<Revision>> {
        let of_stores: Vec<_> = self.stores.iter().map(|store| store.revision(request)).collect();
        async move {
            let mut all = Revision::default();
            for of_store in of_stores {
                all.add(of_store.await?);
            }
            Some(all)
        }
        .boxed()
    }

    fn can_narrow(&self, request: &SelectRequest) -> bool {
        self.stores.iter().all(|store| store.can_narrow(request))
    }

    fn cut(&self) -> Option<crate::WriteCut> {
        self.stores.iter().find_map(|store| store.cut())
    }

    fn has_tasks(&self) -> bool {
        self.stores.iter().any(|store| store.has_tasks())
    }

    fn divide(&self, request: SelectRequest, size: SelectionSize) -> Division {
        let Some(own) = self.stores.iter().position(|store| store.has_tasks()) else {
            let series = self.select(request);
            return std::future::ready(DividedSelection::Whole { series, reason: "no other node has the series" })
                .boxed();
        };
        let others = self.stores.iter().enumerate().filter(|(at, _)| *at != own);
        let foreign = Selection::merged(others.map(|(_, store)| store.select(request.clone())));
        divide_beside(self.stores[own].clone(), foreign, request, size)
    }

    fn label_names(&self, query: LabelQuery) -> BoxFuture<'static, Result<LabelQueryResult, SelectError>> {
        Union::labels(self.stores.iter().map(|s| s.label_names(query.clone())).collect())
    }

    fn label_values(&self, name: &str, query: LabelQuery) -> BoxFuture<'static, Result<LabelQueryResult, SelectError>> {
        Union::labels(self.stores.iter().map(|s| s.label_values(name, query.clone())).collect())
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{Chunk, ChunkEncoding, Missing, Series, SeriesBatch, Shard, WantedLabels, WantedSamples};
    use model::{Labels, SeriesId, TenantId, TimeRange, TimestampMs};

    struct Fixed(Vec<SeriesBatch>, &'static str);

    impl Queryable for Fixed {
        fn select(&self, _: SelectRequest) -> Selection {
            let series = futures::stream::iter(self.0.clone().into_iter().map(Ok)).boxed();
            Selection::new(series, Missing::from_iter([self.1]))
        }
        fn label_names(&self, _: LabelQuery) -> BoxFuture<'static, Result<LabelQueryResult, SelectError>> {
            futures::future::ready(Ok(LabelQueryResult {
                values: vec!["a".into()],
                missing: Missing::from_iter(["w"]),
            }))
            .boxed()
        }
        fn label_values(&self, n: &str, _: LabelQuery) -> BoxFuture<'static, Result<LabelQueryResult, SelectError>> {
            futures::future::ready(Ok(LabelQueryResult { values: vec![n.into()], missing: Missing::new() })).boxed()
        }
    }

    fn series(id: u128, mints: &[i64]) -> Series {
        let chunk = |t: &i64| Chunk {
            encoding: ChunkEncoding::Xor,
            mint: TimestampMs(*t),
            maxt: TimestampMs(*t + 5),
            data: t.to_be_bytes().to_vec().into(),
        };
        Series { id: SeriesId(id), labels: Labels::empty(), chunks: mints.iter().map(chunk).collect() }
    }

    #[test]
    fn series_are_merged_by_id_and_equal_chunks_are_kept_once() {
        let a = Fixed(vec![vec![series(1, &[0, 10]), series(3, &[0])], vec![series(5, &[0])]], "x");
        let b = Fixed(vec![vec![series(2, &[0])], vec![series(3, &[0, 20]), series(6, &[0])]], "y");
        let union = Union::new(vec![Arc::new(a), Arc::new(b)]);
        let request = SelectRequest {
            tenant: TenantId::anonymous(),
            range: TimeRange::new(TimestampMs(0), TimestampMs(1)),
            matchers: vec![],
            shard: Shard::ALL,
            samples: WantedSamples::All,
            labels: WantedLabels::All,
            series_max: 10,
            deadline: None,
            sources: None,
            narrowed_by: Vec::new(),
            cut: None,
        };
        let mut selection = union.select(request);
        let batches: Vec<_> = (&mut selection).collect::<Vec<_>>().now_or_never().unwrap();
        assert_eq!(selection.missing(), ["x", "y"]);
        let all: Vec<_> = batches.into_iter().flat_map(|b| b.unwrap()).collect();
        let seen: Vec<_> =
            all.iter().map(|s| (s.id.0, s.chunks.iter().map(|c| c.mint.0).collect::<Vec<_>>())).collect();
        assert_eq!(seen, [(1, vec![0, 10]), (2, vec![0]), (3, vec![0, 20]), (5, vec![0]), (6, vec![0])]);
    }
}
