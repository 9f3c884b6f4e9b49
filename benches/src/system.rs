//! The systems that are compared: their binaries, command lines and differences.

use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::Duration;

use anyhow::{Context, Result, bail, ensure};
use rig::process;

use crate::fleet::Fleet;
use crate::machine;
use crate::phases::RULES_INTERVAL_S;

/// A binary and its mode.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Kind {
    /// Narthex with default settings, which acknowledges a write when it is on disk.
    Narthex,
    /// Narthex with `--wal.sync=interval`, which is similar to the peers.
    NarthexInterval,
    Prometheus,
    VictoriaMetrics,
    /// Narthex as a cluster with three ingesters in one group.
    Cluster3,
    /// Narthex as a cluster whose groups have one ingester each.
    Groups,
    /// Narthex with `--compactor.format=parquet`.
    Parquet,
    /// Another Narthex binary, such as the last release.
    Baseline,
    /// VictoriaMetrics as a cluster with three replicas.
    VictoriaCluster,
    /// Thanos Receive with three replicas, and Thanos Query.
    Thanos,
    /// Thanos' store gateway, and Thanos Query.
    Gateway,
}

impl Kind {
    /// The systems with a single process, in the order of the tables.
    pub const ALL: [Kind; 4] = [Kind::Narthex, Kind::NarthexInterval, Kind::Prometheus, Kind::VictoriaMetrics];

    /// The name on the command line and in the results.
    pub fn id(self) -> &'static str {
        match self {
            Kind::Narthex => "narthex",
            Kind::NarthexInterval => "narthex-interval",
            Kind::Prometheus => "prometheus",
            Kind::VictoriaMetrics => "victoriametrics",
            Kind::Cluster3 => "cluster-3",
            Kind::Groups => "groups",
            Kind::Parquet => "narthex-parquet",
            Kind::Baseline => "baseline",
            Kind::VictoriaCluster => "victoriametrics-cluster",
            Kind::Thanos => "thanos",
            Kind::Gateway => "thanos-store",
        }
    }

    /// The name of the binary.
    pub fn name(self) -> &'static str {
        match self {
            Kind::Narthex | Kind::NarthexInterval | Kind::Cluster3 | Kind::Groups | Kind::Parquet | Kind::Baseline => {
                "Narthex"
            }
            Kind::Prometheus => "Prometheus",
            Kind::VictoriaMetrics | Kind::VictoriaCluster => "VictoriaMetrics",
            Kind::Thanos | Kind::Gateway => "Thanos",
        }
    }

    /// The environment variable that names a peer's binary.
    pub fn variable(self) -> &'static str {
        match self {
            Kind::Prometheus => "NARTHEX_PROMETHEUS",
            Kind::VictoriaMetrics => "NARTHEX_VICTORIA_METRICS",
            Kind::VictoriaCluster => "NARTHEX_VICTORIA_CLUSTER",
            Kind::Thanos | Kind::Gateway => "NARTHEX_THANOS",
            Kind::Narthex | Kind::NarthexInterval | Kind::Cluster3 | Kind::Groups | Kind::Parquet | Kind::Baseline => {
                unreachable!("Narthex is named by a flag")
            }
        }
    }

    /// Whether it is Narthex as a single process.
    pub fn is_narthex(self) -> bool {
        matches!(self, Kind::Narthex | Kind::NarthexInterval)
    }
}

impl std::str::FromStr for Kind {
    type Err = anyhow::Error;

    fn from_str(text: &str) -> Result<Kind> {
        let names = || Kind::ALL.map(Kind::id).join(", ");
        Kind::ALL.into_iter().find(|kind| kind.id() == text).with_context(|| format!("not one of {}", names()))
    }
}

/// An installed binary.
#[derive(Clone, Debug)]
pub struct System {
    pub kind: Kind,
    pub binary: PathBuf,
    /// The version, from the binary or its package.
    pub version: String,
    /// The year of the release or, if it is not known, of the build. Empty if neither is.
    pub year: String,
}

/// Settings that depend on the phase.
#[derive(Clone, Debug, Default)]
pub struct Purpose {
    /// The whole configuration file, in place of a generated one.
    pub config: Option<String>,
    /// The address of the scrape bodies and the scrape interval in seconds.
    pub scrape: Option<(String, u32)>,
    /// The out-of-order window of Narthex, or `None` for its default. With a long one, old samples stay in the head.
    /// After a restart with a short one they are written as blocks.
    pub window: Option<&'static str>,
    /// Prometheus 2 has a flag for accepting native histograms.
    pub native_histograms: bool,
    /// A rule file.
    pub rules: Option<PathBuf>,
    /// The address to which all samples are sent by remote write.
    pub remote_write: Option<String>,
    /// Turns the receiver for OTLP on.
    pub otlp: bool,
    /// The content of `--tenants.file`.
    pub tenants: Option<String>,
    /// A folder of blocks. They are linked into the data directory before the first start.
    pub blocks: Option<PathBuf>,
    /// Further flags.
    pub flags: &'static [&'static str],
    /// The path of libfaketime, and of the file that says how far the clocks of the system are ahead.
    pub shifted_clock: Option<(PathBuf, PathBuf)>,
}

impl System {
    /// `narthex` is the path of Narthex.
    pub fn find(kind: Kind, narthex: &Path) -> Result<System> {
        let (binary, packaged) = match kind {
            Kind::Narthex | Kind::NarthexInterval | Kind::Cluster3 | Kind::Groups | Kind::Parquet | Kind::Baseline => {
                (narthex.to_path_buf(), String::new())
            }
            Kind::Prometheus => match harness::variable(kind.variable()) {
                Some(path) => (PathBuf::from(path), String::new()),
                None => peer("prometheus", "NARTHEX_PEER_PROMETHEUS")?,
            },
            Kind::VictoriaMetrics => match harness::variable(kind.variable()) {
                Some(path) => (PathBuf::from(path), String::new()),
                None => peer("victoria-metrics", "NARTHEX_PEER_VICTORIA_METRICS")?,
            },
            Kind::VictoriaCluster => {
                let folder = harness::variable(kind.variable());
                let folder = folder.context("NARTHEX_VICTORIA_CLUSTER names no folder with vmstorage")?;
                (Path::new(&folder).join("vmstorage"), String::new())
            }
            Kind::Thanos | Kind::Gateway => {
                (harness::variable(kind.variable()).context("NARTHEX_THANOS names no program")?.into(), String::new())
            }
        };
        ensure!(binary.is_file(), "{} is not at {}", kind.id(), binary.display());
        let output = Command::new(&binary).arg("--version").output();
        let output = output.with_context(|| format!("ask {} for its version", binary.display()))?;
        let text = [output.stdout, output.stderr].concat();
        let text = String::from_utf8_lossy(&text);
        let version =
            first_version(&text).or_else(|| first_version(&packaged)).unwrap_or_else(|| "unknown".to_string());
        let year = release_year(kind, &version).or_else(|| build_year(&text)).unwrap_or_default();
        Ok(System { kind, binary, version, year })
    }

    pub fn with_kind(&self, kind: Kind) -> System {
        System { kind, ..self.clone() }
    }

    pub fn title(&self) -> String {
        let mode = match self.kind {
            Kind::Narthex | Kind::Prometheus | Kind::VictoriaMetrics => "",
            Kind::NarthexInterval => ", --wal.sync=interval",
            Kind::Cluster3 => ", groups of 3 ingesters",
            Kind::Groups => ", groups of one ingester",
            Kind::Parquet => ", Parquet blocks",
            Kind::Baseline => ", baseline",
            Kind::VictoriaCluster => ", cluster",
            Kind::Thanos => ", Receive and Query",
            Kind::Gateway => ", store gateway and Query",
        };
        let year = if self.year.is_empty() { String::new() } else { format!(" ({})", self.year) };
        format!("{} {}{year}{mode}", self.kind.name(), self.version)
    }

    pub fn ready_path(&self) -> &'static str {
        match self.kind {
            Kind::VictoriaMetrics => "/health",
            _ => "/-/ready",
        }
    }

    /// The path that makes new samples visible to queries, if the system has one.
    pub fn flush_path(&self) -> Option<&'static str> {
        (self.kind == Kind::VictoriaMetrics).then_some("/internal/force_flush")
    }

    /// How long acknowledged samples may be in memory only. VictoriaMetrics 1.79 loses up to ten seconds of them after
    /// kill -9: every five seconds it writes parts that are at least five seconds old.
    pub fn unwritten_time(&self) -> Duration {
        match self.kind {
            Kind::VictoriaMetrics => Duration::from_secs(12),
            Kind::NarthexInterval => Duration::from_secs(2),
            _ => Duration::ZERO,
        }
    }

    /// Writes the configuration into `folder` and returns the command that starts the system there.
    pub fn command(&self, folder: &Path, address: &str, fleet: &Fleet, purpose: &Purpose) -> Result<Command> {
        let config = folder.join("config.yml");
        let storage = folder.join("storage");
        std::fs::create_dir_all(&storage).with_context(|| format!("create {}", storage.display()))?;
        std::fs::write(&config, self.configuration(fleet, purpose)).context("write the configuration")?;
        let config = config.display();
        let storage = storage.display();
        let mut command = process::command(&self.binary);
        if let Some((library, file)) = &purpose.shifted_clock {
            command = process::command(Path::new("env"));
            command.arg(format!("LD_PRELOAD={}", library.display()));
            command.arg(format!("FAKETIME_TIMESTAMP_FILE={}", file.display()));
            command.arg("FAKETIME_NO_CACHE=1").arg(&self.binary);
        }
        match self.kind {
            Kind::Narthex | Kind::NarthexInterval | Kind::Parquet | Kind::Baseline => {
                command.args(["all", "--web.enable-remote-write-receiver"]);
                command.arg(format!("--config.file={config}"));
                command.arg(format!("--storage.path={storage}"));
                command.arg(format!("--web.listen-address={address}"));
                command.args(["--query.max-samples=1000000000", "--query.timeout=10m"]);
                if self.kind == Kind::NarthexInterval {
                    command.arg("--wal.sync=interval");
                }
                if self.kind == Kind::Parquet {
                    command.arg("--compactor.format=parquet");
                }
            }
            Kind::Prometheus => {
                command.arg(format!("--config.file={config}"));
                command.arg(format!("--storage.tsdb.path={storage}"));
                command.arg(format!("--web.listen-address={address}"));
                command.args(["--query.max-samples=1000000000", "--query.timeout=10m"]);
                command.args(["--web.enable-remote-write-receiver", "--log.level=warn"]);
                if purpose.native_histograms {
                    command.arg("--enable-feature=native-histograms");
                }
            }
            Kind::VictoriaMetrics => {
                command.arg(format!("-storageDataPath={storage}"));
                command.arg(format!("-httpListenAddr={address}"));
                // The check of all samples and the lookups of series exceed the default limits. The default latency
                // offset hides samples for 30 s.
                command.arg("-retentionPeriod=12");
                command.args(["-search.maxUniqueTimeseries=10000000", "-search.maxSeries=10000000"]);
                command.args(["-search.maxQueryDuration=10m", "-search.latencyOffset=1s", "-loggerLevel=WARN"]);
                if purpose.scrape.is_some() || purpose.config.is_some() {
                    command.arg(format!("-promscrape.config={config}"));
                }
            }
            Kind::Cluster3 | Kind::Groups | Kind::VictoriaCluster | Kind::Thanos | Kind::Gateway => {
                bail!("a cluster is no single process")
            }
        }
        if let Some(tenants) = &purpose.tenants {
            let file = folder.join("tenants.yml");
            std::fs::write(&file, tenants).context("write the tenants")?;
            command.arg(format!("--tenants.file={}", file.display()));
        }
        command.args(purpose.otlp.then_some("--web.enable-otlp-receiver"));
        command.args(purpose.flags);
        Ok(command)
    }

    /// Scraped series get the labels of their target from here, so that they are those of written series.
    fn configuration(&self, fleet: &Fleet, purpose: &Purpose) -> String {
        if let Some(config) = &purpose.config {
            return config.clone();
        }
        let mut text = String::new();
        if let Some(window) = purpose.window.filter(|_| self.kind.is_narthex()) {
            text.push_str(&format!("storage:\n  tsdb:\n    out_of_order_time_window: {window}\n"));
        }
        if let Some(rules) = &purpose.rules {
            text.push_str(&format!(
                "global:\n  evaluation_interval: {RULES_INTERVAL_S}s\nrule_files: ['{}']\n",
                rules.display()
            ));
            return text;
        }
        if let Some(address) = &purpose.remote_write {
            text.push_str(&format!("remote_write:\n- url: http://{address}/api/v1/write\n"));
        }
        let Some((address, interval_s)) = &purpose.scrape else {
            return if text.is_empty() { "global: {}\n".to_string() } else { text };
        };
        text.push_str(&format!("global:\n  scrape_interval: {interval_s}s\n  scrape_timeout: {interval_s}s\n"));
        text.push_str("scrape_configs:\n- job_name: web\n  static_configs:\n");
        for target in 0..fleet.targets() {
            text.push_str(&format!(
                "  - targets: ['{address}']\n    labels:\n      __metrics_path__: /metrics/{target}\n"
            ));
            for (name, value) in fleet.target_labels(target).iter().filter(|(name, _)| *name != "job") {
                text.push_str(&format!("      {name}: '{value}'\n"));
            }
        }
        text
    }
}

/// The library that shifts the clocks of a process.
pub(crate) fn libfaketime() -> Result<PathBuf> {
    Ok(peer("libfaketime", "NARTHEX_PEER_LIBFAKETIME")?.0)
}

/// A peer's binary and the version of its package, from the environment or from `tools/peers.sh`.
fn peer(name: &str, variable: &str) -> Result<(PathBuf, String)> {
    if let Some(path) = harness::variable(variable) {
        return Ok((PathBuf::from(path), packaged_version(name)));
    }
    let script = "tools/peers.sh";
    let output = Command::new(script).arg(name).output().with_context(|| format!("run {script} in the checkout"))?;
    let text = String::from_utf8(output.stdout).context("the output of peers.sh")?;
    let path = text.lines().find_map(|line| line.strip_prefix(variable)?.strip_prefix('='));
    match path {
        Some(path) => Ok((PathBuf::from(path), packaged_version(name))),
        None => bail!("{}", text.lines().next().unwrap_or("peers.sh printed nothing").trim_start_matches("# ")),
    }
}

/// The version that `tools/peers.sh` wrote down. Debian's VictoriaMetrics does not print its own.
fn packaged_version(name: &str) -> String {
    let stamp = machine::cache_folder().map(|cache| cache.join("narthex-peers").join(format!("{name}.stamp")));
    let text = stamp.ok().and_then(|stamp| std::fs::read_to_string(stamp).ok()).unwrap_or_default();
    text.lines().nth(1).unwrap_or_default().to_string()
}

/// The first word that looks like a version, without the suffix of a distribution.
fn first_version(text: &str) -> Option<String> {
    let words = text.split(|c: char| c.is_whitespace() || [',', '+', '-'].contains(&c));
    let versions = words.map(|word| word.trim_start_matches('v'));
    let is_version =
        |word: &&str| word.split('.').count() >= 2 && word.split('.').all(|part| part.parse::<u32>().is_ok());
    versions.into_iter().find(is_version).map(str::to_string)
}

/// The years of common releases. The build date of a distribution may be later.
fn release_year(kind: Kind, version: &str) -> Option<String> {
    let minor = version.split('.').take(2).collect::<Vec<_>>().join(".");
    let year = match (kind, minor.as_str()) {
        (Kind::Prometheus, "2.42") => "2023",
        (Kind::Prometheus, "2.53") => "2024",
        (Kind::Prometheus, "3.14") | (Kind::VictoriaMetrics | Kind::VictoriaCluster, "1.150") => "2026",
        (Kind::VictoriaMetrics, "1.79") => "2022",
        _ => return None,
    };
    Some(year.to_string())
}

/// Parses a line such as `build date: 20250101-…`.
fn build_year(text: &str) -> Option<String> {
    let date = text.lines().find_map(|line| line.trim().strip_prefix("build date:"))?.trim().get(..4)?;
    Some(format!("built {date}"))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn versions_and_years_are_parsed() {
        let text =
            "prometheus, version 3.14.0+ds (branch: x, revision: 3.14.0)\n  build date:       20260604-00:58:54\n";
        assert_eq!(first_version(text).as_deref(), Some("3.14.0"));
        assert_eq!(build_year(text).as_deref(), Some("built 2026"));
        assert_eq!(first_version("1.79.5+ds1-2+b5").as_deref(), Some("1.79.5"));
        assert_eq!(first_version("victoria-metrics-20221122-tags-v1.79.5-0-gabc").as_deref(), Some("1.79.5"));
        assert_eq!(first_version("narthex v0.1.0 (abc)").as_deref(), Some("0.1.0"));
        assert_eq!(release_year(Kind::Prometheus, "2.42.0").as_deref(), Some("2023"));
        assert_eq!(first_version("victoria-metrics-v1.150.0-cluster").as_deref(), Some("1.150.0"));
    }

    #[test]
    fn a_title_has_a_year_only_if_it_is_known() {
        let title = |year: &str| {
            System { kind: Kind::Narthex, binary: "n".into(), version: "0.4.0".into(), year: year.into() }.title()
        };
        assert_eq!([title(""), title("2026")], ["Narthex 0.4.0", "Narthex 0.4.0 (2026)"]);
    }

    #[test]
    fn a_scrape_configuration_has_the_labels_of_each_target() {
        let narthex = Kind::Narthex;
        let system = System { kind: narthex, binary: "n".into(), version: "0.1.0".into(), year: "2026".into() };
        let purpose =
            Purpose { scrape: Some(("127.0.0.1:9".to_string(), 5)), window: Some("4y"), ..Purpose::default() };
        let text = system.configuration(&Fleet::new(1, 2, 0.01), &purpose);
        assert!(
            text.starts_with("storage:\n  tsdb:\n    out_of_order_time_window: 4y\nglobal:\n  scrape_interval: 5s\n")
        );
        assert!(text.contains("      __metrics_path__: /metrics/1\n"));
        assert!(text.contains("      instance: '10.16.0.2:9100'\n"));
        assert_eq!(system.configuration(&Fleet::new(1, 2, 0.01), &Purpose::default()), "global: {}\n");
    }
}
