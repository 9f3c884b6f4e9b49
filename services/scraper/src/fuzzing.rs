//! Fuzz targets: bodies and targets.

use std::sync::{Arc, LazyLock};

use exposition::{ExpositionFormat, HistogramChoice};
use model::{Labels, SeriesId, TenantId, TimestampMs};
use target_status::SampleRejectionReason;
use writer::AcceptedRange;

use crate::EnvironmentProxy;
use crate::body::{self, BodyContext, HistogramRow, ScrapeCounts, TargetBodyState};
use crate::histograms::HistogramRules;
use crate::order::{NewestSamples, OlderSamples};
use crate::sample_rules::SampleRules;
use crate::settings::JobSettings;
use crate::target::{self, Relabeling};

const CONFIG: &str = "
scrape_configs:
- job_name: j
  sample_limit: 40
  label_value_length_limit: 40
  native_histogram_bucket_limit: 20
  native_histogram_min_bucket_factor: 1.1
  metric_relabel_configs:
  - {source_labels: [drop], regex: .+, action: drop}
  - {source_labels: [b], target_label: a}
";

/// Scrapes bodies, separated by `0xff` bytes, one after the other. The first byte selects the format and how histograms
/// are read. The memory of earlier bodies must not change the samples: a scraper that sees the body for the first time
/// must read the same. There is one exception, as in Prometheus: lines are remembered by their text, so `le` may keep
/// its old form after a type has changed.
pub fn fuzz_bodies(bytes: &[u8]) {
    static JOB: LazyLock<Arc<JobSettings>> = LazyLock::new(|| job(CONFIG));
    let job = JOB.clone();
    let target_labels = Labels::from_pairs([("instance", "i"), ("job", "j")]).expect("two names");
    let rules = SampleRules { job, target_labels };
    let first = bytes.first().copied().unwrap_or_default();
    let format = if first % 2 == 1 { ExpositionFormat::OpenMetrics } else { ExpositionFormat::Text };
    let choice = HistogramChoice { to_custom_buckets: first & 4 > 0, classic_too: first & 8 > 0, native: true };
    let has_types = bytes.windows(4).any(|w| w == b"TYPE");
    let mut memory = TargetBodyState::new(&rules);
    for body in bytes.get(1..).unwrap_or_default().split(|b| *b == 0xff).take(8) {
        let mut with_memory = read(&mut memory, &rules, body, format, choice);
        let mut first = read(&mut TargetBodyState::new(&rules), &rules, body, format, choice);
        if has_types {
            with_memory.0.iter_mut().chain(&mut first.0).for_each(|sample| sample.0 = SeriesId(0));
        }
        assert_eq!(with_memory, first);
    }
}

/// Scrapes a protobuf body twice. The memory of the first scrape must not change the result.
pub fn fuzz_messages(bytes: &[u8]) {
    static JOB: LazyLock<Arc<JobSettings>> = LazyLock::new(|| job(CONFIG));
    let target_labels = Labels::from_pairs([("instance", "i"), ("job", "j")]).expect("two names");
    let rules = SampleRules { job: JOB.clone(), target_labels };
    let Some((first, body)) = bytes.split_first() else { return };
    let choice =
        HistogramChoice { to_custom_buckets: first & 1 > 0, classic_too: first & 2 > 0, native: first & 4 > 0 };
    let mut memory = TargetBodyState::new(&rules);
    let first = read(&mut memory, &rules, body, ExpositionFormat::Protobuf, choice);
    let second = read(&mut memory, &rules, body, ExpositionFormat::Protobuf, choice);
    assert_eq!(first, second);
}

const TARGETS_CONFIG: &str = "
scrape_configs:
- job_name: j
  params: {module: [a, b]}
  relabel_configs:
  - {source_labels: [__meta_drop], regex: .+, action: drop}
  - {source_labels: [__meta_address], regex: (.+), target_label: __address__}
  - {regex: __meta_label_(.+), action: labelmap}
";

fn job(text: &str) -> Arc<JobSettings> {
    let config = config::parse(text, "/", &config::Defaults::default(), &|_| None);
    let config = config.expect("the texts above are configurations").scrape_configs.remove(0);
    JobSettings::new(&config, &EnvironmentProxy::default(), "x", 1 << 20).expect("all options are supported")
}

/// Parses a file of target groups and creates targets. Errors are fine, but a target must have an address and a valid
/// timeout.
pub fn fuzz_targets(bytes: &[u8]) {
    let Ok(text) = str::from_utf8(bytes) else { return };
    static JOB: LazyLock<Arc<JobSettings>> = LazyLock::new(|| job(TARGETS_CONFIG));
    let Ok(groups) = config::parse_target_groups(text, config::TargetFormat::Json) else { return };
    for group in groups.into_iter().take(16) {
        let targets = group.targets.iter().take(16).map(|address| discovery::target(address)).collect();
        let group = discovery::DiscoveredGroup { source: "x:0".to_owned(), targets, labels: group.labels };
        for found in &group.targets {
            if let Ok(Relabeling::Target(target)) = target::find(found, &group, &JOB.config, &JOB.relabel) {
                assert!(target.url.contains("//") && target.labels.get("instance").is_some(), "{target:?}");
                assert!(target.timeout <= target.interval, "{target:?}");
            }
        }
    }
}

/// The samples of a body, its counts, and its error.
type BodyResult = (Vec<(SeriesId, i64, String)>, [u64; 3], Option<String>);

fn read(
    memory: &mut TargetBodyState,
    rules: &SampleRules,
    body: &[u8],
    format: ExpositionFormat,
    choice: HistogramChoice,
) -> BodyResult {
    let context = BodyContext {
        rules,
        tenant: &TenantId::anonymous(),
        admission: AcceptedRange { oldest: TimestampMs(-1_000_000), newest: TimestampMs(1_000_000) },
        at: TimestampMs(5),
        histograms: HistogramRules::new(&rules.job.config, choice),
        older: OlderSamples::Drop,
    };
    // The order check depends on earlier bodies on purpose.
    memory.newest = NewestSamples::default();
    let mut counts = ScrapeCounts::default();
    let (_, rows, outcome) = body::read(memory, context, body.to_vec(), format, &mut counts);
    let floats = rows.samples.iter().map(|row| (row.id, row.at, row.value.to_bits().to_string()));
    let histograms = rows.histograms.iter().map(|HistogramRow { row, value }| (row.id, row.at, format!("{value:?}")));
    let samples = floats.chain(histograms).collect();
    let duplicates =
        rows.rejections.iter().filter(|rejection| rejection.reason == SampleRejectionReason::Duplicate).count();
    let numbers = [counts.scraped, counts.post_relabel, duplicates as u64];
    (samples, numbers, outcome.err().map(|e| e.to_string()))
}
