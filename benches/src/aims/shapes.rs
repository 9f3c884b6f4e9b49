//! The aims of the phases `promql` and `promql-blocks`: for each class of queries and each peer a geometric mean and a bound for
//! single queries; and for anonymous memory.

use crate::phases::Phase;
use crate::report::Report;
use crate::shapes::{Class, Form, MEMORY_METRIC, classes, memory_metric, metric};
use crate::system::Kind;

const OURS: Kind = Kind::Narthex;
const PEERS: [Kind; 2] = [Kind::Prometheus, Kind::VictoriaMetrics];

/// How many times as fast as a peer Narthex must be.
#[derive(Clone, Copy, Debug)]
struct Speed {
    class: Class,
    peer: Kind,
    /// The geometric mean over the queries of the class that the peer can evaluate.
    mean: f64,
    /// The minimum for each of these queries.
    each: f64,
}

const SPEEDS: [Speed; 4] = [
    speed(Class::ManyOverRange, Kind::Prometheus, 20.0, 10.0),
    speed(Class::ManyOverRange, Kind::VictoriaMetrics, 2.0, 1.0),
    speed(Class::Instant, Kind::Prometheus, 8.0, 0.0),
    speed(Class::Instant, Kind::VictoriaMetrics, 2.0, 0.0),
];

/// Aims that are not reached yet. These lower bounds are checked instead, so that a regression is noticed. They leave a
/// margin for a noisy machine.
const LOWER_BOUNDS: [(Phase, Speed); 4] = [
    (Phase::Promql, speed(Class::ManyOverRange, Kind::Prometheus, 13.0, 3.0)),
    (Phase::Promql, speed(Class::Instant, Kind::Prometheus, 4.0, 0.0)),
    (Phase::PromqlBlocks, speed(Class::ManyOverRange, Kind::Prometheus, 10.0, 3.0)),
    (Phase::PromqlBlocks, speed(Class::Instant, Kind::Prometheus, 2.5, 0.0)),
];

/// Other queries may take this much longer than with the faster peer, whichever is more.
const SLOWER_MAX: f64 = 1.1;
const SLOWER_MS_MAX: f64 = 0.3;

/// The growth of memory during a query, as a part of Prometheus' growth.
const MEMORY_MAX: f64 = 0.2;
/// The minimum growth that is assumed for Prometheus in a single query. Often its heap has enough free memory, and does not
/// grow at all. The peak over all queries has no minimum.
const MEMORY_BYTES_MIN: f64 = (100 << 20) as f64;

const fn speed(class: Class, peer: Kind, mean: f64, each: f64) -> Speed {
    Speed { class, peer, mean, each }
}

/// The results of one phase: a line for each, and whether all aims are met.
pub(super) struct Verdict {
    pub(super) text: String,
    pub(super) met: bool,
}

impl Verdict {
    fn line(&mut self, met: bool, text: &str) {
        self.met &= met;
        self.text.push_str(&format!("{}: {text}\n", if met { "met" } else { "not met" }));
    }

    /// Compares a speed with its aim, and with the lower bound that is checked instead.
    fn speed(&mut self, speed: f64, aim: f64, least: f64, text: &str) {
        if speed < aim && speed >= least {
            self.text.push_str(&format!("lower bound met: {text}, at least {least}\n"));
        } else {
            self.line(speed >= aim, text);
        }
    }
}

/// Checks one phase. If a peer cannot evaluate a query, only the other peer counts. A peer without any figure was not
/// measured, which fails the check. So does a query without a figure of Narthex.
pub(super) fn check_phase(report: &Report, phase: Phase) -> Verdict {
    let mut verdict = Verdict { text: String::new(), met: true };
    let measured =
        |kind| classes().any(|(name, form, _)| report.median(phase.id(), &metric(name, form), kind).is_some());
    for kind in PEERS.into_iter().chain([OURS]).filter(|&kind| !measured(kind)) {
        verdict.line(false, &format!("{}: {} was not measured", phase.id(), kind.id()));
    }
    for (name, form, _) in classes() {
        let metric = metric(name, form);
        if report.median(phase.id(), &metric, OURS).is_none() {
            verdict.line(false, &format!("{}: {metric}: no answer", phase.id()));
        }
    }
    SPEEDS.iter().for_each(|speed| check_speed(report, phase, speed, &mut verdict));
    check_elsewhere(report, phase, &mut verdict);
    check_memory(report, phase, &mut verdict);
    verdict
}

/// The median over the runs.
fn times_as_fast(report: &Report, phase: Phase, name: &str, form: Form, peer: Kind) -> Option<f64> {
    report.median_ratio(phase.id(), &metric(name, form), peer, OURS)
}

fn check_speed(report: &Report, phase: Phase, aim: &Speed, verdict: &mut Verdict) {
    let of_class = classes().filter(|(_, _, class)| *class == aim.class);
    let speeds: Vec<(String, f64)> = of_class
        .filter_map(|(name, form, _)| Some((metric(name, form), times_as_fast(report, phase, name, form, aim.peer)?)))
        .collect();
    let mean = (speeds.iter().map(|(_, speed)| speed.ln()).sum::<f64>() / speeds.len() as f64).exp();
    let what = match aim.class {
        Class::ManyOverRange => "range queries of over 1,000 series",
        Class::Instant => "instant queries",
        Class::Elsewhere => "range queries of few series",
    };
    let is_of = |(of, least): &&(Phase, Speed)| *of == phase && least.class == aim.class && least.peer == aim.peer;
    let least = LOWER_BOUNDS.iter().find(is_of).map_or(aim, |(_, least)| least);
    let phase = phase.id();
    let peer = aim.peer.id();
    let text = format!(
        "{phase}: {what}, {} of them, times as fast as {peer}, geometric mean: {mean:.2}, aim {}",
        speeds.len(),
        aim.mean
    );
    // Without any query the mean is NaN, which is not met.
    verdict.speed(mean, aim.mean, least.mean, &text);
    for (query, speed) in speeds.iter().filter(|(_, speed)| *speed < aim.each) {
        let text = format!("{phase}: {query}: times as fast as {peer}: {speed:.2}, aim {} for each", aim.each);
        verdict.speed(*speed, aim.each, least.each, &text);
    }
}

fn check_elsewhere(report: &Report, phase: Phase, verdict: &mut Verdict) {
    let mut checked = 0;
    let mut missed = 0;
    for (name, form, _) in classes().filter(|(_, _, class)| *class == Class::Elsewhere) {
        let metric = metric(name, form);
        let median = |kind| report.median(phase.id(), &metric, kind);
        let (Some(ours), Some(theirs)) = (median(OURS), PEERS.into_iter().filter_map(median).reduce(f64::min)) else {
            continue;
        };
        checked += 1;
        let most = (theirs * SLOWER_MAX).max(theirs + SLOWER_MS_MAX);
        if ours > most {
            missed += 1;
            verdict.line(false, &format!("{}: {metric}: {ours:.2} ms, aim at most {most:.2} ms", phase.id()));
        }
    }
    if missed == 0 {
        let text =
            format!("{}: range queries of few series, none slower than the faster peer by 10 % or 0.3 ms", phase.id());
        verdict.line(checked > 0, &text);
    }
}

fn check_memory(report: &Report, phase: Phase, verdict: &mut Verdict) {
    let pair = |metric: &str| {
        let median = |kind| report.median(phase.id(), metric, kind);
        Some((median(OURS)?, median(Kind::Prometheus)?))
    };
    let mebibytes = |bytes: f64| bytes / f64::from(1 << 20);
    let mut say = |metric: &str, (ours, theirs): (f64, f64)| {
        let met = ours <= theirs * MEMORY_MAX;
        let ours = mebibytes(ours);
        let theirs = mebibytes(theirs);
        let text = format!("{}: {metric}: {ours:.1} MiB, Prometheus {theirs:.1}, aim {MEMORY_MAX} of it", phase.id());
        verdict.line(met, &text);
    };
    match pair(MEMORY_METRIC) {
        Some(bytes) => say(MEMORY_METRIC, bytes),
        None => say("memory was not measured", (f64::NAN, f64::NAN)),
    }
    for (name, form, _) in classes() {
        let metric = memory_metric(name, form);
        let missed = |(ours, theirs): &(f64, f64)| *ours > theirs.max(MEMORY_BYTES_MIN) * MEMORY_MAX;
        if let Some(bytes) = pair(&metric).filter(missed) {
            say(&metric, bytes);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::report::Unit;
    use crate::system::System;

    const PHASE: Phase = Phase::Promql;

    /// The milliseconds of a query. `None` if the system cannot evaluate it.
    type Times = fn(Kind, &str, Form, Class) -> Option<f64>;
    /// Mebibytes at the peak over all queries, and in the query "sum(rate), 15 s".
    type Memory = fn(Kind) -> (f64, f64);

    /// Times that meet every aim.
    fn good(kind: Kind, _: &str, _: Form, class: Class) -> Option<f64> {
        let (prometheus, victoria) = match class {
            Class::ManyOverRange => (25.0, 2.5),
            Class::Instant => (9.0, 2.1),
            Class::Elsewhere => (0.8, 0.75),
        };
        Some(match kind {
            Kind::Prometheus => prometheus,
            Kind::VictoriaMetrics => victoria,
            _ => 1.0,
        })
    }

    fn light(kind: Kind) -> (f64, f64) {
        if kind == Kind::Prometheus { (1_000.0, 500.0) } else { (100.0, 50.0) }
    }

    /// The lines of aims that are not met.
    fn unmet_aims(name: &str, times: Times, memory: Memory) -> (Vec<String>, bool) {
        let (text, met) = verdict(name, times, memory);
        let missed = text.lines().filter_map(|line| line.strip_prefix("not met: promql: "));
        (missed.map(str::to_string).collect(), met)
    }

    fn verdict(name: &str, times: Times, memory: Memory) -> (String, bool) {
        let path = std::env::temp_dir().join(format!("benches-shapes-{name}-{}", std::process::id()));
        let mut report = Report::create(&path).unwrap();
        for kind in [Kind::Narthex, Kind::Prometheus, Kind::VictoriaMetrics] {
            let system = System { kind, binary: "x".into(), version: "1".into(), year: "2026".into() };
            let mut note =
                |metric: &str, value, unit| report.note(0, &system, PHASE.id(), metric, value, unit).unwrap();
            for (name, form, class) in classes() {
                if let Some(ms) = times(kind, name, form, class) {
                    note(&metric(name, form), ms, Unit::Millis);
                }
            }
            let (peak, one) = memory(kind);
            note(MEMORY_METRIC, peak * 1_048_576.0, Unit::Bytes);
            note(&memory_metric("sum(rate)", Form::Fine), one * 1_048_576.0, Unit::Bytes);
        }
        let verdict = check_phase(&report, PHASE);
        std::fs::remove_file(path).unwrap();
        (verdict.text, verdict.met)
    }

    fn check(name: &str, times: Times, memory: Memory, missed: &[&str]) {
        let (lines, met) = unmet_aims(name, times, memory);
        assert_eq!((lines, met), (missed.iter().map(|line| line.to_string()).collect(), missed.is_empty()));
    }

    #[test]
    fn good_times_meet_all_aims() {
        check("good", good, light, &[]);
    }

    #[test]
    fn one_slow_query_is_reported_even_if_the_mean_is_good() {
        let times: Times = |kind, name, form, class| {
            let slow = name == "topk" && form == Form::Fine && kind == Kind::Prometheus;
            if slow { Some(2.5) } else { good(kind, name, form, class) }
        };
        check("slow", times, light, &["topk, 15 s: times as fast as prometheus: 2.50, aim 10 for each"]);
    }

    #[test]
    fn a_mean_below_the_aim_is_reported_once() {
        let times: Times = |kind, name, form, class| match (class, kind) {
            (Class::Instant, Kind::Prometheus) => Some(3.0),
            _ => good(kind, name, form, class),
        };
        let line = "instant queries, 36 of them, times as fast as prometheus, geometric mean: 3.00, aim 8";
        check("mean", times, light, &[line]);
    }

    #[test]
    fn lower_bounds_replace_aims_that_are_not_reached() {
        let times: Times = |kind, name, form, class| match (name, form, class, kind) {
            ("topk", Form::Fine, _, Kind::Prometheus) => Some(3.0),
            (_, _, Class::Instant, Kind::Prometheus) => Some(7.0),
            _ => good(kind, name, form, class),
        };
        let (text, met) = verdict("lower-bound", times, light);
        let lines: Vec<&str> = text.lines().filter_map(|line| line.strip_prefix("lower bound met: promql: ")).collect();
        let topk = "topk, 15 s: times as fast as prometheus: 3.00, aim 10 for each, at least 3";
        let instants =
            "instant queries, 36 of them, times as fast as prometheus, geometric mean: 7.00, aim 8, at least 4";
        assert_eq!((lines, met), (vec![topk, instants], true));
    }

    #[test]
    fn if_a_peer_cannot_answer_a_query_only_the_other_counts() {
        let without: Times = |kind, name, form, class| {
            let cannot = name == "native histograms" && kind == Kind::VictoriaMetrics;
            if cannot { None } else { good(kind, name, form, class) }
        };
        check("without", without, light, &[]);
        let slow: Times = |kind, name, form, class| match (name, kind) {
            ("native histograms", Kind::VictoriaMetrics) => None,
            ("native histograms", Kind::Narthex) => Some(10.0),
            _ => good(kind, name, form, class),
        };
        let lines = ["15 s", "5 min"]
            .map(|form| format!("native histograms, {form}: times as fast as prometheus: 2.50, aim 10 for each"));
        check("alone", slow, light, &lines.each_ref().map(String::as_str));
    }

    #[test]
    fn queries_of_few_series_may_take_a_little_longer_than_with_the_faster_peer() {
        let at = |ours: f64, theirs: f64| ours > (theirs * SLOWER_MAX).max(theirs + SLOWER_MS_MAX);
        assert_eq!([at(1.29, 1.0), at(1.31, 1.0), at(10.9, 10.0), at(11.1, 10.0)], [false, true, false, true]);
        let times: Times = |kind, name, form, class| {
            let slow = name == "single series" && form == Form::Fine && kind == Kind::Narthex;
            if slow { Some(1.1) } else { good(kind, name, form, class) }
        };
        check("few", times, light, &["single series, 15 s: 1.10 ms, aim at most 1.05 ms"]);
    }

    #[test]
    fn missing_figures_fail_the_check() {
        let ours: Times = |kind, name, form, class| {
            let cannot = name == "deriv" && form == Form::Coarse && kind == Kind::Narthex;
            if cannot { None } else { good(kind, name, form, class) }
        };
        check("ours", ours, light, &["deriv, 5 min: no answer"]);
        let peer: Times =
            |kind, name, form, class| if kind == Kind::Prometheus { None } else { good(kind, name, form, class) };
        let (lines, met) = unmet_aims("peer", peer, light);
        assert!(!met && lines[0] == "prometheus was not measured", "{lines:?}");
    }

    #[test]
    fn memory_grows_by_a_fifth_at_most_but_20_mebibytes_are_always_allowed() {
        let peak: Memory = |kind| if kind == Kind::Narthex { (201.0, 50.0) } else { light(kind) };
        let line = format!("{MEMORY_METRIC}: 201.0 MiB, Prometheus 1000.0, aim 0.2 of it");
        check("peak", good, peak, &[&line]);
        let one: Memory = |kind| if kind == Kind::Narthex { (100.0, 101.0) } else { light(kind) };
        let line = "sum(rate), 15 s: RssAnon above before: 101.0 MiB, Prometheus 500.0, aim 0.2 of it";
        check("one", good, one, &[line]);
        let little: Memory = |kind| if kind == Kind::Narthex { (100.0, 20.0) } else { (1_000.0, 0.0) };
        check("little", good, little, &[]);
        let more: Memory = |kind| if kind == Kind::Narthex { (100.0, 21.0) } else { (1_000.0, 0.0) };
        let line = "sum(rate), 15 s: RssAnon above before: 21.0 MiB, Prometheus 0.0, aim 0.2 of it";
        check("more", good, more, &[line]);
    }
}
