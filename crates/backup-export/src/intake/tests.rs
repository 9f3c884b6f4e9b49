//! Random sources meet random stored series, in a server that keeps the larger of two values as the real one does.

use std::cell::RefCell;
use std::collections::{BTreeMap, BTreeSet};
use std::path::Path;
use std::rc::Rc;

use block::BlockMeta;
use harness::Random;
use model::{DurationMs, Labels, Matcher, SampleValue, TimeRange, TimestampMs};
use sample_transfer::{RawSeries, TransferProgress, UploadLimits, Uploaded};
use storage::chunks::{decode, encode};
use ulid::Ulid;

use super::*;

const INTERVAL_MS: i64 = 60_000;
/// The source has two batches of this many scrapes.
const SCRAPES: i64 = 20;

/// Values by series and time.
type Values = BTreeMap<(Labels, i64), f64>;

#[derive(Default)]
struct Server {
    values: RefCell<Values>,
    names: RefCell<BTreeSet<Ulid>>,
    limits: UploadLimits,
    by_series: DestinationSeriesRetentions,
    /// A metric that vanishes from each uploaded block.
    removed: Option<&'static str>,
    /// What others write during an upload.
    arriving: Values,
}

impl StoredSampleReader for &Server {
    fn may_have_samples(&mut self, range: TimeRange) -> Result<bool, Error> {
        Ok(!within(&self.values.borrow(), range).is_empty())
    }

    fn read(&mut self, _: &BTreeSet<&str>, range: TimeRange, each: &mut EachSeries<'_>) -> Result<(), Error> {
        Ok(within(&self.values.borrow(), range).into_iter().try_for_each(each)?)
    }
}

impl Server {
    fn upload(&self, folder: &Path, meta: &BlockMeta) -> Uploaded {
        if !self.names.borrow_mut().insert(meta.ulid) {
            return Uploaded::Held;
        }
        let block = IntakeBlock { folder: folder.to_owned(), meta: meta.clone(), _guard: Rc::new(()) }.open().unwrap();
        let mut values = self.values.borrow_mut();
        values.extend(self.arriving.clone());
        for series in block.postings(&[]).unwrap() {
            let (labels, chunks) = block.read_series(series).unwrap();
            for (at, value) in chunks.iter().flat_map(|chunk| decode(chunk).unwrap()) {
                let SampleValue::Float(value) = value else { panic!("no float") };
                values.entry((labels.clone(), at)).and_modify(|old| *old = old.max(value)).or_insert(value);
            }
        }
        values.retain(|(labels, _), _| labels.metric_name() != self.removed);
        Uploaded::Stored
    }

    /// Both passes, as the commands make them. Each of `source` is a block in each batch.
    fn take(&self, source: &[Values], options: Options, known_name: KnownName) -> Result<IntakeAccount, Error> {
        // Blocks are flushed, which takes no time in memory.
        let scratch = tempfile::tempdir_in("/dev/shm").or_else(|_| tempfile::tempdir()).unwrap();
        let batches = [0, SCRAPES * INTERVAL_MS].map(|from| {
            let range = TimeRange::new(TimestampMs(from), TimestampMs(from + SCRAPES * INTERVAL_MS));
            let block = |values| {
                let mut builder = IntakeBlockBuilder::new(scratch.path()).unwrap();
                within(values, range).into_iter().try_for_each(|series| builder.add(series)).unwrap();
                builder.finish().unwrap().map(|part| Indexed::open(part).unwrap())
            };
            IntakeBatch { range, blocks: source.iter().filter_map(block).collect() }
        });
        let mut account = IntakeAccount::default();
        let upload = |folder: &Path, meta: &BlockMeta, _: &TransferProgress| Ok(self.upload(folder, meta));
        let retention = DestinationRetention { limits: self.limits, now: TimestampMs(1 << 40) };
        let mut to = IntakeDestination::new(
            Box::new(self),
            &upload,
            options,
            known_name,
            retention,
            scratch.path(),
            &mut account,
        );
        to.by_series = self.by_series.clone();
        let mut plan = IntakePlan::default();
        for batch in &batches {
            if to.needs_plan(batch.range)? {
                to.plan(batch, &mut plan)?;
            }
        }
        plan.check(&options)?;
        for batch in batches {
            to.add(batch, &TransferProgress::hidden())?;
        }
        to.confirm_all()?;
        drop(to);
        assert_eq!(account.read, source.iter().map(|values| values.len() as u64).sum::<u64>());
        assert_eq!(account.read, account.stored + account.held + account.left_out.values().sum::<u64>());
        Ok(account)
    }
}

fn within(values: &Values, range: TimeRange) -> Vec<RawSeries> {
    let mut series: BTreeMap<&Labels, Vec<_>> = BTreeMap::new();
    for ((labels, at), value) in values.iter().filter(|((_, at), _)| range.contains(TimestampMs(*at))) {
        series.entry(labels).or_default().push((*at, SampleValue::Float(*value)));
    }
    series.into_iter().map(|(labels, samples)| RawSeries { labels: labels.clone(), chunks: encode(samples) }).collect()
}

fn series(name: &str, site: &str) -> Labels {
    Labels::from_pairs([("__name__", name), ("site", site)]).unwrap()
}

/// A target that is scraped for some time, with an outage.
fn scraped(random: &mut Random, labels: &Labels, offset_ms: i64) -> Values {
    let first = random.between(0, SCRAPES - 5);
    let last = random.between(SCRAPES + 5, 2 * SCRAPES - 1);
    let down = random.between(first + 3, last);
    let outage = down..down + random.between(0, 8);
    let scrapes = (first..=last).filter(|scrape| !outage.contains(scrape));
    scrapes.map(|scrape| ((labels.clone(), scrape * INTERVAL_MS + offset_ms), random.pick(&[1.0, 1.0, 2.0]))).collect()
}

/// Whether a time lies between two scrapes of a metric that follow each other, or at one.
fn is_complete(values: &Values, (labels, at): &(Labels, i64)) -> bool {
    let has = |time: i64| values.keys().any(|(other, at)| *at == time && other.metric_name() == labels.metric_name());
    let before = at - at % INTERVAL_MS;
    has(*at) || has(before) && has(before + INTERVAL_MS)
}

#[test]
fn no_complete_answer_changes_and_a_second_run_changes_nothing() {
    let mut random = Random::new(harness::seed("no_complete_answer_changes_and_a_second_run_changes_nothing"));
    for case in 0..150 {
        let mut before = Values::new();
        // Two blocks whose samples interleave, as with samples that came out of order.
        let mut source = [Values::new(), Values::new()];
        let options = Options { fills_gaps: !random.one_in(3), ..Options::default() };
        let mut may_stop = false;
        for name in ["a", "b", "c"] {
            let [stored, offered] = [(); 2].map(|()| series(name, if random.one_in(16) { "north" } else { "" }));
            let offset_ms = random.pick(&[0, 0, 7000]);
            if !random.one_in(4) {
                before.extend(scraped(&mut random, &stored, 0));
                may_stop |= stored != offered || offset_ms > 0 && !options.fills_gaps;
            }
            for (key, value) in scraped(&mut random, &offered, offset_ms) {
                source[random.index(2)].insert(key, value);
            }
        }
        let server = Server { values: before.clone().into(), ..Server::default() };
        let known_name = random.pick(&[KnownName::Deleted, KnownName::Lost]);
        let mut expected = before.clone();
        let Ok(account) = server.take(&source, options, known_name) else {
            assert!(may_stop && *server.values.borrow() == before, "case {case}");
            continue;
        };
        expected.extend(source.iter().flat_map(Values::clone).filter(|(key, _)| !is_complete(&before, key)));
        let after = server.values.borrow().clone();
        let differing = expected.keys().chain(after.keys()).find(|key| expected.get(key) != after.get(key));
        assert_eq!(differing, None, "case {case}");
        assert_eq!((account.stored, account.failures), ((after.len() - before.len()) as u64, 0), "case {case}");
        let second = server.take(&source, options, known_name).unwrap();
        assert!(second.blocks_stored + second.failures == 0 && *server.values.borrow() == after, "case {case}");
    }
}

fn two_series() -> [Values; 1] {
    [Values::from(["a", "b"].map(|name| ((series(name, ""), 0), 1.0)))]
}

#[test]
fn what_the_server_has_had_comes_back_only_if_it_counts_as_lost() {
    let server = Server::default();
    server.take(&two_series(), Options::default(), KnownName::Deleted).unwrap();
    server.values.borrow_mut().pop_last();
    for (known_name, failures, values) in [(KnownName::Deleted, 1, 1), (KnownName::Lost, 0, 2)] {
        let account = server.take(&two_series(), Options::default(), known_name).unwrap();
        assert_eq!((account.failures, server.values.borrow().len()), (failures, values));
    }
}

#[test]
fn a_series_that_vanishes_is_a_failure_unless_the_retention_explains_it() {
    let short = Some(DurationMs(1));
    let only = |name: &str| {
        DestinationSeriesRetentions(vec![(vec![Matcher::equal("__name__", name)], short), (Vec::new(), None)])
    };
    for (retention_min, by_series, reason, failures) in [
        (None, DestinationSeriesRetentions::default(), SkipReason::Failed, 1),
        (short, DestinationSeriesRetentions::default(), SkipReason::Expired, 0),
        (short, only("a"), SkipReason::Failed, 1),
        (short, only("b"), SkipReason::Expired, 0),
    ] {
        let limits = UploadLimits { retention_min, ..UploadLimits::default() };
        let server = Server { limits, by_series, removed: Some("b"), ..Server::default() };
        let account = server.take(&two_series(), Options::default(), KnownName::Deleted).unwrap();
        assert_eq!((account.left_out, account.failures), ([(reason, 1)].into(), failures));
    }
}

#[test]
fn another_value_that_the_server_returns_after_the_upload_is_not_confirmed() {
    let server = Server { arriving: Values::from([((series("a", ""), 0), 2.0)]), ..Server::default() };
    let account = server.take(&two_series(), Options::default(), KnownName::Deleted).unwrap();
    assert_eq!((account.stored, account.confirmed, account.failures), (1, 1, 0));
    assert_eq!(account.left_out, [(SkipReason::OtherValue, 1)].into());
}
