//! Responses and requests are read as they were written.

use model::{Labels, Metadata, MetricType, TimestampMs};
use relabel::{Draft, Fields, NameValidation};

use super::*;

fn labels(pairs: &[(&str, &str)]) -> Labels {
    Labels::from_pairs(pairs.iter().copied()).unwrap()
}

fn target(pool: &str, url: &str) -> ActiveTarget {
    ActiveTarget {
        discovered_labels: labels(&[("__address__", url), ("__meta_x", "a\"\n\u{2028}<&")]),
        labels: labels(&[("instance", url), ("job", pool)]),
        scrape_pool: pool.to_owned(),
        scrape_url: url.to_owned(),
        global_url: url.to_owned(),
        last_error: "Get \"x\": refused".to_owned(),
        last_scrape: Some(TimestampMs(1_700_000_400_250)),
        last_scrape_seconds: 0.0105,
        health: TargetHealth::Down,
        scrape_interval: "15s".to_owned(),
        scrape_timeout: "10s".to_owned(),
        scraper: None,
        details: ScrapeDetails {
            last_error_kind: Some(ScrapeErrorKind::InvalidLine),
            last_error_line: Some(3),
            last_response: Some("a-b 1".to_owned()),
            refused_samples: vec![RejectedSamples {
                reason: SampleRejectionReason::TooOld,
                count: 2,
                example: "m".to_owned(),
            }],
            covering_for: Some("a".to_owned()),
        },
    }
}

fn snapshot() -> TargetsSnapshot {
    TargetsSnapshot {
        active: vec![target("b", "http://b:1/m"), ActiveTarget { last_scrape: None, ..target("a", "http://a:1/m") }],
        dropped: vec![DroppedTarget {
            discovered_labels: labels(&[("x", "y")]),
            scrape_pool: "b".to_owned(),
            relabel_rule: Some(2),
        }],
        unlisted_matches: 2,
        dropped_counts: [("a".to_owned(), 0), ("b".to_owned(), 3)].into(),
        jobs: [(
            "b".to_owned(),
            JobStatus { found: 4, discovery_errors: vec!["no".to_owned()], ..JobStatus::default() },
        )]
        .into(),
    }
}

fn responses() -> Vec<String> {
    let rule = |action: &str, source: &[&str], target: &str| {
        let fields = Fields {
            source_labels: (!source.is_empty()).then(|| source.iter().map(|s| (*s).to_owned()).collect()),
            target_label: (!target.is_empty()).then(|| target.to_owned()),
            action: Some(Some(action.to_owned())),
            modulus: (action == "hashmod").then_some(7),
            ..Fields::default()
        };
        Draft::new(fields).unwrap().validate(NameValidation::Utf8).unwrap()
    };
    let rules = [
        rule("replace", &["a", "b"], "c"),
        rule("hashmod", &["a"], "shard"),
        rule("labeldrop", &[], ""),
        rule("keepequal", &["a"], "b"),
        rule("lowercase", &["a"], "b"),
    ];
    let metadata = Metadata { metric_type: MetricType::GaugeHistogram, help: "H".to_owned(), unit: "s".to_owned() };
    let metadata = TargetMetadata { target: labels(&[("job", "a")]), family: "f".to_owned(), metadata };
    vec![
        response::targets(snapshot()).collect(),
        response::scrape_pools(&["a".to_owned(), "b c".to_owned()]),
        response::metadata(vec![metadata.clone(), metadata]).collect(),
        response::relabel_rules(&rules),
        response::rejection("no"),
    ]
}

#[test]
fn answers_are_read_as_they_were() {
    let replies = responses();
    assert_eq!(read::targets(&replies[0]), Ok(snapshot()));
    assert_eq!(read::scrape_pools(&replies[1]), Ok(vec!["a".to_owned(), "b c".to_owned()]));
    assert_eq!(read::metadata(&replies[2]).unwrap()[0].metadata.metric_type, MetricType::GaugeHistogram);
    let rules = read::relabel_rules(&replies[3]).unwrap();
    assert_eq!(response::relabel_rules(&rules), replies[3]);
    assert_eq!((rules.len(), rules[1].modulus(), rules[2].source_labels().len()), (5, 7, 0));
    assert_eq!(read::targets(&replies[4]), Err(ReadError::Rejected("no".to_owned())));
}

#[test]
fn half_an_answer_is_none() {
    for (text, expected) in [
        ("{", "the response is not JSON: EOF while parsing an object at line 1 column 1"),
        ("{}", "\"status\" in the response is missing or not what it should be"),
        (r#"{"status":"success"}"#, "\"data\" in the response is missing or not what it should be"),
        (
            r#"{"status":"success","data":{"activeTargets":[]}}"#,
            "the response is invalid: missing field `droppedTargets` at line 1 column 47",
        ),
        (
            r#"{"status":"success","data":{"activeTargets":[{}],"droppedTargets":[]}}"#,
            "the response is invalid: missing field `discoveredLabels` at line 1 column 47",
        ),
    ] {
        assert_eq!(read::targets(text).unwrap_err().to_string(), expected, "{text}");
    }
    // Prometheus responds like this if dropped targets are not requested.
    let none = r#"{"status":"success","data":{"activeTargets":[],"droppedTargets":[],"droppedTargetCounts":null}}"#;
    assert_eq!(read::targets(none), Ok(TargetsSnapshot::default()));
}

#[test]
fn what_scrapers_hold_is_united_in_the_order_of_one() {
    let b = snapshot();
    let a = snapshot();
    let all = TargetsSnapshot::united([("s2".to_owned(), b), ("s1".to_owned(), a)]);
    let places: Vec<_> =
        all.active.iter().map(|t| format!("{} {}", t.scrape_url, t.scraper.as_deref().unwrap_or("-"))).collect();
    assert_eq!(places, ["http://a:1/m s1", "http://a:1/m s2", "http://b:1/m s1", "http://b:1/m s2"]);
    assert_eq!((all.dropped.len(), &all.dropped_counts["a"], &all.dropped_counts["b"]), (2, &0, &6));
    assert_eq!(all.unlisted_matches, 4);
    assert_eq!(all.jobs, snapshot().jobs, "each scraper finds all targets");
}

#[test]
fn kinds_of_later_versions_are_read() {
    let text = String::from_iter(response::targets(snapshot())).replace("invalidLine", "new").replace("tooOld", "new");
    let details = read::targets(&text).unwrap().active.remove(0).details;
    assert_eq!(details.last_error_kind, Some(ScrapeErrorKind::Other));
    assert_eq!(details.refused_samples[0].reason, SampleRejectionReason::Other);
}

#[test]
fn the_next_scrape_travels_between_nodes() {
    let labels = [("a&b".to_owned(), "c=\"%".to_owned())].into();
    let request =
        ScraperRequest::NextScrape(NextScrapeRequest { labels, search: "a +".to_owned(), ..Default::default() });
    assert_eq!(ScraperRequest::parse(request.path(), &request.query()), Ok(request));
    for scrape in [None, Some(NextScrape { counts: [(SampleFate::Stored, 2)].into(), ..NextScrape::default() })] {
        assert_eq!(read::next_scrape(&response::next_scrape(&scrape)), Ok(scrape));
    }
}

#[test]
fn questions_are_asked_and_understood() {
    let pool = "a b&c=%ä".to_owned();
    for (request, path, query) in [
        (ScraperRequest::Targets(TargetFilter::all()), "targets", "state=any"),
        (
            ScraperRequest::Targets(TargetFilter::new(pool.clone(), "active")),
            "targets",
            "state=active&scrapePool=a%20b%26c%3D%25%C3%A4",
        ),
        (ScraperRequest::ScrapePools, "scrape_pools", ""),
        (ScraperRequest::Metadata(MetadataFilter::default()), "targets/metadata", ""),
        (
            ScraperRequest::Metadata(MetadataFilter { family: Some("m".to_owned()), ..MetadataFilter::default() }),
            "targets/metadata",
            "metric=m",
        ),
        (ScraperRequest::RelabelRules("p".to_owned()), "targets/relabel_steps", "scrapePool=p&labels=%7B%7D"),
    ] {
        assert_eq!((request.path(), request.query().as_str()), (path, query));
        assert_eq!(ScraperRequest::parse(path, query), Ok(request));
    }
    for (path, query, expected) in [
        ("query", "", "a scraper knows nothing of \"query\""),
        ("targets/metadata", "limit_per_metric=1", "a scraper does not act on the parameter \"limit_per_metric\""),
        ("targets/relabel_steps", "labels=%7B%7D", "no scrapePool parameter provided"),
        (
            "targets/relabel_steps",
            "scrapePool=a&labels=%7B%22a%22:%22b%22%7D",
            "a scraper does not act on the parameter \"labels\"",
        ),
        ("targets", "state=%zz", "the query cannot be decoded"),
        ("targets", "state=%ff", "the query cannot be decoded"),
    ] {
        assert_eq!(ScraperRequest::parse(path, query).unwrap_err().to_string(), expected, "{path}?{query}");
    }
}

#[test]
fn mutated_answers_and_questions_do_no_harm() {
    let mut seeds = responses();
    seeds.push("targets\nstate=active&scrapePool=a%20b".to_owned());
    seeds.push("targets/relabel_steps\nscrapePool=a&labels=%7B%7D".to_owned());
    let mut random = harness::Random::new(1);
    for n in 0..4000 {
        let mut bytes = seeds[n % seeds.len()].clone().into_bytes();
        for _ in 0..=random.below(3) {
            if bytes.is_empty() {
                break;
            }
            let at = random.index(bytes.len());
            match random.below(4) {
                0 => bytes[at] = random.pick(b"{}[]\",:0a\\%"),
                1 => drop(bytes.remove(at)),
                2 => bytes.truncate(at.max(1)),
                _ => bytes.insert(at, random.pick(b"{}[]\",:0a\\%")),
            }
        }
        fuzzing::fuzz_response(&bytes);
        fuzzing::fuzz_request(&bytes);
    }
}

#[test]
fn a_scraper_without_tenants_answers_only_for_the_default_tenant() {
    for (names, succeeds) in [("anonymous", true), ("a", false), ("a|anonymous", false)] {
        let tenants = Vec::from_iter(names.split('|').filter_map(model::TenantId::new));
        let query = crate::with_tenants("state=any", &tenants);
        assert_eq!(crate::split_tenants(&query), Ok((tenants, "state=any")));
        assert_eq!(ScraperRequest::parse("targets", &query).is_ok(), succeeds, "{query}");
    }
    assert!(crate::split_tenants("tenants=a||b&").is_err());
}

#[test]
fn targets_and_metadata_have_the_members_that_released_queriers_read() {
    use serde_json::{Value, json};
    let parsed = |text: String| serde_json::from_str::<Value>(&text).unwrap()["data"].take();
    let plain =
        ActiveTarget { discovered_labels: Labels::empty(), details: ScrapeDetails::default(), ..target("a", "u") };
    let sent = TargetsSnapshot { active: vec![plain], unlisted_matches: 0, jobs: [].into(), ..snapshot() };
    let expected = json!({
        "activeTargets": [{
            "discoveredLabels": {}, "labels": {"instance": "u", "job": "a"}, "scrapePool": "a", "scrapeUrl": "u",
            "globalUrl": "u", "lastError": "Get \"x\": refused", "lastScrape": "2023-11-14T22:20:00.25Z",
            "lastScrapeDuration": 0.0105, "health": "down", "scrapeInterval": "15s", "scrapeTimeout": "10s",
        }],
        "droppedTargets": [{"discoveredLabels": {"x": "y"}, "scrapePool": "b", "relabelRule": 2}],
        "droppedTargetCounts": {"a": 0, "b": 3},
        "jobs": {},
    });
    assert_eq!(parsed(response::targets(sent).collect()), expected);
    let entry = json!({"target": {"job": "a"}, "metric": "f", "type": "gaugehistogram", "help": "H", "unit": "s"});
    assert_eq!(parsed(responses().swap_remove(2)), json!([entry, entry]));
}
