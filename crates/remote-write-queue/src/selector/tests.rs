use batch::{BatchBuilder, BatchHeader};
use model::{FloatHistogram, PartitionId};

use super::*;

fn labels(text: &str) -> Labels {
    let pairs = text.split(',').filter_map(|pair| pair.split_once('='));
    Labels::from_pairs(pairs).unwrap()
}

fn id(labels: &Labels) -> SeriesId {
    SeriesId::compute(&TenantId::anonymous(), labels, &mut Vec::new())
}

fn finish(builder: &mut BatchBuilder, tenant: &TenantId) -> Batch {
    let mut bytes = Vec::new();
    builder.finish(BatchHeader { group: 0, generation: 1, writer: 2, seq: 3 }, tenant, &mut bytes);
    Batch::parse(bytes.into()).unwrap()
}

/// A batch with a sample per series, without definitions.
fn floats(series: &[(&str, i64)]) -> Batch {
    let mut builder = BatchBuilder::new();
    for (text, timestamp) in series {
        builder.push(PartitionId(0), id(&labels(text)), *timestamp, 1.0);
    }
    finish(&mut builder, &TenantId::anonymous())
}

fn selector(entry: &str) -> SampleSelector {
    let text = format!("global: {{external_labels: {{zone: eu}}}}\nremote_write: [{{url: 'http://h', {entry}}}]");
    let config = config::parse(&text, "", &config::Defaults::default(), &|_| None).unwrap();
    let selection = SelectorSettings::new(&config.remote_write[0], &config.global.external_labels).unwrap();
    SampleSelector::new(selection)
}

/// Looks up all series in `known`.
fn known<'a>(known: &'a [&'a str]) -> impl Fn(&[SeriesId]) -> Vec<(SeriesId, Labels)> + 'a {
    |ids| {
        let known = known.iter().map(|text| labels(text)).map(|labels| (id(&labels), labels));
        known.filter(|(id, _)| ids.contains(id)).collect()
    }
}

fn texts(selected: &SelectedItems) -> Vec<String> {
    selected.items.iter().map(|queued| format!("{} @{}", queued.item.labels, queued.item.timestamp)).collect()
}

#[test]
fn external_labels_and_rules_apply_and_samples_are_sorted_by_series() {
    let rules = "write_relabel_configs: [{source_labels: [__name__], regex: dropped, action: drop}, \
                 {source_labels: [zone], target_label: area}]";
    let mut selector = selector(rules);
    let series = ["__name__=c", "__name__=b,zone=own", "__name__=a", "__name__=dropped", "__name__=unknown"];
    let batch = floats(&series.map(|series| (series, 10)));
    let selected = selector.select(&batch, known(&series[..4]));
    let expected = [
        r#"{__name__="a", area="eu", zone="eu"} @10"#,
        r#"{__name__="b", area="own", zone="own"} @10"#,
        r#"{__name__="c", area="eu", zone="eu"} @10"#,
    ];
    assert_eq!(texts(&selected), expected);
    assert_eq!(selected.read.samples, 5);
    assert_eq!((selected.dropped.by_rules.samples, selected.dropped.unknown_series.samples), (1, 1));
    let nothing = |ids: &[SeriesId]| {
        assert_eq!(ids, [id(&labels("__name__=unknown"))], "the others are remembered");
        Vec::new()
    };
    assert_eq!(selector.select(&batch, nothing).items.len(), 3);
}

#[test]
fn samples_of_any_age_are_sent_but_not_those_of_other_tenants() {
    let mut selector = selector("");
    let selected = selector.select(&floats(&[("__name__=a", 9), ("__name__=a", 10)]), known(&["__name__=a"]));
    assert_eq!(texts(&selected), [r#"{__name__="a", zone="eu"} @9"#, r#"{__name__="a", zone="eu"} @10"#]);
    assert_eq!((selected.read.samples, selected.dropped), (2, DroppedCounts::default()));
    let mut builder = BatchBuilder::new();
    builder.push(PartitionId(0), id(&labels("__name__=a")), 10, 1.0);
    let other = finish(&mut builder, &TenantId::new("team").unwrap());
    assert_eq!(selector.select(&other, known(&["__name__=a"])), SelectedItems::default());
}

#[test]
fn exemplars_follow_their_sample_and_repeats_are_dropped() {
    let series = labels("__name__=a");
    let batch = |timestamp| {
        let mut builder = BatchBuilder::new();
        builder.define(PartitionId(0), id(&series), series.as_packed());
        builder.push(PartitionId(0), id(&series), timestamp, 1.0);
        builder.exemplar(PartitionId(0), id(&series), timestamp, 0.5, &labels("trace_id=x"));
        finish(&mut builder, &TenantId::anonymous())
    };
    for (entry, expected) in [("send_exemplars: true", [2, 1]), ("", [1, 1])] {
        let mut selector = selector(entry);
        let found = [10, 20].map(|timestamp| selector.select(&batch(timestamp), known(&[])).items);
        assert_eq!(found.each_ref().map(Vec::len), expected, "{entry}");
        assert!(matches!(found[0][0].item.value, SentValue::Sample(_)));
    }
}

#[test]
fn histograms_are_sent_as_far_as_the_message_can_express_them() {
    let custom = FloatHistogram { schema: -53, ..FloatHistogram::default() };
    let mut builder = BatchBuilder::new();
    for (name, histogram) in [("__name__=a", FloatHistogram::default()), ("__name__=b", custom)] {
        let value = SampleValue::FloatHistogram(Box::new(histogram));
        builder.value(PartitionId(0), id(&labels(name)), 10, &value);
    }
    let batch = finish(&mut builder, &TenantId::anonymous());
    let second = "protobuf_message: io.prometheus.write.v2.Request";
    for (entry, sent, dropped) in [
        (String::new(), 0, 0),
        ("send_native_histograms: true".to_owned(), 1, 1),
        (format!("send_native_histograms: true, {second}"), 2, 0),
    ] {
        let selected = selector(&entry).select(&batch, known(&["__name__=a", "__name__=b"]));
        let found = (selected.items.len(), selected.dropped.custom_buckets.histograms);
        assert_eq!(found, (sent, dropped), "{entry}");
    }
}

#[test]
fn series_without_samples_are_forgotten() {
    let mut selector = selector("");
    let day = 24 * 3_600_000;
    let series = ["__name__=a", "__name__=b"];
    selector.select(&floats(&series.map(|series| (series, day))), known(&series));
    for hour in 1..=5 {
        selector.select(&floats(&[("__name__=a", day + hour * 3_600_000)]), known(&[]));
    }
    let selected = selector.select(&floats(&series.map(|series| (series, 2 * day))), known(&[]));
    assert_eq!((selected.items.len(), selected.dropped.unknown_series.samples), (1, 1));
}
