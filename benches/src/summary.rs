//! The tables of the README: Narthex' cost divided by that of each peer.

use crate::phases::{ALL_PANELS, BYTES_PER_SAMPLE, Phase, replicas};
use crate::report::Report;
use crate::system::{Kind, System};

/// The phases that the tables need.
pub const PHASES: [Phase; 6] =
    [Phase::Write1, Phase::Query, Phase::Dashboards, Phase::Scrape, Phase::Blocks, Phase::Replicas];

/// A title, the mode of Narthex, and the phase and metric of its figure.
type Row = (&'static str, Kind, Phase, &'static str);

/// The only figure of which more is better.
const WRITE_RATE: &str = "samples per CPU-second";

const OF_PROCESS: [Row; 8] = [
    ("CPU: remote write", Kind::Narthex, Phase::Write1, WRITE_RATE),
    ("memory for that", Kind::Narthex, Phase::Write1, "VmRSS per series at the end"),
    ("CPU: scraping", Kind::Narthex, Phase::Scrape, "CPU per scraped sample"),
    ("CPU: dashboard panels", Kind::Narthex, Phase::Dashboards, ALL_PANELS),
    ("latency: 13 kinds of query", Kind::Narthex, Phase::Query, "geometric mean"),
    ("latency: one series", Kind::Narthex, Phase::Query, "single series"),
    ("size of long-term storage", Kind::Narthex, Phase::Blocks, BYTES_PER_SAMPLE),
    ("the same as Parquet", Kind::Parquet, Phase::Blocks, BYTES_PER_SAMPLE),
];

const OF_CLUSTER: [Row; 4] = [
    ("CPU: remote write", Kind::Cluster3, Phase::Replicas, replicas::WRITE_CPU),
    ("memory for that", Kind::Cluster3, Phase::Replicas, replicas::MEMORY),
    ("CPU: aggregating panels", Kind::Cluster3, Phase::Replicas, replicas::RANGE_CPU),
    ("latency: a panel of one series", Kind::Cluster3, Phase::Replicas, "median latency: single series, range"),
];

/// `found` are the installed systems. Ratios above 1 are bold.
pub fn tables(report: &Report, found: &[System]) -> String {
    let of_process = Table { title: "one process", rows: &OF_PROCESS, report, found };
    let of_cluster = Table { title: "three replicas", rows: &OF_CLUSTER, report, found };
    of_process.print(&[Kind::Prometheus, Kind::VictoriaMetrics]) + &of_cluster.print(&[Kind::VictoriaCluster])
}

struct Table<'a> {
    title: &'static str,
    rows: &'a [Row],
    report: &'a Report,
    found: &'a [System],
}

impl Table<'_> {
    fn print(&self, wanted: &[Kind]) -> String {
        let mut text = String::new();
        let mut peers = Vec::new();
        for kind in wanted {
            match self.found.iter().find(|system| system.kind == *kind) {
                Some(system) => peers.push(system),
                None => text += &format!("missing: {}; set {}\n\n", kind.id(), kind.variable()),
            }
        }
        if peers.is_empty() {
            return text;
        }
        let names = peers.iter().map(|peer| format!(" {} {} |", peer.kind.name(), peer.version));
        text += &format!("| {} |{}\n|---|{}\n", self.title, String::from_iter(names), "---:|".repeat(peers.len()));
        for row in self.rows {
            let cells = peers.iter().map(|peer| format!(" {} |", self.cell(row, peer.kind)));
            text += &format!("| {} |{}\n", row.0, String::from_iter(cells));
        }
        text + "\n"
    }

    fn cell(&self, (_, ours, phase, metric): &Row, peer: Kind) -> String {
        let ratio = self.report.median_ratio(phase.id(), metric, *ours, peer);
        match ratio.map(|ratio| if *metric == WRITE_RATE { ratio.recip() } else { ratio }) {
            Some(ratio) if ratio > 1.0 => format!("**{ratio:.2}**"),
            Some(ratio) => format!("{ratio:.2}"),
            None => "not measured".to_owned(),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::report::Unit;

    #[test]
    fn losses_are_bold_and_missing_peers_are_named() {
        let folder = tempfile::tempdir().unwrap();
        let mut report = Report::create(&folder.path().join("results")).unwrap();
        let found = [Kind::Narthex, Kind::Prometheus].map(|kind| System {
            kind,
            binary: "x".into(),
            version: "1.2".into(),
            year: String::new(),
        });
        for (system, value) in found.iter().zip([4.0, 1.0]) {
            report.note(0, system, "write1", WRITE_RATE, value, Unit::SamplesPerCpuSecond).unwrap();
            report.note(0, system, "blocks", BYTES_PER_SAMPLE, value, Unit::Bytes).unwrap();
        }
        report.note(0, &found[0].with_kind(Kind::Parquet), "blocks", BYTES_PER_SAMPLE, 0.5, Unit::Bytes).unwrap();
        let text = tables(&report, &found);
        for line in [
            "missing: victoriametrics; set NARTHEX_VICTORIA_METRICS",
            "| one process | Prometheus 1.2 |",
            "| CPU: remote write | 0.25 |",
            "| CPU: scraping | not measured |",
            "| size of long-term storage | **4.00** |",
            "| the same as Parquet | 0.50 |",
            "missing: victoriametrics-cluster; set NARTHEX_VICTORIA_CLUSTER",
        ] {
            assert!(text.lines().any(|printed| printed == line), "{line} in {text}");
        }
    }
}
