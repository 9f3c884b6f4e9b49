//! The cost of tenants. Five processes get equal requests in turns, so that a change in the machine's speed hits all.

mod routing;

use std::fmt::Write as _;
use std::time::{Duration, Instant};

use anyhow::{Context, Result, bail, ensure};
use harness::percent;
use sha2::{Digest, Sha256};

use super::running::Running;
use super::{AGE_MS, Bench, Phase, STEP_MS};
use crate::fleet::{Fleet, SERIES_PER_TARGET};
use crate::report::{Report, Unit};
use crate::response::{parse, seconds};
use crate::system::{Kind, Purpose, System};
use crate::wire::Batch;
pub(crate) use routing::CPU_OF_ROUTING;

pub(crate) const CPU_WITH_TENANTS: &str = "CPU per sample, one tenant to none";
pub(crate) const CPU_OF_MANY: &str = "CPU per sample, many tenants to one";
pub(crate) const MEMORY_OF_MANY: &str = "RssAnon, many tenants to one";
pub(crate) const CPU_WITH_RULES: &str = "CPU per sample, ten relabelling rules to one tenant";
const CPU_WITH_PAIRS: &str = "CPU per sample, pairs to one tenant";

const CONNECTIONS: usize = 4;
/// How long a request is repeated after 503, which a new pair gets until it has an owner.
const RETRY_TIME_MAX: Duration = Duration::from_secs(60);
const RETRY_PAUSE: Duration = Duration::from_millis(50);

/// They keep all samples, so that equally many are stored. Every series loses a label and gains one.
const RELABELLING: &str = "  metric_relabel_configs:
  - {action: drop, source_labels: [__name__], regex: 'go_gc_.+'}
  - {action: drop, source_labels: [__name__], regex: 'apiserver_.+_bucket|etcd_.+_bucket'}
  - {action: drop, source_labels: [__name__, le], regex: '.+_bucket;(15|25|40)'}
  - {action: drop, source_labels: [fstype], regex: 'tmpfs|overlay'}
  - {action: drop, source_labels: [route], regex: '/debug/.*'}
  - {action: drop, source_labels: [team, region], regex: 'sandbox;.+'}
  - {action: keep, source_labels: [job], regex: 'web|node'}
  - {action: labeldrop, regex: 'zone|uid|container_id'}
  - {source_labels: [instance], regex: '(.+):[0-9]+', target_label: host}
  - {source_labels: [namespace], regex: '(.+)-canary', target_label: namespace}
";

#[derive(Clone, Copy, PartialEq, Eq)]
enum Mode {
    WithoutTenants,
    OneTenant,
    /// One tenant, which gets each request from two replicas.
    Pairs,
    /// Each target is a tenant.
    ManyTenants,
    /// One tenant with [`RELABELLING`].
    Rules,
}

impl Mode {
    const ALL: [Mode; 5] = [Mode::WithoutTenants, Mode::OneTenant, Mode::Pairs, Mode::ManyTenants, Mode::Rules];

    fn title(self) -> &'static str {
        match self {
            Mode::WithoutTenants => "without tenants",
            Mode::OneTenant => "one tenant",
            Mode::Pairs => "pairs",
            Mode::ManyTenants => "many tenants",
            Mode::Rules => "ten relabelling rules",
        }
    }

    fn tenants(self, targets: usize) -> usize {
        if self == Mode::ManyTenants { targets } else { 1 }
    }

    /// The value of `Authorization` for a target.
    fn authorization(self, target: usize) -> Option<String> {
        let tenant = if self == Mode::ManyTenants { target } else { 0 };
        (self != Mode::WithoutTenants).then(|| format!("Bearer {}", token(tenant)))
    }

    /// Every limit of writes is set, and none is reached.
    fn tenants_file(self, targets: usize) -> Option<String> {
        let tenants = self.tenants(targets);
        let has_pairs = self == Mode::Pairs;
        let rules = if self == Mode::Rules { RELABELLING } else { "" };
        let series_max = 2 * SERIES_PER_TARGET * targets / tenants;
        let mut file = format!(
            "enabled: true\ndefaults:\n  max_series: {series_max}\n  max_samples_per_second: 100000000\n  \
             max_exemplars: 1000\n  max_metadata: 1000\n  ha_pairs: {{enabled: {has_pairs}}}\n{rules}tenants:\n"
        );
        for tenant in 0..tenants {
            let hash = harness::hex(&Sha256::digest(token(tenant)));
            writeln!(file, "  team-{tenant}: {{tokens: [{{name: bench, sha256: '{hash}', rights: [read, write]}}]}}")
                .expect("a string");
        }
        (self != Mode::WithoutTenants).then_some(file)
    }
}

fn token(tenant: usize) -> String {
    format!("{tenant:048}")
}

/// A request for each target.
struct Requests {
    batches: Vec<Batch>,
    compressed: Vec<Vec<u8>>,
}

impl Requests {
    fn new(fleet: &Fleet, labels: &[(&'static str, &str)], at_ms: i64) -> Requests {
        let batch = |target| {
            let members = Vec::from_iter((0..SERIES_PER_TARGET).map(|template| (target, template)));
            Batch::with_labels(fleet, &members, labels, 1, at_ms)
        };
        Requests { batches: (0..fleet.targets()).map(batch).collect(), compressed: vec![Vec::new(); fleet.targets()] }
    }

    fn fill(&mut self, fleet: &Fleet, at_ms: i64) -> Result<()> {
        let mut encoder = snap::raw::Encoder::new();
        for (batch, compressed) in self.batches.iter_mut().zip(&mut self.compressed) {
            batch.fill(fleet, at_ms, STEP_MS);
            batch.request().compress(&mut encoder, compressed)?;
        }
        Ok(())
    }
}

pub(super) fn measure(bench: &Bench, run: usize, system: &System, report: &mut Report) -> Result<()> {
    if system.kind != Kind::Narthex {
        return Ok(());
    }
    // An older binary rejects `route_by`.
    let routed = routing::measure(bench, run, system, report);
    report.attempt("routing", routed);
    let fleet = bench.fleet(bench.scale.tenants);
    let steps = bench.scale.tenants_steps;
    let start = |mode: Mode| {
        let purpose = Purpose { tenants: mode.tenants_file(fleet.targets()), ..Purpose::default() };
        Ok((mode, Running::start_in(bench.work.join(mode.title().replace(' ', "-")), system, &fleet, &purpose)?))
    };
    let [others @ .., with_rules] = Mode::ALL;
    let mut all = others.into_iter().map(start).collect::<Result<Vec<_>>>()?;
    // An older binary rejects the rules.
    all.extend(report.attempt(with_rules.title(), start(with_rules)));
    let start_ms = harness::now_ms() - AGE_MS - steps as i64 * STEP_MS;
    let mut requests = [&[][..], &[("__replica__", "a")], &[("__replica__", "b")]]
        .map(|labels| Requests::new(&fleet, labels, start_ms));
    let mut send_step = |step: u64| -> Result<()> {
        requests.iter_mut().try_for_each(|requests| requests.fill(&fleet, start_ms + step as i64 * STEP_MS))?;
        for (mode, running) in all.iter().cycle().skip(step as usize % all.len()).take(all.len()) {
            let wanted = if *mode == Mode::Pairs { &requests[1..] } else { &requests[..1] };
            wanted.iter().try_for_each(|requests| send(running, *mode, requests)).context(mode.title())?;
        }
        Ok(())
    };
    let cpu_when_quiet = || -> Result<Vec<f64>> {
        std::thread::sleep(Duration::from_secs(bench.scale.settle_s));
        all.iter().try_for_each(|(_, running)| running.process.settle(super::SETTLE_TIME_MAX))?;
        all.iter().map(|(_, running)| running.process.cpu_seconds()).collect()
    };

    // The first step creates the series, and is not measured.
    send_step(0)?;
    let before = cpu_when_quiet()?;
    (1..=steps).try_for_each(send_step)?;
    let after = cpu_when_quiet()?;

    let samples = (fleet.targets() * SERIES_PER_TARGET) as f64 * steps as f64;
    let mut note = |metric: &str, value, unit| report.note(run, system, Phase::Tenants.id(), metric, value, unit);
    let mut cpu = [0.0; Mode::ALL.len()];
    let mut memory = [0.0; Mode::ALL.len()];
    for (n, (mode, running)) in all.iter().enumerate() {
        (cpu[n], memory[n]) = ((after[n] - before[n]) * 1e6 / samples, running.memory_per_series()?[2]);
        note(&format!("{}: CPU per sample", mode.title()), cpu[n], Unit::CpuMicrosPerSample)?;
        note(&format!("{}: RssAnon per series", mode.title()), memory[n], Unit::Bytes)?;
    }
    let [without, one, pairs, many, rules] = cpu;
    if all.len() == Mode::ALL.len() {
        note(CPU_WITH_RULES, rules / one, Unit::Number)?;
    }
    note(CPU_WITH_TENANTS, one / without, Unit::Number)?;
    note(CPU_WITH_PAIRS, pairs / one, Unit::Number)?;
    note(CPU_OF_MANY, many / one, Unit::Number)?;
    note(MEMORY_OF_MANY, memory[Mode::ManyTenants as usize] / memory[Mode::OneTenant as usize], Unit::Number)?;
    all.iter().try_for_each(|(mode, running)| check_stored(running, *mode, &fleet, steps + 1).context(mode.title()))
}

fn send(running: &Running<'_>, mode: Mode, requests: &Requests) -> Result<()> {
    std::thread::scope(|scope| {
        let sender = |first: usize| {
            let mut client = running.client();
            scope.spawn(move || -> Result<()> {
                for (target, body) in requests.compressed.iter().enumerate().skip(first).step_by(CONNECTIONS) {
                    let authorization = mode.authorization(target);
                    let began = Instant::now();
                    let mut headers = vec![("Content-Type", "application/x-protobuf"), ("Content-Encoding", "snappy")];
                    headers.extend(authorization.as_deref().map(|value| ("Authorization", value)));
                    loop {
                        let response = client.request("POST", "/api/v1/write", &headers, body)?;
                        match response.status {
                            200..300 => break,
                            503 if began.elapsed() < RETRY_TIME_MAX => std::thread::sleep(RETRY_PAUSE),
                            status => bail!("status {status}: {}", response.excerpt()),
                        }
                    }
                }
                Ok(())
            })
        };
        let senders: Vec<_> = (0..CONNECTIONS).map(sender).collect();
        senders.into_iter().try_for_each(|sender| sender.join().expect("a sender does not panic"))
    })
}

/// Each tenant has every sample of one metric of its targets, once.
fn check_stored(running: &Running<'_>, mode: Mode, fleet: &Fleet, steps: u64) -> Result<()> {
    let name = &fleet.templates()[0].name;
    let tenants = mode.tenants(fleet.targets());
    let series = fleet.templates().iter().filter(|template| template.name == *name).count() * fleet.targets() / tenants;
    let matchers = if mode == Mode::Rules { r#"{host!="",zone=""}"# } else { "" };
    let expected = format!("sum(count_over_time({name}{matchers}[1d])) == {}", series as u64 * steps);
    let target = format!("/api/v1/query?query={}&time={}", percent(&expected), seconds(harness::now_ms()));
    let mut client = running.client();
    for tenant in 0..tenants {
        let authorization = mode.authorization(tenant);
        let headers = Vec::from_iter(authorization.as_deref().map(|value| ("Authorization", value)));
        let response = client.request("GET", &target, &headers, &[])?.success(&expected)?;
        ensure!(!parse(&response.body)?.is_empty(), "not true for tenant {tenant}: {expected}");
    }
    Ok(())
}
