//! With omitted histograms, and with summaries of them, each result equals that of the plain path.

use std::collections::BTreeMap;

use ::limits::{Memory, MemoryPlan, MemoryPurpose};
use harness::Random;
use model::{CUSTOM_BUCKETS_SCHEMA, CounterResetHint, DurationMs, Histogram, SampleValue, Span, stale_nan};
use promql::{ParseOptions, parse_expr};
use storage::chunks;

use super::*;

const SECOND: i64 = 1000;
const MINUTE: i64 = 60 * SECOND;
const HOUR: i64 = 60 * MINUTE;
const END: i64 = 4 * HOUR;

/// Changes a counter as a scrape interval does. About one in `calm` changes is more than growth.
fn advance(h: &mut FloatHistogram, calm: u64, random: &mut Random) {
    let buckets = &mut h.positive_buckets;
    match random.below(9 * calm) {
        0 => buckets.fill(0.0),
        // A reset that the total count hides.
        1 => (buckets[0], buckets[1]) = (0.0, buckets[0] + buckets[1]),
        2 => h.schema = random.pick(&[0, 1, 2, 3]),
        3 => h.schema = random.pick(&[3, CUSTOM_BUCKETS_SCHEMA]),
        4 if buckets.len() < 8 => buckets.push(1.0),
        5 => h.zero_threshold = random.pick(&[0.0, 0.001, 1.0]),
        6 => h.custom_values[0] = random.pick(&[0.5, 1.0]),
        7 => h.counter_reset_hint = CounterResetHint::Gauge,
        8 => h.negative_buckets = vec![h.negative_buckets.iter().sum::<f64>() + 1.0],
        _ if random.one_in(10) => h.counter_reset_hint = CounterResetHint::Unknown,
        _ => {}
    }
    for bucket in &mut h.positive_buckets {
        *bucket += random.pick(&[0.0, 0.0, 1.0, 7.0]);
    }
    h.sum += random.unit();
}

/// The valid histogram of a counter.
fn scraped(counter: &FloatHistogram) -> FloatHistogram {
    let mut h = counter.clone();
    if h.is_custom() {
        h.zero_threshold = 0.0;
        h.negative_buckets.clear();
    } else {
        h.custom_values.clear();
    }
    let spans = |buckets: &[f64]| match u32::try_from(buckets.len()).unwrap() {
        0 => Vec::new(),
        length => vec![Span { offset: 0, length }],
    };
    h.positive_spans = spans(&h.positive_buckets);
    h.negative_spans = spans(&h.negative_buckets);
    h.count = h.positive_buckets.iter().chain(&h.negative_buckets).sum();
    h
}

#[expect(clippy::cast_possible_truncation, clippy::cast_sign_loss, reason = "the counts are small whole numbers")]
fn with_integers(h: &FloatHistogram) -> Histogram {
    let deltas = |counts: &[f64]| counts.iter().zip([0.0].iter().chain(counts)).map(|(a, b)| (a - b) as i64).collect();
    Histogram {
        counter_reset_hint: h.counter_reset_hint,
        schema: h.schema,
        zero_threshold: h.zero_threshold,
        zero_count: 0,
        count: h.count as u64,
        sum: h.sum,
        positive_spans: h.positive_spans.clone(),
        negative_spans: h.negative_spans.clone(),
        positive_buckets: deltas(&h.positive_buckets),
        negative_buckets: deltas(&h.negative_buckets),
        custom_values: h.custom_values.clone(),
    }
}

/// Encodes integers, floats, or floats with start timestamps. The headers say anything about resets.
fn encoded(samples: &[(i64, FloatHistogram)], random: &mut Random) -> Vec<Chunk> {
    let mut chunks = match random.below(5) {
        0 => chunks_of_histograms(samples.iter().map(|(t, h)| (*t, h)), None),
        1 => {
            let start = |t: i64| t - t % (7 * MINUTE);
            let starts: BTreeMap<i64, i64> = samples.iter().map(|(t, _)| (*t, start(*t))).collect();
            return chunks_of_histograms(samples.iter().map(|(t, h)| (*t, h)), Some(&starts));
        }
        _ => {
            chunks::encode(samples.iter().map(|(t, h)| (*t, SampleValue::Histogram(with_integers(h).into()))).collect())
        }
    };
    for chunk in chunks.iter_mut().filter(|chunk| chunk.data[2] != 0xc0) {
        let mut data = chunk.data.to_vec();
        data[2] = random.pick(&[0, 0x40, 0x80]);
        chunk.data = data.into();
    }
    chunks
}

/// Scrapes with jitter, gaps and staleness markers. Some series have floats, or chunks that overlap.
fn random_chunks(random: &mut Random) -> Vec<Chunk> {
    let calm = random.pick(&[8, 100, 400, 10_000]);
    let interval = random.pick(&[15 * SECOND, 30 * SECOND, MINUTE]);
    let mut counter = FloatHistogram {
        schema: random.pick(&[3, 3, CUSTOM_BUCKETS_SCHEMA]),
        positive_buckets: vec![1.0, 2.0],
        custom_values: (1..10).map(f64::from).collect(),
        ..FloatHistogram::default()
    };
    let mut t = if random.one_in(4) { random.between(0, END - HOUR) } else { 0 };
    let end = if random.one_in(4) { random.between(t + interval, END) } else { END };
    let mut samples = Vec::new();
    while t < end {
        advance(&mut counter, calm, random);
        let marker = FloatHistogram { sum: stale_nan(), ..FloatHistogram::default() };
        let jitter = if random.one_in(8) { random.between(-2, 2) } else { 0 };
        samples.push((t + jitter, if random.one_in(calm) { marker } else { scraped(&counter) }));
        t += interval * if random.one_in(150) { random.between(2, 40) } else { 1 };
    }
    let mut chunks = Vec::new();
    let length = random.pick(&[7, 40, 120]);
    for part in samples.chunks(length) {
        if random.one_in(4 * calm) {
            chunks.push(chunk(&part.iter().map(|(t, h)| (*t, h.sum)).collect::<Vec<_>>()));
        } else {
            chunks.extend(encoded(part, random));
        }
    }
    let at = random.index(samples.len());
    match random.below(12) {
        0 => chunks.extend(encoded(&samples[at..samples.len().min(at + 20)], random)),
        1 => chunks.push(chunk(&[(samples[at].0 + random.between(0, 1), random.pick(&[1.0, stale_nan()]))])),
        _ => {}
    }
    chunks.sort_by_key(|chunk| chunk.mint);
    chunks
}

fn storage_of(chunks: Vec<Chunk>) -> FakeStorage {
    let mut storage = FakeStorage::from_series([(Labels::from_pairs([("__name__", "h")]).unwrap(), Vec::new())]);
    storage.series[0].chunks = chunks;
    storage
}

/// Corrupts the bytes of a chunk, or hides from the engine that chunks overlap.
fn corrupt(chunks: &mut [Chunk], random: &mut Random) {
    if !chunks.is_sorted_by(|a, b| a.maxt < b.mint) {
        for (at, chunk) in (HOUR..).zip(chunks) {
            (chunk.mint, chunk.maxt) = (TimestampMs(at), TimestampMs(at));
        }
        return;
    }
    let chunk = &mut chunks[random.index(chunks.len())];
    if chunk.encoding.has_floats() {
        return;
    }
    let mut data = chunk.data.to_vec();
    let at = random.index(data.len());
    if random.one_in(4) {
        data.truncate(at);
    } else {
        data[at] ^= 1 << random.below(8);
    }
    chunk.data = data.into();
}

/// All that a user gets of a query.
fn visible_result(result: &Result<QueryResult, QueryError>, text: &str) -> String {
    let result = match result {
        Ok(result) => result,
        Err(error) => return error.to_string(),
    };
    let QueryStats { total_queryable_samples, samples_read, peak_samples, .. } = result.stats;
    let annotations = [Severity::Warning, Severity::Info].map(|kind| result.annotations.render(kind, text, 100));
    let value = &result.value;
    format!("{total_queryable_samples} {samples_read} {peak_samples} {:?} {annotations:?} {value:?}", result.steps)
}

fn random_text(widths: &[&str], random: &mut Random) -> String {
    let text =
        random.pick(&["F", "F", "F", "histogram_count(F)", "histogram_sum(F) + histogram_quantile(0.5, F)", "F + F"]);
    let mut call = |part: &str| {
        let function = random.pick(&["rate", "increase", "irate"]);
        format!("{function}(h[{}]{}){part}", random.pick(widths), random.pick(&["", "", "", " offset 7s"]))
    };
    let mut parts = text.split('F');
    let first = parts.next().unwrap().to_owned();
    parts.fold(first, |text, part| text + &call(part))
}

fn plain(expr: &Expr, params: &QueryParams, storage: &FakeStorage) -> Result<QueryResult, QueryError> {
    evaluate(expr, QueryParams { shortcuts: Shortcuts::None, ..params.clone() }, storage)
}

#[test]
fn omitted_histograms_change_no_answer() {
    let mut random = Random::new(harness::seed("omitted histograms"));
    for _ in 0..500 {
        let mut chunks = random_chunks(&mut random);
        let is_corrupt = random.one_in(3);
        if is_corrupt {
            corrupt(&mut chunks, &mut random);
        }
        // Chunks of floats between windows are skipped by their times, so long steps need true times.
        let steps = [20 * SECOND, 3 * MINUTE, 5 * MINUTE, 433 * SECOND, if is_corrupt { 19 * MINUTE } else { HOUR }];
        let storage = storage_of(chunks);
        for _ in 0..6 {
            let mut text = random_text(&["20s", "1m", "5m", "317s", "30m", "1h"], &mut random);
            match random.below(16) {
                0 => text = format!("last_over_time(({text})[20m:7m])"),
                1 => text = format!("{text} or rate(h[40m] @ 7000)"),
                2 => text = format!("{text} or resets(h[5m])"),
                _ => {}
            }
            let start = TimestampMs(random.between(0, 120) * 30 * SECOND + random.pick(&[0, 0, 1, -1, 7777]));
            let step = DurationMs(random.pick(&steps));
            let times = match random.below(5) {
                0 => QueryParams::instant(start + DurationMs::hours(2)),
                _ => QueryParams::range(start, TimestampMs(start.0 + 40 * step.0), step),
            };
            let options = Options { start_timestamps: random.one_in(8), ..Options::default() };
            let params = QueryParams { text: text.as_str().into(), counts_steps: random.one_in(2), options, ..times };
            let expr = parse_expr(&*text, &ParseOptions::ALL).unwrap();
            let expected = plain(&expr, &params, &storage);
            let found = evaluate(&expr, params, &storage);
            assert_eq!(
                visible_result(&found, &text),
                visible_result(&expected, &text),
                "{text} from {start:?} by {step:?}"
            );
        }
    }
}

#[test]
fn summaries_of_histograms_change_no_answer() {
    let mut random = Random::new(harness::seed("summaries of histograms"));
    let memory = Memory::new(MemoryPlan::default().with_part(MemoryPurpose::Summaries, 1 << 24))
        .budget(MemoryPurpose::Summaries);
    let mut with_omitted = 0;
    for _ in 0..400 {
        let storage = storage_of(random_chunks(&mut random));
        let text = random_text(&["2h", "121m"], &mut random);
        let expr = parse_expr(&*text, &ParseOptions::ALL).unwrap();
        let mut at = 2 * HOUR + random.between(0, 240) * 30 * SECOND;
        let mut kept: Option<Arc<Summaries>> = None;
        for _ in 0..4 {
            let times = match random.below(3) {
                0 => QueryParams::range(TimestampMs(at), TimestampMs(at + MINUTE), DurationMs(30 * SECOND)),
                _ => QueryParams::instant(TimestampMs(at)),
            };
            let params = QueryParams { text: text.as_str().into(), counts_steps: random.one_in(2), ..times };
            let planned = plan(&expr, params.clone()).unwrap();
            let until = TimestampMs(at - random.pick(&[0, 1, 2 * MINUTE, 30 * MINUTE]));
            match &kept {
                None => planned.record_summaries(0, until, &memory, usize::MAX).unwrap(),
                Some(summaries) => planned.reuse_summaries(0, summaries).unwrap(),
            };
            let found = push_all(&planned, &storage).and_then(|workers| planned.finish(workers));
            assert_eq!(
                visible_result(&found, &text),
                visible_result(&plain(&expr, &params, &storage), &text),
                "{text} at {at}"
            );
            with_omitted += usize::from(found.unwrap().stats.omitted_samples > 50);
            kept.get_or_insert_with(|| Arc::new(planned.take_summaries(0).unwrap()));
            at += random.pick(&[MINUTE, MINUTE + 1, 67 * SECOND, 2 * MINUTE]);
        }
    }
    assert!(with_omitted > 400, "{with_omitted}");
    assert_eq!(memory.used_bytes(), 0);
}

#[test]
fn only_the_histograms_at_edges_are_held() {
    let counter = |n: i64| scraped(&FloatHistogram { positive_buckets: vec![n as f64], ..FloatHistogram::default() });
    let value = |n: i64| SampleValue::FloatHistogram(counter(n).into());
    let storage = storage_of(chunks::encode((0..1000).map(|n| (n * SECOND, value(n))).collect()));
    for (text, expected) in [("rate(h[1h])", true), ("irate(h[1h])", true), ("delta(h[1h])", false)] {
        let expr = parse_expr(text, &ParseOptions::ALL).unwrap();
        let planned = plan(&expr, QueryParams::instant(TimestampMs(HOUR / 2))).unwrap();
        let wanted = decode::Wanted {
            range: planned.leaves()[0].range,
            windows: None,
            stats: false,
            sums: chunkenc::OmittedSums::Skipped,
            edges: decode::WindowEdges::for_leaf(&planned.state, 0),
        };
        let mut decoded = decode::DecodedSeries::default();
        let mut ticker = crate::limits::Ticker::new(&Interrupt::default());
        assert_eq!(decoded.fill(&storage.series[0], &wanted, &mut ticker).unwrap(), 1000);
        assert_eq!(decoded.len() <= 3 * storage.series[0].chunks.len(), expected, "{text}");
    }
}
