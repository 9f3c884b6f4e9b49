use config::{Defaults, ScrapeFeatures};
use exposition::HistogramChoice;
use model::{Labels, TenantId};
use writer::AcceptedRange;

use super::*;
use crate::body::{ScrapeCounts, TargetBodyState, read};
use crate::histograms::HistogramRules;
use crate::order::OlderSamples;
use crate::sample_rules::SampleRules;
use crate::settings::JobSettings;

const FEATURE: ScrapeFeatures =
    ScrapeFeatures { new_counter_zeros: true, start_zeros: false, type_and_unit_labels: false, extra_metrics: false };

/// Scrapes the bodies at the seconds 100, 110, …, and returns the added zeros as `NAME@SECOND`. `;` ends a line.
fn zeros(scrape_features: ScrapeFeatures, choice: HistogramChoice, bodies: &[&str]) -> String {
    zeros_of_job("", scrape_features, choice, bodies)
}

/// The same with more `keys` in the job.
fn zeros_of_job(keys: &str, scrape_features: ScrapeFeatures, choice: HistogramChoice, bodies: &[&str]) -> String {
    let defaults = Defaults { scrape_features, ..Defaults::default() };
    let yaml = format!("scrape_configs: [{{job_name: j, honor_labels: true, {keys}}}]");
    let config = config::parse(&yaml, "", &defaults, &|_| None).unwrap();
    let job = JobSettings::new(&config.scrape_configs[0], &crate::EnvironmentProxy::default(), "x", 1 << 20).unwrap();
    let rules = SampleRules { job, target_labels: Labels::from_pairs([("instance", "i")]).unwrap() };
    let mut memory = TargetBodyState::new(&rules);
    let mut found = Vec::new();
    for (second, body) in (100..).step_by(10).zip(bodies) {
        let context = BodyContext {
            rules: &rules,
            tenant: &TenantId::anonymous(),
            admission: AcceptedRange { oldest: TimestampMs(0), newest: TimestampMs::MAX },
            at: TimestampMs(second * 1000),
            histograms: HistogramRules::new(&rules.job.config, choice),
            older: OlderSamples::Drop,
        };
        let format = if body.ends_with("# EOF") { ExpositionFormat::OpenMetrics } else { ExpositionFormat::Text };
        let body = format!("{body};").replace(';', "\n").into_bytes();
        let (_, rows, _) = read(&mut memory, context, body, format, &mut ScrapeCounts::default());
        for row in rows.all().filter(|row| row.at != context.at.0 && !row.has_timestamp) {
            assert_eq!(row.value, 0.0);
            found.push(format!("{}@{}", rows.fresh[row.fresh as usize].metric_name().unwrap(), row.at / 1000));
        }
    }
    found.join(" ")
}

const HISTOGRAM: &str = "# TYPE h histogram;h_bucket{le=\"+Inf\"} 2;h_sum 3;h_count 2";

#[test]
fn only_counters_that_are_certainly_new_get_a_zero() {
    let c = |value: &str| format!("# TYPE c counter;c {value}");
    let more_buckets = HISTOGRAM.replace("histogram;", "histogram;h_bucket{le=\"1\"} 1;");
    let cases: [(&[&str], &str); 19] = [
        (&["g 1", &c("1"), &c("2"), &c("1")], "c@100"),
        (&["g 1;# EOF", "# TYPE c counter;c_total 1;c_created 105;# EOF"], "c_total@100"),
        (&["g 1;# EOF", "# TYPE c counter;c_total 1;c_created 5;# EOF"], ""),
        (&["g 1", "# TYPE c_total counter;c_total 1;# TYPE c_created gauge;c_created 5"], ""),
        (&["g 1", HISTOGRAM], "h_bucket@100 h_sum@100 h_count@100"),
        (&["g 1", "# TYPE s summary;s{quantile=\"0.5\"} 1;s_sum 1;s_count 1"], "s_sum@100 s_count@100"),
        (&[&c("5"), "g 1", &c("1")], "c@110"),
        (&[&c("5"), "g 1", &c("5")], ""),
        (&[&c("5"), "g 1", &c("6")], ""),
        (&[&c("1")], ""),
        (&["g 1", "broken {", &c("1"), &c("1")], ""),
        (&["g 1", "# TYPE g2 gauge;g2 1;untyped_total 1"], ""),
        (&[&c("1"), &c("1;untyped 1;c_other 1")], ""),
        (&["g 1", &c("1 110000")], ""),
        (&["g 1", &c("NaN")], ""),
        (&["g 1", "# TYPE c counter;c{instance=\"other\"} 1"], ""),
        (&["g 1", "# TYPE c counter;c_total 1;# EOF"], ""),
        (&[HISTOGRAM, &more_buckets], ""),
        (&[HISTOGRAM, "g 1", &HISTOGRAM.replace("h_sum 3", "h_sum 1")], ""),
    ];
    for (bodies, expected) in cases {
        assert_eq!(zeros(FEATURE, HistogramChoice::default(), bodies), expected, "{bodies:?}");
        assert_eq!(zeros(ScrapeFeatures::default(), HistogramChoice::default(), bodies), "");
    }
}

#[test]
fn a_new_native_histogram_gets_a_zero() {
    let choice = HistogramChoice { to_custom_buckets: true, ..HistogramChoice::default() };
    assert_eq!(zeros(FEATURE, choice, &["g 1", HISTOGRAM, "g 1", HISTOGRAM]), "h@100");
}

#[test]
fn a_start_time_decides_instead() {
    let features = ScrapeFeatures { start_zeros: true, ..FEATURE };
    for (start, expected) in [(105, "c_total@105"), (70, "c_total@70"), (5, "")] {
        let body = format!("# TYPE c counter;c_total 1;c_created {start};# EOF");
        assert_eq!(zeros(features, HistogramChoice::default(), &["g 1;# EOF", &body]), expected);
    }
}

#[test]
fn a_counter_that_returns_after_much_churn_gets_no_zero() {
    let churn = String::from_iter((0..2 * VANISHED_EXTRA).map(|n| format!("g{n} 1;")));
    let bodies = ["# TYPE c counter;c 5", &churn, "g 1", "# TYPE c counter;c 1;# TYPE d counter;d 1"];
    assert_eq!(zeros(FEATURE, HistogramChoice::default(), &bodies), "d@120");
}

#[test]
fn an_old_start_prevents_the_zero_although_the_job_drops_it() {
    let job = "metric_relabel_configs: [{action: drop, source_labels: [__name__], regex: '.*_created'}]";
    let counters = "# TYPE c_total counter;c_total{a=\"1\"} 500;c_total{a=\"2\"} 1;\
                    # TYPE c_created gauge;c_created{a=\"1\"} 5;c_created{a=\"2\"} 105";
    for (bodies, expected) in [
        (["g 1", counters], "c_total@100"),
        (["g 1", &format!("{HISTOGRAM};# TYPE h_created gauge;h_created 5")], ""),
        (["g 1;# EOF", "# TYPE s summary;s_sum 1;s_count 1;s_created 5;# EOF"], ""),
    ] {
        for type_and_unit_labels in [false, true] {
            let features = ScrapeFeatures { type_and_unit_labels, ..FEATURE };
            assert_eq!(zeros_of_job(job, features, HistogramChoice::default(), &bodies), expected, "{bodies:?}");
        }
    }
}

#[test]
fn a_counter_that_only_a_rejected_body_had_gets_no_zero() {
    let many = String::from_iter((0..UNSTORED_MAX).map(|n| format!("g{n} 1;")));
    for rejected in ["c 500;g 1;h 1", "g 1;h 1;c 500", "g{a=\"1\",b=\"2\"} 1;c 500", "c 500;{", &(many + "c 500")] {
        let bodies = ["g 1", rejected, "g 1", "# TYPE c counter;c 500;# TYPE d counter;d 1"];
        let found = zeros_of_job("sample_limit: 2, label_limit: 3", FEATURE, HistogramChoice::default(), &bodies);
        assert_eq!(found, "d@120", "{rejected:.30}");
    }
}
