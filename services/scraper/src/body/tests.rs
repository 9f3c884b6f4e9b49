use config::{Defaults, ScrapeFeatures};
use harness::Random;
use harness::protobuf::{put_bytes, put_double, put_varint, put_whole};

use super::*;
use crate::fuzzing::fuzz_bodies;
use crate::settings::JobSettings;

/// Bodies that have much in common, as those of a target do, with some corruption.
#[test]
fn the_memory_of_earlier_bodies_does_not_change_the_samples() {
    const LINES: [&str; 16] = [
        "# TYPE h histogram\n",
        "# TYPE g gauge\n",
        "# TYPE s summary\n",
        "h_bucket{le=\"1\"} 1\n",
        "h_bucket{le=\"+Inf\"} 2\n",
        "g 1\n",
        "g 2 17\n",
        "g{a=\"1\"} NaN\n",
        "g{a=\"1\",b=\"2\"} 3\n",
        "g{b=\"2\",a=\"1\"} 4\n",
        "g{drop=\"x\"} 5\n",
        "g{job=\"x\"} 6\n",
        "late 1 -9999999\n",
        "g{long=\"123456789012345678901234567890123456789012345\"} 1\n",
        "# HELP g Some.\n",
        "c_total 1 # {t=\"x\"} 1\n",
    ];
    let mut random = Random::new(1);
    for _ in 0..2000 {
        // Without the types in every second run: with them less is compared.
        let first = random.index(2) * 3;
        let mut bytes = vec![random.below(2) as u8];
        let base: Vec<usize> = (0..random.below(50)).map(|_| first + random.index(LINES.len() - first)).collect();
        for _ in 0..4 {
            for line in &base {
                match random.below(12) {
                    0 => {}
                    1 => bytes.extend(LINES[first + random.index(LINES.len() - first)].bytes()),
                    _ => bytes.extend(LINES[*line].bytes()),
                }
            }
            if random.below(2) == 0 {
                bytes.extend(b"# EOF\n");
            }
            if random.below(3) == 0 && bytes.len() > 1 {
                let at = 1 + random.index(bytes.len() - 1);
                bytes[at] = random.bits() as u8;
            }
            bytes.push(0xff);
        }
        fuzz_bodies(&bytes);
    }
}

fn older_and_revised(rows: &Rows) -> (usize, usize) {
    let count = |reason| rows.rejections.iter().filter(|rejection| rejection.reason == reason).count();
    (count(SampleRejectionReason::OutOfOrder), count(SampleRejectionReason::Duplicate))
}

/// Reads each body at its second. Returns the samples as second and value, or count of a histogram.
fn with_start_zeros(format: ExpositionFormat, bodies: &[(i64, Vec<u8>)]) -> Vec<(i64, f64)> {
    let scrape_features = ScrapeFeatures { start_zeros: true, type_and_unit_labels: true, ..ScrapeFeatures::default() };
    let defaults = Defaults { scrape_features, ..Defaults::default() };
    let config = config::parse("scrape_configs: [{job_name: j}]", "", &defaults, &|_| None).unwrap();
    assert_eq!(config.scrape_configs[0].scrape_protocols, exposition::PROTO_FIRST_SCRAPE_PROTOCOLS);
    let job = JobSettings::new(&config.scrape_configs[0], &crate::EnvironmentProxy::default(), "x", 1 << 20).unwrap();
    let rules = SampleRules { job, target_labels: Labels::empty() };
    let mut memory = TargetBodyState::new(&rules);
    let mut found = Vec::new();
    for (second, body) in bodies {
        let choice = exposition::HistogramChoice { native: true, ..Default::default() };
        let context = BodyContext {
            rules: &rules,
            tenant: &TenantId::anonymous(),
            admission: AcceptedRange { oldest: TimestampMs(0), newest: TimestampMs::MAX },
            at: TimestampMs(second * 1000),
            histograms: HistogramRules::new(&rules.job.config, choice),
            older: OlderSamples::Drop,
        };
        let mut counts = ScrapeCounts::default();
        let (_, rows, outcome) = read(&mut memory, context, body.clone(), format, &mut counts);
        outcome.unwrap();
        assert_eq!(older_and_revised(&rows), (0, 0));
        assert!(rows.fresh.iter().all(|labels| labels.get("__type__").is_some()));
        found.extend(rows.samples.iter().map(|row| (row.at / 1000, row.value)));
        found.extend(rows.histograms.iter().map(|HistogramRow { row, value }| match value {
            SampleValue::Histogram(histogram) => (row.at / 1000, histogram.count as f64),
            other => panic!("{other:?}"),
        }));
    }
    found
}

#[test]
fn a_zero_is_added_once_for_each_start_and_never_between_samples() {
    let body = |start: i64| format!("# TYPE c counter\nc_total 3\nc_created {start}\n# EOF\n").into_bytes();
    let bodies = [(200, 190), (210, 190), (220, 215), (230, 205), (240, 245)].map(|(at, start)| (at, body(start)));
    let expected = [(190, 0.0), (200, 3.0), (210, 3.0), (215, 0.0), (220, 3.0), (230, 3.0), (240, 3.0)];
    assert_eq!(with_start_zeros(ExpositionFormat::OpenMetrics, &bodies), expected);
    assert_eq!(with_start_zeros(ExpositionFormat::OpenMetrics, &[(200, body(30))]), [(200, 3.0)], "too old");
}

#[test]
fn a_zero_before_the_newest_sample_is_left_out_and_not_counted() {
    let body = |at: i64| format!("# TYPE c counter\nc_total 3 {at}\nc_created 205 {at}\n# EOF\n").into_bytes();
    let expected = [(205, 0.0), (230, 3.0), (240, 3.0)];
    assert_eq!(with_start_zeros(ExpositionFormat::OpenMetrics, &[(200, body(230)), (210, body(240))]), expected);
}

#[test]
fn counters_and_native_histograms_in_protobuf_get_a_zero() {
    let family = |name: &str, kind: u64, (field, start_field): (u64, u64), mut value: Vec<u8>| {
        let mut start = Vec::new();
        let mut metric = Vec::new();
        let mut family = Vec::new();
        let mut body = Vec::new();
        put_whole(&mut start, 1, 190);
        put_bytes(&mut value, start_field, &start);
        put_bytes(&mut metric, field, &value);
        put_bytes(&mut family, 1, name.as_bytes());
        put_whole(&mut family, 3, kind);
        put_bytes(&mut family, 4, &metric);
        put_varint(&mut body, family.len() as u64);
        [body, family].concat()
    };
    let mut counter = Vec::new();
    let mut histogram = Vec::new();
    put_double(&mut counter, 1, 3.0);
    put_whole(&mut histogram, 1, 2);
    put_whole(&mut histogram, 7, 2);
    let body = [family("c", 0, (3, 3), counter), family("h", 4, (7, 15), histogram)].concat();
    let expected = [(190, 0.0), (200, 3.0), (190, 0.0), (200, 2.0), (210, 3.0), (210, 2.0)];
    assert_eq!(with_start_zeros(ExpositionFormat::Protobuf, &[(200, body.clone()), (210, body)]), expected);
}

/// A target whose label `id` is dropped, and whose series all get staleness markers.
struct DatedTarget {
    rules: SampleRules,
    memory: TargetBodyState,
}

impl DatedTarget {
    fn new() -> DatedTarget {
        let text = "scrape_configs: [{job_name: j, track_timestamps_staleness: true, \
                    metric_relabel_configs: [{action: labeldrop, regex: id}]}]";
        let config = config::parse(text, "", &Defaults::default(), &|_| None).unwrap();
        let job = JobSettings::new(&config.scrape_configs[0], &crate::EnvironmentProxy::default(), "x", 1 << 20);
        let rules = SampleRules { job: job.unwrap(), target_labels: Labels::empty() };
        DatedTarget { memory: TargetBodyState::new(&rules), rules }
    }

    /// Checks the times of the written samples, and the numbers of older samples, revised ones and markers.
    #[track_caller]
    fn check(&mut self, body: &str, times: &[i64], numbers: (usize, usize, usize)) {
        let context = BodyContext {
            rules: &self.rules,
            tenant: &TenantId::anonymous(),
            admission: AcceptedRange { oldest: TimestampMs(0), newest: TimestampMs::MAX },
            at: TimestampMs(1000),
            histograms: HistogramRules::new(&self.rules.job.config, exposition::HistogramChoice::default()),
            older: OlderSamples::Drop,
        };
        let mut counts = ScrapeCounts::default();
        let (_, rows, _) = read(&mut self.memory, context, body.into(), ExpositionFormat::Text, &mut counts);
        assert_eq!(Vec::from_iter(rows.samples.iter().map(|row| row.at)), times);
        let (older, revised) = older_and_revised(&rows);
        assert_eq!((older, revised, rows.markers.len()), numbers);
    }
}

#[test]
fn older_and_revised_samples_are_dropped_and_their_series_stay_live() {
    let mut target = DatedTarget::new();
    target.check("a 1 10\nb NaN 10\nc 1\n", &[10, 10, 1000], (0, 0, 0));
    target.check("a 1 10\nb NaN 10\nc 1\n", &[10, 10, 1000], (0, 0, 0));
    target.check("a 2 10\nb 1 9\nc 1\n", &[1000], (1, 1, 0));
    assert!(target.memory.newest.has_skipped_series);
    target.check("a 2 11\na 3 12\nc 1\n", &[11, 12, 1000], (0, 0, 1));
    assert!(!target.memory.newest.has_skipped_series);
    // A series that has left the body is forgotten.
    target.check("a 3 12\nb 1 9\nc 1\n", &[12, 9, 1000], (0, 0, 0));
}

#[test]
fn two_counters_that_become_one_series_do_not_interleave_and_are_a_problem() {
    let mut target = DatedTarget::new();
    target.check("a{id=\"1\"} 1000 10\n", &[10], (0, 0, 0));
    target.check("a{id=\"1\"} 1001 20\na{id=\"2\"} 1 17\n", &[20], (1, 0, 0));
    target.check("a{id=\"1\"} 1002 30\na{id=\"2\"} 2 27\n", &[30], (1, 0, 0));
    assert_eq!(target.memory.mixed.problems("j").len(), 1);
}

#[test]
fn the_samples_of_a_rejected_body_are_not_the_newest() {
    let mut target = DatedTarget::new();
    target.check("a 1 10\n!\n", &[], (0, 0, 0));
    target.check("a 1 9\n", &[9], (0, 0, 0));
}
