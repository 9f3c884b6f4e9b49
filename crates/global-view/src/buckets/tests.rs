use std::collections::BTreeMap;
use std::path::Path;
use std::sync::Arc;

use block::{LocalDirectory, Origin, SymbolsBuilder, WriterLimits};
use bucket::{Blocks, Bucket};
use chunkenc::{XorDecoder, XorEncoder};
use futures::StreamExt;
use model::{Labels, SeriesId, TenantId, TimeRange, TimestampMs};
use s3mock::{MockS3, Trouble};
use storage::{
    Chunk, ChunkEncoding, LabelQuery, Missing, Queryable, RevisionRequest, SelectError, SelectRequest, Shard, Union,
    WantedLabels, WantedSamples,
};
use tempfile::TempDir;
use tenants::Tenants;
use ulid::Ulid;

mod readers;

use crate::downsampled::tests::xor;
use crate::{BucketMetrics, ExternalSources, ForeignBuckets, GlobalView, ViewScope};

const HOUR: TimeRange = TimeRange { mint: TimestampMs(0), maxt: TimestampMs(3_600_000) };

/// The seconds of the samples of each series.
type Seconds = BTreeMap<String, Vec<i64>>;

/// A folder with the own bucket in `own`, and a foreign one in `old`.
struct Setup(TempDir, Tenants);

/// Parses `a=1,b=2`.
fn pairs(text: &str) -> impl Iterator<Item = (&str, &str)> {
    text.split(',').filter_map(|pair| pair.split_once('='))
}

impl Setup {
    fn new() -> Setup {
        let setup = Setup(tempfile::tempdir().unwrap(), Tenants::default());
        let old = setup.0.path().join("old");
        std::fs::create_dir(&old).unwrap();
        setup.write("old.yml", &format!("type: FILESYSTEM\nconfig: {{directory: {old:?}}}"));
        setup
    }

    fn write(&self, file: &str, text: &str) {
        std::fs::write(self.0.path().join(file), text).unwrap();
    }

    /// Writes a block of the first hour. Its series are named `m`, and their values are their seconds.
    fn block(&self, folder: &str, external: &str, series: &[(&str, &[i64])], sources: &[Ulid]) -> Ulid {
        let named = |stored| Labels::from_pairs(pairs(stored).chain([("__name__", "m")])).unwrap();
        let series: BTreeMap<Labels, &[i64]> =
            series.iter().map(|(stored, seconds)| (named(stored), *seconds)).collect();
        let folder = self.0.path().join(folder);
        let ulid = Ulid::generate();
        let mut symbols = SymbolsBuilder::default();
        std::fs::create_dir_all(&folder).unwrap();
        series.keys().for_each(|labels| symbols.add_labels(labels).unwrap());
        let disk = Arc::new(LocalDirectory);
        let limits = WriterLimits::default();
        let mut writer = block::Writer::create(disk, &folder, ulid, HOUR, symbols.finish(), limits).unwrap();
        for (labels, seconds) in series {
            let mut encoder = XorEncoder::new();
            seconds.iter().for_each(|second| encoder.append(second * 1000, *second as f64));
            let [mint, maxt] = [seconds[0], seconds[seconds.len() - 1]].map(|second| TimestampMs(second * 1000));
            let chunk = Chunk { encoding: ChunkEncoding::Xor, mint, maxt, data: encoder.into_bytes().into() };
            writer.add_series(&labels, &[chunk]).unwrap();
        }
        let labels = pairs(external).map(|(name, value)| (name.to_owned(), value.to_owned())).collect();
        let level = 1 + u32::from(!sources.is_empty());
        writer.finish(Origin { labels, level, sources: sources.to_vec(), ..Origin::default() }).unwrap();
        ulid
    }

    fn buckets(&self, settings: &str) -> Result<ForeignBuckets, String> {
        self.write("list.yml", &format!("buckets:\n- {{name: old, objstore_config_file: old.yml, {settings}}}"));
        let file = self.0.path().join("list.yml");
        ForeignBuckets::from_file(
            &file,
            &|_| None,
            &self.1,
            None,
            &limits::Memory::default(),
            &BucketMetrics::default(),
        )
        .map_err(|e| storage::chain(&e))
    }

    async fn open(&self, settings: &str) -> Store {
        let own = Blocks::load(Bucket::local(&self.0.path().join("own")).unwrap()).await.unwrap();
        let store = Store::new(own, Arc::new(self.buckets(settings).unwrap()));
        refresh(&store).await;
        store
    }

    /// Turns a block with one chunk into a downsampled one, whose only aggregates are these counts and sums.
    fn downsample(&self, ulid: Ulid, counts: &str, sums: &str) {
        let mut chunk = vec![0xff];
        for (encoding, data) in [xor(counts), xor(sums)] {
            chunk.extend([data.len() as u8, encoding.number()]);
            chunk.extend(data);
        }
        chunk.extend([0; 3]);
        let file = self.0.path().join(format!("old/{ulid}/chunks/000001"));
        let header = &std::fs::read(&file).unwrap()[..8];
        let checksum = crc32c::crc32c(&chunk).to_be_bytes();
        std::fs::write(&file, [header, &[chunk.len() as u8 - 1], &chunk, &checksum].concat()).unwrap();
        let file = format!("old/{ulid}/meta.json");
        let mut meta: serde_json::Value =
            serde_json::from_slice(&std::fs::read(self.0.path().join(&file)).unwrap()).unwrap();
        meta["thanos"]["downsample"]["resolution"] = 300_000.into();
        meta["thanos"]["files"] = serde_json::json!([]);
        self.write(&file, &meta.to_string());
    }
}

struct Store {
    view: GlobalView,
    buckets: Arc<ForeignBuckets>,
}

impl Store {
    fn new(own: Arc<dyn Queryable>, buckets: Arc<ForeignBuckets>) -> Store {
        let external = Arc::new(ExternalSources { buckets: Some(buckets.clone()), ..ExternalSources::default() });
        Store { view: external.view(own, ViewScope::Query, limits::Budget::default()), buckets }
    }
}

async fn refresh(store: &Store) {
    for bucket in &store.buckets.buckets {
        bucket.refresh_top(None).await;
        for source in bucket.sources() {
            source.refresh().await;
        }
    }
}

fn problems(store: &Store) -> String {
    store.buckets.buckets.iter().flat_map(|bucket| bucket.problems()).map(|problem| problem.description).collect()
}

fn request(selector: &str) -> SelectRequest {
    SelectRequest {
        tenant: TenantId::anonymous(),
        range: HOUR,
        matchers: promql::parse_selector(selector).unwrap(),
        shard: Shard::ALL,
        samples: WantedSamples::All,
        labels: WantedLabels::All,
        series_max: usize::MAX,
        deadline: None,
        sources: None,
        narrowed_by: Vec::new(),
        cut: None,
    }
}

/// Also returns the warnings. Checks ids, order and values, and that no warning would fail a rule.
async fn run(store: &Store, request: SelectRequest) -> Result<(Seconds, String), SelectError> {
    let range = request.range;
    let tenant = request.tenant.clone();
    let mut selection = store.view.select(request);
    let mut found = Seconds::new();
    let mut last = None;
    let missing = Missing::new();
    while let Some(batch) = selection.next().await {
        for series in batch? {
            assert_eq!(series.id, SeriesId::compute(&tenant, &series.labels, &mut Vec::new()));
            assert!(last.replace(series.id) < Some(series.id) && series.chunks.is_sorted_by_key(|chunk| chunk.mint));
            let decoders = series.chunks.iter().map(|chunk| XorDecoder::new(&chunk.data).unwrap());
            let samples = decoders.flat_map(|mut decoder| std::iter::from_fn(move || decoder.next().unwrap()));
            let samples = samples.filter(|(at, _)| range.contains(TimestampMs(*at)));
            let checked = samples.inspect(|(at, value)| assert_eq!(*at as f64, value * 1000.0));
            let seconds: std::collections::BTreeSet<i64> = checked.map(|(at, _)| at / 1000).collect();
            let labels = series.labels.without_metric_name();
            let labels: Vec<String> = labels.iter().map(|label| format!("{}={}", label.name, label.value)).collect();
            found.insert(labels.join(","), seconds.into_iter().collect());
        }
    }
    selection.copy_missing(&missing);
    assert_eq!(missing.awaited(), [] as [String; 0]);
    Ok((found, missing.to_vec().join("\n")))
}

/// Returns the warnings.
async fn check_incomplete(store: &Store, selector: &str, expected: &[(&str, &[i64])]) -> String {
    let (found, warnings) = run(store, request(selector)).await.unwrap();
    let expected: Seconds = expected.iter().map(|(labels, seconds)| ((*labels).to_owned(), seconds.to_vec())).collect();
    assert_eq!(found, expected, "{selector}");
    warnings
}

async fn check(store: &Store, selector: &str, expected: &[(&str, &[i64])]) {
    assert_eq!(check_incomplete(store, selector, expected).await, "");
}

#[tokio::test]
async fn external_labels_are_added_matched_and_listed() {
    let setup = Setup::new();
    setup.block("old", "site=eu,replica=a", &[("n=1", &[1]), ("n=2,site=stored", &[2])], &[]);
    setup.block("old", "site=us,tenant_id=t", &[("n=3", &[3])], &[]);
    setup.block("own", "", &[("n=4", &[4])], &[]);
    let store = setup.open("layout: thanos, replica_labels: [replica]").await;
    let all: [(&str, &[i64]); 4] =
        [("n=1,site=eu", &[1]), ("n=2,site=eu", &[2]), ("n=3,site=us,tenant_id=t", &[3]), ("n=4", &[4])];
    check(&store, "m", &all).await;
    check(&store, r#"{site="eu"}"#, &all[..2]).await;
    check(&store, r#"m{site!="eu"}"#, &all[2..]).await;
    check(&store, r#"m{site=""}"#, &all[3..]).await;
    check(&store, r#"m{replica="a",n="1"}"#, &all[..1]).await;
    check(&store, r#"m{site="stored"}"#, &[]).await;
    for (name, selectors, expected) in [
        ("", &[][..], "__name__ n site tenant_id"),
        ("", &[r#"{n="1"}"#], "__name__ n site"),
        ("site", &[], "eu us"),
        ("site", &[r#"{n="3"}"#], "us"),
        ("n", &[r#"{site="eu"}"#, r#"{n="4"}"#], "1 2 4"),
        ("replica", &[], ""),
    ] {
        let matcher_sets = selectors.iter().map(|selector| request(selector).matchers).collect();
        let query = LabelQuery { tenant: TenantId::anonymous(), range: HOUR, matcher_sets, limit: None };
        let response =
            if name.is_empty() { store.view.label_names(query) } else { store.view.label_values(name, query) };
        assert_eq!(response.await.unwrap().values.join(" "), expected, "{name} {selectors:?}");
    }
    assert_eq!(problems(&store), "");
}

#[tokio::test]
async fn replicas_fill_the_gaps_of_the_own_series_in_their_order() {
    let setup = Setup::new();
    setup.block("own", "", &[("n=1", &[0, 10, 20, 30])], &[]);
    setup.block("old", "replica=b", &[("n=1", &[2, 12, 22, 32, 42, 52, 62, 72, 82, 92])], &[]);
    setup.block("old", "", &[("n=1,replica=a", &[1, 11, 21, 31, 41, 51, 61])], &[]);
    let store = setup.open("layout: thanos, replica_labels: [replica]").await;
    let expected = [0, 10, 20, 30, 41, 51, 61, 72, 82, 92];
    check(&store, "m", &[("n=1", &expected)]).await;
    for samples in [WantedSamples::All, WantedSamples::Newest] {
        let range = TimeRange::new(TimestampMs(30_500), TimestampMs(63_000));
        let (part, _) = run(&store, SelectRequest { range, samples, ..request("m") }).await.unwrap();
        assert_eq!(part["n=1"], expected[4..7], "a part of the range has the samples of the whole");
    }
}

#[tokio::test]
async fn many_own_and_foreign_series_come_in_the_order_of_their_ids() {
    let setup = Setup::new();
    let names = (0..3000).map(|n| format!("n={n}")).collect::<Vec<_>>();
    setup.block("own", "", &names[..2000].iter().map(|n| (&**n, &[1][..])).collect::<Vec<_>>(), &[]);
    setup.block("old", "", &names[1000..].iter().map(|n| (&**n, &[2000][..])).collect::<Vec<_>>(), &[]);
    let store = setup.open("layout: thanos").await;
    let expected = names.iter().enumerate().map(|(n, name)| (&**name, [&[1][..], &[1, 2000], &[2000]][n / 1000]));
    check(&store, "m", &expected.collect::<Vec<_>>()).await;
    let half = |index| run(&store, SelectRequest { shard: Shard { index, count: 2 }, ..request("m") });
    assert_eq!(half(0).await.unwrap().0.len() + half(1).await.unwrap().0.len(), 3000);
    let rejected = run(&store, SelectRequest { series_max: 2999, ..request("m") }).await;
    assert!(matches!(rejected, Err(SelectError::TooManySeries { limit: 2999 })));
}

#[tokio::test]
async fn the_folders_of_mimir_are_read_without_internal_labels_and_with_all_shards() {
    let setup = Setup::new();
    let copies = [&[1, 2][..], &[2, 3], &[1, 3]].map(|s| setup.block("old/a", "__org_id__=a", &[("n=1", s)], &[]));
    setup.block("old/b", "__compactor_shard_id__=1_of_2", &[("n=1", &[4])], &copies);
    setup.block("old/b", "__compactor_shard_id__=2_of_2", &[("n=2", &[5])], &copies);
    setup.block("old/c", "", &[("n=1", &[6])], &[]);
    let store = setup.open("layout: mimir, tenants: [{source: a}, {source: b, labels: {team: b}}]").await;
    check(&store, "m", &[("n=1", &[1, 2, 3]), ("n=1,team=b", &[4]), ("n=2,team=b", &[5])]).await;
    let of_other = SelectRequest { tenant: TenantId::new("a").unwrap(), ..request("m") };
    assert_eq!(run(&store, of_other).await.unwrap().0, Seconds::new());

    let error = setup.buckets("layout: mimir, tenants: [{source: typo}]").err().unwrap();
    assert!(
        error.starts_with("open the foreign bucket old/typo") && !setup.0.path().join("old/typo").exists(),
        "{error}"
    );
    assert!(problems(&setup.open("layout: thanos").await).contains("has no blocks"));
}

#[tokio::test]
async fn tenant_id_selects_the_blocks_of_thanos() {
    let setup = Setup::new();
    for (external, second) in [("tenant_id=a,site=eu", 1), ("tenant_id=b", 2), ("site=us", 3)] {
        setup.block("old", external, &[("", &[second])], &[]);
    }
    check(&setup.open("layout: thanos, tenants: [{source: a}]").await, "m", &[("site=eu", &[1])]).await;
    let store = setup.open("layout: thanos, tenants: [{source: ''}, {source: typo, labels: {a: b}}]").await;
    check(&store, "m", &[("site=us", &[3])]).await;
    assert!(problems(&store).contains("has no blocks of the tenant \"typo\""));
}

#[tokio::test]
async fn a_running_compactor_is_followed_and_downsampled_blocks_are_read_when_raw_ones_are_gone() {
    let setup = Setup::new();
    let mark = |ulid: Ulid| setup.write(&format!("old/{ulid}/deletion-mark.json"), "{}");
    let small = [1, 2].map(|second| setup.block("old", "site=eu", &[("", &[second])], &[]));
    let store = setup.open("layout: thanos").await;
    check(&store, "m", &[("site=eu", &[1, 2])]).await;
    // Its samples differ, to show which block is read.
    let [merged, coarse] = [3, 4].map(|second| setup.block("old", "site=eu", &[("", &[second])], &small));
    setup.downsample(coarse, "4=2", "4=480");
    refresh(&store).await;
    check(&store, "m", &[("site=eu", &[3])]).await;
    small.into_iter().chain([merged]).for_each(mark);
    refresh(&store).await;
    assert!(store.view.infos().is_empty());
    check(&store, "m", &[("site=eu", &[240])]).await;
    assert!(store.view.infos()[0].ends_with("the result uses data that is downsampled to 5m"));
    check(&store, r#"m{site="us"}"#, &[]).await;
}

#[tokio::test]
async fn downsampled_history_is_served_with_a_warning_but_not_to_a_client_that_reads_aggregates() {
    let setup = Setup::new();
    setup.block("old", "site=us", &[("", &[1])], &[]);
    setup.downsample(setup.block("old", "site=eu", &[("", &[4])], &[]), "4=2", "4=480");
    let buckets = setup.open("layout: thanos").await.buckets;
    let external = Arc::new(ExternalSources { buckets: Some(buckets.clone()), ..ExternalSources::default() });
    let store = |scope| {
        let view = external.view(Arc::new(Union::new(Vec::new())), scope, limits::Budget::default());
        Store { view, buckets: buckets.clone() }
    };
    let warning = check_incomplete(&store(ViewScope::Served), "m", &[("site=eu", &[240]), ("site=us", &[1])]).await;
    assert_eq!(warning, "some samples are averages of data that is downsampled to 5m");
    let warning = check_incomplete(&store(ViewScope::ServedRaw), "m", &[("site=us", &[1])]).await;
    assert!(warning.ends_with("downsampled samples are not served to a Thanos querier"), "{warning}");
    check(&store(ViewScope::ServedRaw), r#"m{site="us"}"#, &[("site=us", &[1])]).await;
}

#[tokio::test]
async fn corrupt_blocks_are_named_until_they_are_restored() {
    let setup = Setup::new();
    let [_, corrupt] = [1, 2].map(|second| setup.block("old", "", &[("", &[second])], &[]));
    for file in ["meta.json", "index", "chunks/000001"] {
        let path = setup.0.path().join(format!("old/{corrupt}/{file}"));
        let intact = std::fs::read(&path).unwrap();
        std::fs::write(&path, &intact[..intact.len() - 3]).unwrap();
        let store = setup.open("layout: thanos").await;
        let warnings = check_incomplete(&store, "m", &[("", &[1])]).await;
        assert!(warnings.contains(&format!("cannot be read, such as {corrupt}")), "{warnings}");
        assert!(problems(&store).contains(&corrupt.to_string()), "{file}");
        std::fs::write(&path, intact).unwrap();
        refresh(&store).await;
        check(&store, "m", &[("", &[1, 2])]).await;
        assert_eq!(problems(&store), "");
    }
}

fn upload(folder: &Path, prefix: &str, mock: &MockS3) {
    for entry in std::fs::read_dir(folder).unwrap().map(Result::unwrap) {
        let key = format!("{prefix}{}", entry.file_name().display());
        match std::fs::read(entry.path()) {
            Ok(bytes) => mock.put(&key, bytes),
            Err(_) => upload(&entry.path(), &format!("{key}/"), mock),
        }
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn an_object_store_is_never_written_and_its_outages_are_named() {
    let setup = Setup::new();
    let mock = MockS3::start().unwrap();
    setup.block("old/a", "", &[("n=1", &[1])], &[]);
    setup.block("own", "", &[("n=2", &[2])], &[]);
    upload(&setup.0.path().join("old"), "blocks/", &mock);
    setup.write("old.yml", &(mock.config("max_retries: 1") + "prefix: blocks"));
    let is_down = Arc::new(std::sync::atomic::AtomicBool::new(true));
    let set_down = |down| is_down.store(down, std::sync::atomic::Ordering::SeqCst);
    let of_mock = is_down.clone();
    mock.doom(Trouble::SlowDown, usize::MAX, move |_| of_mock.load(std::sync::atomic::Ordering::SeqCst));
    let store = setup.open("layout: mimir, tenants: [{source: a}], sync_interval: 1s").await;
    let own: [(&str, &[i64]); 1] = [("n=2", &[2])];
    assert!(check_incomplete(&store, "m", &own).await.contains("old/a could not be listed yet"));
    assert!(problems(&store).contains("cannot be listed"));
    set_down(false);
    refresh(&store).await;
    set_down(true);
    assert!(check_incomplete(&store, "m", &own).await.contains("1 of its blocks cannot be read"));
    refresh(&store).await;
    store.buckets.buckets[0].sources()[0].age_list(std::time::Duration::from_secs(4));
    assert!(check_incomplete(&store, "other", &[]).await.contains("the samples of its new blocks are missing"));
    set_down(false);
    refresh(&store).await;
    check(&store, "m", &[("n=1", &[1]), own[0]]).await;
    assert!(mock.take_requests().iter().all(|request| ["GET", "HEAD"].contains(&&*request.method)));
}

#[test]
fn a_blank_file_is_a_problem() {
    let setup = Setup::new();
    for (text, count) in [("", 1), ("# []\nbuckets:\n", 1), ("buckets: []", 0)] {
        setup.write("list.yml", text);
        let file = setup.0.path().join("list.yml");
        let health = health::ProblemRegistry::default();
        ForeignBuckets::from_file(
            &file,
            &|_| None,
            &setup.1,
            None,
            &limits::Memory::default(),
            &BucketMetrics::default(),
        )
        .unwrap()
        .report_to(&health);
        assert_eq!(health.own(TimestampMs(0)).len(), count, "{text}");
    }
}

#[tokio::test]
async fn huge_tombstones_are_not_read() {
    let setup = Setup::new();
    let ulid = setup.block("old", "", &[("", &[1])], &[]);
    let file = std::fs::File::create(setup.0.path().join(format!("old/{ulid}/tombstones"))).unwrap();
    file.set_len(3 << 30).unwrap();
    let warnings = check_incomplete(&setup.open("layout: thanos").await, "m", &[]).await;
    assert!(warnings.contains("it has 3221225472 bytes"), "{warnings}");
}

#[tokio::test]
async fn cached_results_count_until_a_matching_block_changes_and_never_with_a_warning() {
    let setup = Setup::new();
    let store = Store::new(Arc::new(Union::new(Vec::new())), setup.open("layout: thanos").await.buckets);
    let selectors = vec![request(r#"m{site="eu"}"#).matchers];
    let request = RevisionRequest { tenant: TenantId::anonymous(), range: HOUR, selectors, since: Vec::new() };
    let first = store.view.revision(&request).await.unwrap();
    for (external, unchanged_before) in [("site=us", HOUR.maxt), ("site=eu", TimestampMs(-300_000))] {
        setup.block("old", external, &[("", &[1])], &[]);
        refresh(&store).await;
        assert_eq!(store.view.revision(&request).await.unwrap().unchanged_before(&first, HOUR), unchanged_before);
    }
    let corrupt = setup.block("old", "", &[("", &[1])], &[]);
    setup.write(&format!("old/{corrupt}/meta.json"), "{");
    refresh(&store).await;
    assert_eq!(store.view.revision(&request).await, None);
}

#[tokio::test]
async fn the_own_store_divides_only_selections_without_foreign_series() {
    let setup = Setup::new();
    setup.block("old", "site=eu", &[("n=1", &[1])], &[]);
    let store = setup.open("layout: thanos").await;
    for (selector, is_foreign) in [("m", true), (r#"m{site="us"}"#, false), (r#"m{n="2"}"#, false)] {
        let divided = store.view.divide(request(selector), storage::SelectionSize::Large).await;
        let storage::DividedSelection::Whole { series, reason } = divided else { panic!("blocks have no tasks") };
        assert_eq!((reason.contains("foreign"), series.count().await), (is_foreign, usize::from(is_foreign)));
    }
}
