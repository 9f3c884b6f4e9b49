//! Exports from a server of remote read that the test controls.
#![allow(clippy::disallowed_methods, reason = "tests start their own tasks")]
#![expect(clippy::unwrap_used, reason = "a test")]

use std::collections::BTreeMap;
use std::fs;
use std::sync::{Arc, Mutex};

use axum::extract::Query as Parameters;
use axum::http::{HeaderValue, StatusCode};
use axum::response::{IntoResponse, Response};
use backup_export::export::{Export, ExportCounts, ExportFormat, ExportSummary};
use bytes::Bytes;
use model::{FloatHistogram, Labels, SampleValue, TimeRange, TimestampMs};
use parquet::file::reader::SerializedFileReader;
use parquet::record::RowAccessor;
use read_protocol::RawSeries;
use read_protocol::remote_read::{self, CHUNKS_TYPE, RemoteReadRequest, STORED_HEADER, WARNING_HEADER};
use sample_transfer::{Connection, DAY};
use storage::chunks::Sample;
use ulid::Ulid;

#[derive(Default)]
struct Store {
    series: Vec<(Labels, Vec<Sample>)>,
    samples_max: Option<usize>,
    /// Responses with samples from this time on end with the text of an error.
    fails_from: Option<i64>,
    gap: Option<&'static str>,
    is_prometheus: bool,
    requested: Vec<TimeRange>,
}

struct Harness {
    store: Arc<Mutex<Store>>,
    connection: Connection,
    export: Export,
    _folder: tempfile::TempDir,
    _runtime: tokio::runtime::Runtime,
}

impl Store {
    fn respond(&mut self, parameters: &BTreeMap<String, String>, body: &[u8]) -> Response {
        let query = RemoteReadRequest::decode(body).unwrap().queries.unwrap().remove(0);
        let [shard, shards] = ["shard", "shards"].map(|name| parameters[name].parse::<usize>().unwrap());
        self.requested.push(query.range);
        let mut out = Vec::new();
        let mut count = 0;
        for (number, (labels, samples)) in self.series.iter().enumerate() {
            if number * shards / self.series.len() == shard && query.matchers.iter().all(|m| m.matches_labels(labels)) {
                count += samples.iter().filter(|(at, _)| query.range.contains(TimestampMs(*at))).count();
                // Whole chunks, as some servers send them.
                let series = RawSeries { labels: labels.clone(), chunks: storage::chunks::encode(samples.clone()) };
                remote_read::put_frames(&mut out, 0, &series, 100);
            }
        }
        if self.samples_max.is_some_and(|max| count > max) {
            return (StatusCode::UNPROCESSABLE_ENTITY, "too many samples").into_response();
        }
        if self.fails_from.is_some_and(|from| query.range.maxt.0 > from) {
            out.extend_from_slice(b"the disk is broken\n");
        }
        let mut response = ([("content-type", CHUNKS_TYPE)], out).into_response();
        if !self.is_prometheus {
            response.headers_mut().insert(STORED_HEADER, HeaderValue::from_static("true"));
        }
        if let Some(gap) = self.gap {
            response.headers_mut().insert(WARNING_HEADER, HeaderValue::from_static(gap));
        }
        response
    }
}

impl Harness {
    fn new(format: ExportFormat, series: Vec<(Labels, Vec<Sample>)>) -> Harness {
        let store = Arc::new(Mutex::new(Store { series, ..Store::default() }));
        let served = store.clone();
        let router = axum::Router::new().fallback(async move |parameters: Parameters<_>, body: Bytes| {
            served.lock().unwrap().respond(&parameters.0, &body)
        });
        let runtime = tokio::runtime::Builder::new_multi_thread().worker_threads(1).enable_all().build().unwrap();
        let listener = runtime.block_on(tokio::net::TcpListener::bind("127.0.0.1:0")).unwrap();
        let url = listener.local_addr().unwrap().to_string();
        runtime.spawn(async { axum::serve(listener, router).await });
        let config = config::HttpClientConfig::parse("{}", "").unwrap();
        let client = httpclient::Client::new(&config, &Default::default(), "test").unwrap();
        let folder = tempfile::tempdir().unwrap();
        let export = Export {
            matches: Vec::new(),
            range: TimeRange::new(TimestampMs(0), TimestampMs(3 * DAY.0)),
            format,
            labels: Vec::new(),
            folder: folder.path().to_owned(),
            caller: String::new(),
            allows_gaps: false,
            now: TimestampMs(10 * DAY.0),
        };
        let connection = Connection::new(&url, client, Default::default()).unwrap();
        Harness { store, connection, export, _folder: folder, _runtime: runtime }
    }

    fn run(&self) -> Result<ExportSummary, String> {
        self.store.lock().unwrap().requested.clear();
        self.export.run(&self.connection, &mut Ulid::generate).map_err(|e| e.to_string())
    }

    fn files(&self) -> Vec<String> {
        let entries = fs::read_dir(&self.export.folder).unwrap();
        let mut names: Vec<_> = entries.map(|entry| entry.unwrap().file_name().into_string().unwrap()).collect();
        names.retain(|name| name != ".narthex-export.json");
        names.sort();
        names
    }

    fn text(&self, name: &str) -> String {
        fs::read_to_string(self.export.folder.join(name)).unwrap()
    }
}

fn series(pairs: &[(&str, &str)], samples: impl IntoIterator<Item = (i64, f64)>) -> (Labels, Vec<Sample>) {
    let samples = samples.into_iter().map(|(at, value)| (at, SampleValue::Float(value))).collect();
    (Labels::from_pairs(pairs.iter().copied()).unwrap(), samples)
}

fn awkward() -> Vec<(Labels, Vec<Sample>)> {
    let histogram = SampleValue::FloatHistogram(FloatHistogram::default().into());
    vec![
        series(&[("__name__", "a")], [(0, -0.0), (1001, f64::INFINITY), (2000, model::stale_nan())]),
        series(&[("__name__", "b.c"), ("name", "=1;\"\n"), ("x.y", "\\")], [(DAY.0 - 1, 1e300)]),
        (Labels::from_pairs([("__name__", "h")]).unwrap(), vec![(5, histogram)]),
    ]
}

/// A sample at the start and in the middle of three days.
fn three_days() -> Vec<(Labels, Vec<Sample>)> {
    vec![series(&[("__name__", "a")], (0..6).map(|n| (n * DAY.0 / 2, 1.0)))]
}

#[test]
fn csv_has_columns_for_labels_and_no_formula() {
    let mut rig = Harness::new(ExportFormat::Csv, awkward());
    rig.export.labels = vec!["name".to_owned()];
    let counts = ExportCounts { samples: 3, histograms_left_out: 1, stale_markers_left_out: 1 };
    assert_eq!(rig.run(), Ok(ExportSummary { days: 1, days_from_before: 0, counts }));
    assert_eq!(rig.files(), ["1970-01-01.csv"]);
    let expected = r#"name,labels,label_name,time,value
a,{},"",1970-01-01T00:00:00.000Z,-0
a,{},"",1970-01-01T00:00:01.001Z,Inf
b.c,"{""name"":""=1\u003b\""\n"",""x.y"":""\\""}","'=1;""
",1970-01-01T23:59:59.999Z,1e+300
"#;
    assert_eq!(rig.text("1970-01-01.csv"), expected);
}

#[test]
fn openmetrics_quotes_names_and_says_what_it_lacks() {
    let rig = Harness::new(ExportFormat::OpenMetrics, awkward());
    assert!(rig.run().unwrap().to_string().contains("left out: 1 samples of native histograms and 1 staleness"));
    let expected = r#"a -0 0
a +Inf 1.0011
{"b.c",name="=1;\"\n","x.y"="\\"} 1e+300 86399.999
# EOF
"#;
    assert_eq!(rig.text("1970-01-01.om"), expected);
}

#[test]
fn parquet_has_the_stored_bits() {
    let mut all = awkward();
    for n in 0..300 {
        let text = n.to_string();
        let pairs = [("__name__", "m"), ("i", &text), ("j", "x"), ("k", "y")];
        let samples = (0..=n % 70).map(|at| (at * 999, f64::from_bits(0x7ff8_0000_0000_0001 >> (at % 60))));
        all.push(series(&pairs[..2 + n as usize % 3], samples));
    }
    let mut expected = Vec::new();
    for (labels, samples) in &all {
        for (at, value) in samples {
            if let (SampleValue::Float(value), false) = (value, value.is_stale()) {
                expected.push((labels.clone(), *at, value.to_bits()));
            }
        }
    }
    let rig = Harness::new(ExportFormat::Parquet, all);
    rig.run().unwrap();
    let file = fs::File::open(rig.export.folder.join("1970-01-01.parquet")).unwrap();
    let mut found = Vec::new();
    for row in SerializedFileReader::new(file).unwrap() {
        let row = row.unwrap();
        let mut labels = model::LabelsBuilder::default();
        labels.set("__name__", row.get_string(0).unwrap());
        for entry in row.get_map(1).unwrap().entries() {
            let (parquet::record::Field::Str(name), parquet::record::Field::Str(value)) = entry else { panic!() };
            labels.set(name, value);
        }
        found.push((labels.build(), row.get_timestamp_millis(2).unwrap(), row.get_double(3).unwrap().to_bits()));
    }
    found.sort();
    expected.sort();
    assert!(found == expected);
}

#[test]
fn blocks_lose_nothing_and_a_newer_one_replaces_the_old() {
    let mut rig = Harness::new(ExportFormat::Blocks, awkward());
    rig.export.now = TimestampMs(DAY.0);
    for _ in 0..2 {
        assert_eq!(rig.run().unwrap().counts, ExportCounts { samples: 5, ..ExportCounts::default() });
    }
    let [name] = rig.files().try_into().unwrap();
    let block = block::Block::open(Arc::new(block::LocalBlock::new(rig.export.folder.join(name)))).unwrap();
    assert_eq!((block.meta().stats.num_float_samples, block.meta().stats.num_histogram_samples), (4, 1));
}

#[test]
fn a_limit_shrinks_slices_in_time_and_then_in_series() {
    let one = |n: i64| series(&[("__name__", "a"), ("n", &n.to_string())], (0..8).map(|at| (at * 900_000, 1.0)));
    let mut rig = Harness::new(ExportFormat::OpenMetrics, (0..16).map(one).collect());
    rig.export.range.maxt = TimestampMs(7_200_000);
    rig.export.matches = vec!["{n=~'1.*'}".to_owned(), "a".to_owned()];
    rig.store.lock().unwrap().samples_max = Some(0);
    assert!(rig.run().unwrap_err().contains("a limit of the server rejects even a small part"));
    rig.store.lock().unwrap().samples_max = Some(5);
    assert_eq!(rig.run().unwrap().counts.samples, 128);
    assert_eq!(rig.text("1970-01-01.om").lines().collect::<std::collections::BTreeSet<_>>().len(), 129);
}

#[test]
fn a_source_that_fails_midway_leaves_whole_days_and_the_next_run_continues() {
    let rig = Harness::new(ExportFormat::Csv, three_days());
    rig.store.lock().unwrap().fails_from = Some(DAY.0 * 3 / 2);
    let error = rig.run().unwrap_err();
    assert!(error.contains("ends early: the disk is broken\n2 samples of 1 day exported"), "{error}");
    assert_eq!(rig.files(), ["1970-01-01.csv"]);
    rig.store.lock().unwrap().fails_from = None;
    let summary = rig.run().unwrap();
    assert_eq!((summary.days, summary.days_from_before, summary.counts.samples), (3, 1, 6));
    assert_eq!(rig.store.lock().unwrap().requested[0].mint.0, DAY.0);
}

#[test]
fn a_range_that_has_moved_takes_nothing_from_a_day() {
    let mut rig = Harness::new(ExportFormat::Csv, three_days());
    rig.export.range = TimeRange::new(TimestampMs(0), TimestampMs(10));
    assert_eq!(rig.run().unwrap().counts.samples, 1);
    rig.export.range = TimeRange::new(TimestampMs(5), TimestampMs(DAY.0));
    assert_eq!(rig.run().unwrap().counts.samples, 2);
}

#[test]
fn a_recent_day_is_read_again_but_never_shrinks() {
    let mut rig = Harness::new(ExportFormat::Csv, three_days());
    rig.export.now = TimestampMs(3 * DAY.0);
    rig.run().unwrap();
    rig.store.lock().unwrap().series.push(series(&[("__name__", "late")], [(0, 1.0), (2 * DAY.0, 1.0)]));
    assert_eq!(rig.run().unwrap().to_string(), "7 samples of 3 days exported, 2 of the days by an earlier run");
    rig.store.lock().unwrap().series.remove(0);
    assert_eq!(rig.run().unwrap().counts.samples, 7);
    assert_eq!(rig.text("1970-01-03.csv").lines().count(), 4);
    fs::remove_file(rig.export.folder.join("1970-01-03.csv")).unwrap();
    assert_eq!(rig.run().unwrap().counts.samples, 5);
}

#[test]
fn a_url_is_no_folder() {
    let mut rig = Harness::new(ExportFormat::Csv, three_days());
    rig.export.folder.push("s3://bucket");
    assert_eq!(rig.run().unwrap_err(), "the destination is a URL; name a local folder");
}

#[test]
fn an_export_without_samples_fails() {
    let rig = Harness::new(ExportFormat::Parquet, Vec::new());
    assert!(rig.run().unwrap_err().contains("has no samples between 1970-01-01T00:00:00Z and 1970-01-04"));
    assert_eq!(rig.files(), [""; 0]);
}

#[test]
fn lost_data_fails_unless_it_is_allowed() {
    let mut rig = Harness::new(ExportFormat::Csv, three_days());
    rig.store.lock().unwrap().gap = Some("group 1 is lost");
    assert_eq!(rig.run().unwrap_err(), "the server has lost data: group 1 is lost; --allow-gaps exports the rest");
    assert_eq!(rig.files(), [""; 0]);
    rig.export.allows_gaps = true;
    assert_eq!(rig.run().unwrap().days, 3);
}

#[test]
fn other_files_other_exports_and_other_servers_are_rejected() {
    let mut rig = Harness::new(ExportFormat::Csv, three_days());
    let own = rig.export.folder.join("1970-01-01.csv");
    fs::write(&own, "mine").unwrap();
    assert!(rig.run().unwrap_err().contains("was not written by an export"));
    fs::remove_file(own).unwrap();
    rig.store.lock().unwrap().is_prometheus = true;
    assert!(rig.run().unwrap_err().contains("cannot return series as they are stored"));
    rig.store.lock().unwrap().is_prometheus = false;
    rig.run().unwrap();
    rig.export.caller = "--tenant=b".to_owned();
    assert!(rig.run().unwrap_err().contains("holds another export"));
}
