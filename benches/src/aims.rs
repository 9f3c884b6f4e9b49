//! The aims that `--check` checks: ratios to a peer in the same run, and bounds for figures of Narthex alone.

use crate::phases::{
    ALL_PANELS, BACKUP_COPIES, CANCELLED, CPU_GROWTH, CPU_OF_MANY, CPU_OF_ROUTING, CPU_OF_RULES, CPU_WITH_RULES,
    CPU_WITH_TENANTS, DIFFERENT_PANELS, EXPORT_RATE, FAILED_WRITES, FILL_RATE, FILLED, IMPORT_CPU, MEMORY_GROWTH,
    MEMORY_OF_MANY, MEMORY_OF_MILLION, MEMORY_OF_YEAR, Phase, WRITER, WRITER_OF_TWO, kubernetes,
};
use crate::report::Report;
use crate::system::{Kind, System};

mod groups;
mod history;
mod homes;
mod overload;
mod shapes;

#[derive(Clone, Copy, Debug)]
enum Bound {
    AtLeast(f64),
    AtMost(f64),
}

/// A bound for a figure of Narthex, or for its ratio to the same figure of a peer.
#[derive(Debug)]
struct Aim {
    phase: Phase,
    /// The system with the figure. `None`: each measured mode of the single process.
    of: Option<Kind>,
    metric: &'static str,
    peer: Option<Kind>,
    bound: Bound,
}

const AIMS: [Aim; 56] = [
    aim(Phase::Write1, "samples per CPU-second", Some(Kind::VictoriaMetrics), Bound::AtLeast(1.0)),
    aim(Phase::Write1, "samples per CPU-second", Some(Kind::Prometheus), Bound::AtLeast(5.0)),
    aim(Phase::Write10, "samples per CPU-second", Some(Kind::VictoriaMetrics), Bound::AtLeast(1.0)),
    aim(Phase::Write1, "VmRSS per series at the end", Some(Kind::Prometheus), Bound::AtMost(1.0 / 3.0)),
    aim(Phase::Write1, "VmRSS per series at its peak", Some(Kind::Prometheus), Bound::AtMost(1.0 / 3.0)),
    aim(Phase::Restart, "until a query answers after kill -9", Some(Kind::Prometheus), Bound::AtMost(0.2)),
    aim(Phase::Scrape, "CPU per scraped sample", Some(Kind::Prometheus), Bound::AtMost(1.0 / 3.0)),
    aim(Phase::Otlp, "CPU per sample", Some(Kind::Prometheus), Bound::AtMost(1.0 / 3.0)),
    aim(Phase::Rules, CPU_OF_RULES, Some(Kind::Prometheus), Bound::AtMost(1.0)),
    aim(Phase::Window, "VmRSS, long history to short", None, Bound::AtMost(1.3)),
    aim(Phase::Query, "answers that differ from Prometheus'", None, Bound::AtMost(0.0)),
    aim(Phase::Dashboards, ALL_PANELS, Some(Kind::VictoriaMetrics), Bound::AtMost(0.4)),
    aim(Phase::Dashboards, DIFFERENT_PANELS, None, Bound::AtMost(0.0)),
    aim(Phase::Sizes, CPU_GROWTH, None, Bound::AtMost(1.3)),
    aim(Phase::Sizes, "10 million series: written to disk per sample", None, Bound::AtMost(80.0)),
    aim(Phase::Sizes, "10 million series: RssAnon per series", None, Bound::AtMost(450.0)),
    aim(Phase::Sizes, "1 million series: until a query answers after kill -9", None, Bound::AtMost(1.0)),
    aim(Phase::Sizes, "10 million series: until a query answers after kill -9", None, Bound::AtMost(8.0)),
    aim(Phase::Churn, MEMORY_GROWTH, None, Bound::AtMost(1.15)),
    aim(Phase::Kubernetes, "2000 pods: cores", Some(Kind::Prometheus), Bound::AtMost(1.0)),
    aim(Phase::Kubernetes, "2000 pods: peak memory", Some(Kind::Prometheus), Bound::AtMost(1.0)),
    aim(Phase::Kubernetes, "2000 pods: lost scrapes", None, Bound::AtMost(0.0)),
    aim(Phase::Kubernetes, "2000 pods: panels, 99th", Some(Kind::Prometheus), Bound::AtMost(1.0)),
    aim(Phase::Kubernetes, "2000 pods: writes, 99th", Some(Kind::Prometheus), Bound::AtMost(1.0)),
    aim(Phase::Kubernetes, "20000 pods: cores", Some(Kind::Prometheus), Bound::AtMost(1.0)),
    aim(Phase::Kubernetes, "20000 pods: peak memory", Some(Kind::Prometheus), Bound::AtMost(1.0)),
    aim(Phase::Kubernetes, "20000 pods: lost scrapes", None, Bound::AtMost(0.0)),
    aim(Phase::Kubernetes, "20000 pods: panels, 99th", Some(Kind::Prometheus), Bound::AtMost(1.0)),
    aim(Phase::Kubernetes, "20000 pods: writes, 99th", Some(Kind::Prometheus), Bound::AtMost(1.0)),
    aim(Phase::Kubernetes, kubernetes::CPU_GROWTH, None, Bound::AtMost(1.0)),
    aim(Phase::Kubernetes, kubernetes::MEMORY_GROWTH, None, Bound::AtMost(1.0)),
    tenants(CPU_WITH_TENANTS, 1.03),
    tenants(CPU_WITH_RULES, 1.1),
    tenants(CPU_OF_MANY, 1.3),
    tenants(CPU_OF_ROUTING, 1.5),
    tenants(MEMORY_OF_MANY, 1.3),
    moving(IMPORT_CPU, Bound::AtMost(1.0 / 3.0)),
    moving(EXPORT_RATE, Bound::AtLeast(10e6)),
    moving(MEMORY_OF_YEAR, Bound::AtMost(1.2)),
    moving(MEMORY_OF_MILLION, Bound::AtMost(512.0)),
    moving(BACKUP_COPIES, Bound::AtMost(1.0)),
    three(Phase::Away, FAILED_WRITES, None, Bound::AtMost(0.0)),
    three(Phase::Fill, FILL_RATE, None, Bound::AtLeast(10e6)),
    cancelled(Phase::Promql),
    cancelled(Phase::PromqlBlocks),
    three(Phase::Cluster, "CPU per sample", Some(Kind::Narthex), Bound::AtMost(2.5)),
    three(Phase::Cluster500, "CPU per sample", Some(Kind::Narthex), Bound::AtMost(2.5)),
    three(Phase::Cluster, WIRE, None, Bound::AtMost(30.0)),
    three(Phase::Cluster500, WIRE, None, Bound::AtMost(30.0)),
    three(Phase::Cluster, "acknowledged, 99th: one ingester stopped to healthy", None, Bound::AtMost(2.0)),
    three(Phase::Cluster, "CPU per query: sum_over_time", Some(Kind::Narthex), Bound::AtMost(1.5)),
    three(Phase::Cluster, "CPU per query: sum(rate) range", Some(Kind::Narthex), Bound::AtMost(1.5)),
    three(Phase::Cluster, "VmRSS per series of the process that holds it", Some(Kind::Narthex), Bound::AtMost(1.2)),
    three(Phase::Fill, FILLED, None, Bound::AtMost(60.0)),
    three(Phase::Cluster, WRITER, None, Bound::AtMost(100.0)),
    three(Phase::Cluster, WRITER_OF_TWO, None, Bound::AtMost(100.0)),
];

const WIRE: &str = "bytes on the wire per sample and replica";

const fn aim(phase: Phase, metric: &'static str, peer: Option<Kind>, bound: Bound) -> Aim {
    Aim { phase, of: None, metric, peer, bound }
}

const fn cancelled(phase: Phase) -> Aim {
    Aim { of: Some(Kind::Narthex), ..aim(phase, CANCELLED, None, Bound::AtMost(50.0)) }
}

const fn tenants(metric: &'static str, ratio_max: f64) -> Aim {
    Aim { of: Some(Kind::Narthex), ..aim(Phase::Tenants, metric, None, Bound::AtMost(ratio_max)) }
}

const fn moving(metric: &'static str, bound: Bound) -> Aim {
    Aim { of: Some(Kind::Narthex), ..aim(Phase::Moving, metric, None, bound) }
}

const fn three(phase: Phase, metric: &'static str, peer: Option<Kind>, bound: Bound) -> Aim {
    Aim { of: Some(Kind::Cluster3), ..aim(phase, metric, peer, bound) }
}

/// Returns a line per aim and mode of Narthex, and whether all aims of these phases are met. An aim is not met if a
/// figure is missing, for instance because a peer is not installed. Aims against the baseline count only if there is one.
pub fn check_aims(report: &Report, systems: &[System], phases: &[Phase]) -> (String, bool) {
    let mut text = String::new();
    let mut all_met = true;
    let ours: Vec<Kind> = systems.iter().map(|system| system.kind).filter(|kind| kind.is_narthex()).collect();
    if ours.is_empty() && phases.iter().any(|phase| !phase.is_cluster()) {
        return ("not met: Narthex was not measured\n".to_string(), false);
    }
    let has_baseline = systems.iter().any(|system| system.kind == Kind::Baseline);
    for aim in AIMS
        .iter()
        .chain(&groups::AIMS)
        .chain(&history::AIMS)
        .chain(&homes::AIMS)
        .chain(&overload::AIMS)
        .chain(overload::BASELINE_AIMS.iter().filter(|_| has_baseline))
        .filter(|aim| phases.contains(&aim.phase))
    {
        if aim.peer == Some(Kind::Baseline) && !has_baseline {
            text.push_str(&format!("needs --baseline: {}: {}\n", aim.phase.id(), aim.metric));
            continue;
        }
        for &kind in aim.of.as_ref().map_or(ours.as_slice(), std::slice::from_ref) {
            let phase = aim.phase.id();
            let value = match aim.peer {
                Some(peer) => report.median_ratio(phase, aim.metric, kind, peer),
                None => report.median(phase, aim.metric, kind),
            };
            let met = match (value, aim.bound) {
                (Some(value), Bound::AtLeast(bound)) => value >= bound,
                (Some(value), Bound::AtMost(bound)) => value <= bound,
                (None, _) => false,
            };
            all_met &= met;
            let verdict = if met { "met" } else { "not met" };
            let value = value.map_or("not measured".to_string(), |value| format!("{value:.3}"));
            let bound = match aim.bound {
                Bound::AtLeast(bound) => format!("at least {bound:.3}"),
                Bound::AtMost(bound) => format!("at most {bound:.3}"),
            };
            let peer = aim.peer.map_or(String::new(), |peer| format!(" / {}", peer.id()));
            text.push_str(&format!("{verdict}: {phase}: {}, {}{peer}: {value}, aim {bound}\n", aim.metric, kind.id()));
        }
    }
    for phase in [Phase::Promql, Phase::PromqlBlocks].into_iter().filter(|phase| phases.contains(phase)) {
        let verdict = shapes::check_phase(report, phase);
        text.push_str(&verdict.text);
        all_met &= verdict.met;
    }
    (text, all_met)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::report::Unit;

    #[test]
    fn an_aim_is_met_by_the_median_ratio_and_not_if_a_figure_is_missing() {
        let path = std::env::temp_dir().join(format!("benches-aims-{}", std::process::id()));
        let mut report = Report::create(&path).unwrap();
        let system = |kind| System { kind, binary: "x".into(), version: "1".into(), year: "2026".into() };
        let systems = [system(Kind::Narthex), system(Kind::Prometheus)];
        let phase = "restart";
        let metric = "until a query answers after kill -9";
        report.note(0, &systems[0], phase, metric, 0.9, Unit::Seconds).unwrap();
        assert!(!check_aims(&report, &systems, &[Phase::Restart]).1);
        report.note(0, &systems[1], phase, metric, 5.0, Unit::Seconds).unwrap();
        let (text, met) = check_aims(&report, &systems, &[Phase::Restart]);
        assert!(met && text.contains("0.180, aim at most 0.200"), "{text}");
        assert!(!check_aims(&report, &systems, &[Phase::Restart, Phase::Window]).1);
        assert!(!check_aims(&report, &systems[1..], &[Phase::Restart]).1);
        std::fs::remove_file(path).unwrap();
    }

    #[test]
    fn each_mode_of_narthex_has_to_meet_an_aim() {
        let path = std::env::temp_dir().join(format!("benches-aims-own-{}", std::process::id()));
        let mut report = Report::create(&path).unwrap();
        let system = |kind| System { kind, binary: "x".into(), version: "1".into(), year: "2026".into() };
        let systems = [system(Kind::Narthex), system(Kind::NarthexInterval)];
        let phase = "window";
        let metric = "VmRSS, long history to short";
        report.note(0, &systems[0], phase, metric, 1.0347201875183123, Unit::Number).unwrap();
        report.note(0, &systems[1], phase, metric, 1.3171528325261854, Unit::Number).unwrap();
        let (text, met) = check_aims(&report, &systems, &[Phase::Window]);
        let verdicts: Vec<_> = text.lines().map(|line| line.split(':').next().unwrap()).collect();
        assert_eq!((verdicts, met), (vec!["met", "not met"], false), "{text}");
        std::fs::remove_file(path).unwrap();
    }
}
