//! The queue of spans, and the task that empties it.

use std::sync::Arc;
use std::time::Duration;

use config::TracingConfig;
use health::{Problem, ProblemName};
use model::DurationMs;
use parking_lot::RwLock;
use process::{Process, task};
use tokio::sync::{mpsc, watch};

use crate::collector::{Collector, Rejected};
use crate::metrics::Metrics;
use crate::{Cause, Resource, encode};

/// Maximum number of queued spans. Protects memory while the collector hangs. A span takes a few hundred bytes.
const QUEUED_MAX: usize = 8192;
const BATCH_MAX: usize = 1024;
/// A batch that is not full waits this long for more spans.
const BATCH_DELAY: Duration = Duration::from_millis(500);
const PROBLEM: ProblemName = ProblemName::TracesNotSent;
/// How long a failed export is reported as a problem. It is shorter than the delay of alerts, so that one failed
/// request raises none.
const PROBLEM_LASTS: DurationMs = DurationMs::mins(2);

/// The exporter that was configured last. It is global like the subscriber that feeds it.
static CURRENT: RwLock<Option<Exporter>> = RwLock::new(None);

#[derive(Clone)]
pub struct Exporter {
    queue: mpsc::Sender<Vec<u8>>,
    collector: watch::Sender<Option<Arc<Collector>>>,
    metrics: Metrics,
}

impl Exporter {
    /// The exporter is off until it has a configuration.
    pub fn start(resource: Resource, process: &Process) -> Exporter {
        let (queue, mut queued) = mpsc::channel(QUEUED_MAX);
        let (collector, configured) = watch::channel(None);
        let metrics = Metrics::default();
        process.metrics.register(|registry| metrics.register(registry));
        let exporter = Exporter { queue, collector, metrics: metrics.clone() };
        let health = process.health.clone();
        task::spawn("export of traces", async move {
            while let Some(spans) = next_batch(&mut queued).await {
                let Some(collector) = configured.borrow().clone() else { continue };
                let count = spans.len() as u64;
                let (dropped, error) = match collector.send(encode::request(&resource, &spans)).await {
                    Ok(Rejected { spans, reason }) => {
                        (spans.min(count), format!("the collector rejects spans: {reason:?}"))
                    }
                    Err(error) => (count, error.to_string()),
                };
                metrics.sent.inc_by(count - dropped);
                metrics.dropped.inc_by(dropped);
                if dropped > 0 {
                    let description = format!("Sending traces fails, and their spans are dropped: {error}.");
                    let advice = "Check the collector, and the tracing section of the configuration.";
                    health.report(
                        Problem::warning(PROBLEM, "", description, advice),
                        process::clock::now(),
                        PROBLEM_LASTS,
                    );
                } else {
                    health.resolve(PROBLEM, "");
                }
            }
        });
        exporter
    }

    /// Applies a configuration. After an error, tracing is off.
    pub fn apply(&self, config: Option<&TracingConfig>) -> Result<(), Cause> {
        let collector = config.map(Collector::new).transpose();
        request_id::trace::set_sampling(config.filter(|_| collector.is_ok()).map(|config| config.sampling_fraction));
        self.collector.send_replace(collector?.map(Arc::new));
        *CURRENT.write() = Some(self.clone());
        Ok(())
    }
}

pub(crate) fn enqueue(span: Vec<u8>) {
    if let Some(exporter) = &*CURRENT.read()
        && exporter.queue.try_send(span).is_err()
    {
        exporter.metrics.dropped.inc();
    }
}

async fn next_batch(queued: &mut mpsc::Receiver<Vec<u8>>) -> Option<Vec<Vec<u8>>> {
    let mut spans = vec![queued.recv().await?];
    if queued.len() < BATCH_MAX {
        tokio::time::sleep(BATCH_DELAY).await;
    }
    spans.extend(std::iter::from_fn(|| queued.try_recv().ok()).take(BATCH_MAX - 1));
    Some(spans)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::collector::tests::config;

    #[tokio::test(start_paused = true)]
    async fn a_collector_that_hangs_costs_spans_and_is_a_problem() {
        let silent = std::net::TcpListener::bind("127.0.0.1:0").unwrap();
        let process = Process::default();
        let exporter = Exporter::start(Resource { node: "n".into(), role: "all" }, &process);
        exporter.apply(Some(&config(&format!("endpoint: '{}'", silent.local_addr().unwrap())))).unwrap();
        (0..QUEUED_MAX + 5).for_each(|_| enqueue(Vec::new()));
        assert_eq!(exporter.metrics.dropped.get(), 5);
        tokio::time::sleep(Duration::from_secs(100)).await;
        assert_eq!(exporter.metrics.dropped.get(), QUEUED_MAX as u64 + 5);
        assert_eq!(process.health.all(process::clock::now())[0].problem.name, PROBLEM);
    }
}
