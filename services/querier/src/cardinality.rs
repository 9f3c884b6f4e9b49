//! Merges the cardinality of all groups of ingesters for `/api/v1/status/tsdb`.

use std::collections::BTreeMap;

use model::METRIC_NAME;
use role_api::HeadCardinality;

use crate::{Ranking, TsdbStatus};

/// Number of series for each value of a label.
type Values<'a> = Vec<(&'a str, u64)>;

impl TsdbStatus {
    /// Merges the cardinality of groups, which have no series in common. Rankings have at most `limit` entries. Takes a
    /// while, so it must run on a compute thread.
    pub fn from_groups(groups: &[HeadCardinality], limit: usize) -> TsdbStatus {
        let mut labels: BTreeMap<&str, Values<'_>> = BTreeMap::new();
        for (name, values) in groups.iter().flat_map(|group| &group.labels) {
            labels.entry(name).or_default().extend(values.iter().map(|(value, count)| (value.as_str(), *count)));
        }
        for values in labels.values_mut() {
            // The values of each group are sorted, and the stable sort only merges such runs.
            values.sort_by_key(|(value, _)| *value);
            values.dedup_by(|(value, count), (kept, sum)| {
                *sum += if value == kept { *count } else { 0 };
                value == kept
            });
        }
        let by_name = |size: &dyn Fn(&str, &Values<'_>) -> u64| {
            let sizes = labels.iter().map(|(name, values)| (*name, size(name, values)));
            top(sizes.collect(), limit, |name| (*name).to_owned())
        };
        let metrics = labels.get(METRIC_NAME).into_iter().flatten().copied().collect();
        let pairs = labels.iter().flat_map(|(name, values)| values.iter().map(move |(v, count)| ((*name, *v), *count)));
        let bounds = || groups.iter().filter_map(|group| group.bounds);
        TsdbStatus {
            series_count: groups.iter().map(|group| group.series_count).sum(),
            label_pair_count: labels.values().map(|values| values.len() as u64).sum(),
            chunk_count: groups.iter().map(|group| group.chunk_count).sum(),
            mint: bounds().map(|(mint, _)| mint).min(),
            maxt: bounds().map(|(_, maxt)| maxt).max(),
            series_by_metric: top(metrics, limit, |name| (*name).to_owned()),
            values_by_label: by_name(&|_, values| values.len() as u64),
            bytes_by_label: by_name(&|name, values| {
                values.iter().map(|(value, count)| count * (text_bytes(name) + text_bytes(value))).sum()
            }),
            series_by_pair: top(pairs.collect(), limit, |(name, value)| format!("{name}={value}")),
        }
    }
}

/// Size of a string in the labels of a series in Prometheus' memory: the string and its length, which takes one byte or
/// four.
fn text_bytes(text: &str) -> u64 {
    text.len() as u64 + if text.len() < 255 { 1 } else { 4 }
}

/// The entries with the largest counts; equal counts are sorted by name. Only these entries get a text.
fn top<K: Ord>(mut entries: Vec<(K, u64)>, limit: usize, text: impl Fn(&K) -> String) -> Ranking {
    let by_rank = |a: &(K, u64), b: &(K, u64)| b.1.cmp(&a.1).then_with(|| a.0.cmp(&b.0));
    if limit < entries.len() {
        entries.select_nth_unstable_by(limit, by_rank);
        entries.truncate(limit);
    }
    entries.sort_unstable_by(by_rank);
    entries.iter().map(|(key, count)| (text(key), *count)).collect()
}

#[cfg(test)]
mod tests {
    use model::TimestampMs;

    use super::*;

    /// Parses labels like `a=x:2 a=y:1`. A name may occur several times.
    fn group(series_count: u64, bounds: Option<(i64, i64)>, pairs: &str) -> HeadCardinality {
        let pair = |text: &str| {
            let (pair, count) = text.split_once(':').unwrap();
            let (name, value) = pair.split_once('=').unwrap();
            (name.to_owned(), vec![(value.to_owned(), count.parse().unwrap())])
        };
        let bounds = bounds.map(|(mint, maxt)| (TimestampMs(mint), TimestampMs(maxt)));
        HeadCardinality { series_count, chunk_count: 10, bounds, labels: pairs.split_whitespace().map(pair).collect() }
    }

    fn shown(ranking: &Ranking) -> String {
        ranking.iter().map(|(name, count)| format!("{name}:{count}")).collect::<Vec<_>>().join(" ")
    }

    #[test]
    fn labels_of_several_groups_are_merged() {
        let groups = [
            group(3, Some((5, 9)), "__name__=up:1 __name__=cpu:2 job=node:3 cpu=0:1 cpu=10:1"),
            group(2, Some((1, 7)), "__name__=cpu:2 job=node:2 cpu=0:1 cpu=2:1"),
            group(0, None, ""),
        ];
        let status = TsdbStatus::from_groups(&groups, 3);
        assert_eq!((status.series_count, status.chunk_count, status.label_pair_count), (5, 30, 6));
        assert_eq!((status.mint, status.maxt), (Some(TimestampMs(1)), Some(TimestampMs(9))));
        assert_eq!(shown(&status.series_by_metric), "cpu:4 up:1");
        assert_eq!(shown(&status.values_by_label), "cpu:3 __name__:2 job:1");
        assert_eq!(shown(&status.bytes_by_label), "__name__:64 job:45 cpu:25");
        assert_eq!(shown(&status.series_by_pair), "job=node:5 __name__=cpu:4 cpu=0:2");
        assert_eq!(shown(&TsdbStatus::from_groups(&groups, 1).series_by_pair), "job=node:5");
        assert_eq!(TsdbStatus::from_groups(&[], 9).mint, None);
    }

    #[test]
    fn a_ranking_is_the_start_of_the_full_one() {
        let pairs = Vec::from_iter((0..200).map(|n| format!("l{}=v{}:{}", n % 3, n * 7 % 50, n % 4 + 1))).join(" ");
        let groups = [group(1, None, &pairs), group(1, None, "l0=v0:9 l1=w:2")];
        let full = TsdbStatus::from_groups(&groups, usize::MAX).series_by_pair;
        assert_eq!((full.len(), full.iter().map(|(_, count)| count).sum::<u64>()), (151, 511));
        for limit in 0..=full.len() {
            assert_eq!(TsdbStatus::from_groups(&groups, limit).series_by_pair, full[..limit]);
        }
    }
}
