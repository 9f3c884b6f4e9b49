//! Sends the problems of Narthex as alerts. They need no rule, no samples, no leader and no disk.
//!
//! Each ruler sends all problems that it knows, with the same labels, so an Alertmanager notifies once.

use std::collections::BTreeMap;
use std::ops::Range;
use std::sync::Arc;
use std::time::Duration;

use health::{ListedProblem, Problem, ProblemName, ProblemRegistry, Severity};
use membership::ClusterClock;
use model::{DurationMs, Labels, LabelsBuilder, TenantId, TimestampMs};
use notifier::Notifier;
use process::task;
use rules::{GroupDefinition, Notification, TimeNs};
use tenants::Tenants;
use tokio::runtime::Handle;
use tokio::sync::watch;
use tracing::{info, warn};

use crate::runner::RunnerShared;
use crate::tenant_problems;

const CHECK_INTERVAL: Duration = Duration::from_secs(2);
/// The process has stalled if a task waits for this many checks. Unlike time, they do not pass while it is suspended.
const STALLED_AFTER_CHECKS: u32 = 5;
/// How long a critical problem must last. A cluster forms in less, and so does a stopped node start again.
const CRITICAL_AFTER: DurationMs = DurationMs::secs(30);
/// How long a warning must last. An ingester restarts in less.
const WARNING_AFTER: DurationMs = DurationMs::mins(5);
/// How long a problem must be gone before its alert resolves. A new leader learns the problems of all nodes in less.
const RESOLVED_AFTER: DurationMs = DurationMs::secs(15);
const RESEND_INTERVAL: DurationMs = DurationMs::mins(1);
/// How long an Alertmanager keeps an alert that is not sent again.
const VALIDITY: DurationMs = DurationMs::mins(4);

/// Logs serious problems, and sends them to the Alertmanagers.
#[derive(Clone)]
pub(crate) struct ProblemAlerts {
    pub(crate) health: ProblemRegistry,
    /// `None` if the user wants no such alerts.
    pub(crate) notifier: Option<Arc<Notifier>>,
    pub(crate) tenants: Tenants,
    pub(crate) clock: ClusterClock,
    pub(crate) external_url: String,
}

impl ProblemAlerts {
    /// Runs on another runtime than `shared`, which it watches.
    pub(crate) async fn run(self, shared: Handle, mut stopped: watch::Receiver<bool>) {
        let mut firing = FiringProblems { link: format!("{}/status", self.external_url).into(), ..Default::default() };
        let mut probe = task::spawn_short_on(&shared, async {});
        let mut waited = 0;
        loop {
            let wall = self.clock.wall();
            waited += 1;
            if probe.is_finished() {
                probe = task::spawn_short_on(&shared, async {});
                waited = 0;
            } else if waited >= STALLED_AFTER_CHECKS {
                self.health.report(stalled(), wall, DurationMs::secs(10));
            }
            // With a clock that is behind, an alert would arrive as resolved.
            let offset = self.clock.offset().unwrap_or(DurationMs::ZERO);
            let list = self
                .health
                .all(wall)
                .into_iter()
                .map(|listed| ListedProblem { since: listed.since - offset, ..listed });
            let due = firing.update(list.collect(), wall - offset);
            if let Some(notifier) = self.notifier.as_ref().filter(|_| !due.is_empty()) {
                let file = self.tenants.current();
                for (tenant, own) in due.iter().filter_map(|alert| tenant_problems::for_tenant(alert, &file)) {
                    notifier.send_as(&tenant, vec![own]);
                }
                notifier.send(due);
            }
            for change in firing.changes.drain(..) {
                // Logs may be written to the disk that hangs.
                drop(shared.spawn_blocking(move || change.log()));
            }
            tokio::select! {
                // Cancel-safe because both only wait.
                () = tokio::time::sleep(CHECK_INTERVAL) => {}
                () = process::stopped(&mut stopped) => return,
            }
        }
    }
}

fn stalled() -> Problem {
    let description = "The process has stalled: it is not serving requests, ingesting samples or evaluating rules.";
    Problem::critical(ProblemName::ProcessStalled, "", description, "Check whether one of its disks hangs.")
}

#[derive(Default)]
struct FiringProblems {
    alerts: BTreeMap<Labels, Alert>,
    link: Arc<str>,
    /// The changes that are not logged yet.
    changes: Vec<Change>,
}

enum Change {
    Fired(ListedProblem),
    Ended(ListedProblem),
}

impl Change {
    fn log(self) {
        match self {
            Change::Fired(ListedProblem { problem, node, .. }) => {
                warn!(name = problem.name.as_str(), node, description = problem.description, "a problem lasts");
            }
            Change::Ended(ListedProblem { problem, node, .. }) => {
                info!(name = problem.name.as_str(), subject = problem.subject, node, "a problem has ended");
            }
        }
    }
}

struct Alert {
    listed: ListedProblem,
    starts_at: TimestampMs,
    seen_at: TimestampMs,
    sent_at: TimestampMs,
}

impl FiringProblems {
    /// Returns what has to be sent now.
    fn update(&mut self, list: Vec<ListedProblem>, now: TimestampMs) -> Vec<Notification> {
        let is_blind = list.iter().any(|listed| listed.problem.name == ProblemName::NoLeader);
        list.into_iter().for_each(|listed| self.observe(listed, now));
        let mut due = Vec::new();
        self.alerts.retain(|labels, alert| {
            // Without a leader, the list lacks the problems of other nodes, although they may still last.
            if is_blind {
                alert.seen_at = now;
            }
            let has_ended = has_passed(RESOLVED_AFTER, alert.seen_at, now);
            if has_ended {
                self.changes.push(Change::Ended(alert.listed.clone()));
            }
            if has_ended || has_passed(RESEND_INTERVAL, alert.sent_at, now) {
                alert.sent_at = now;
                due.push(alert.notification(labels, if has_ended { now } else { now + VALIDITY }, &self.link));
            }
            !has_ended
        });
        due
    }

    fn observe(&mut self, listed: ListedProblem, now: TimestampMs) {
        // The problem's rule group sends it, to the tenant that owns the group.
        if matches!(listed.problem.name, ProblemName::AlertsHeld | ProblemName::SourceNotGranted) {
            return;
        }
        let after = match listed.problem.severity {
            Severity::Critical => CRITICAL_AFTER,
            Severity::Warning => WARNING_AFTER,
            Severity::Info => return,
        };
        let Some(labels) = labels(&listed) else { return };
        if let Some(alert) = self.alerts.get_mut(&labels) {
            (alert.listed, alert.seen_at) = (listed, now);
        } else if now - listed.since >= after {
            self.changes.push(Change::Fired(listed.clone()));
            self.alerts
                .insert(labels, Alert { starts_at: listed.since, listed, seen_at: now, sent_at: TimestampMs::MIN });
        }
    }
}

/// Whether `time` has passed since `since`. Also true if the clock was set back.
fn has_passed(time: DurationMs, since: TimestampMs, now: TimestampMs) -> bool {
    now < since || now - since >= time
}

fn labels(ListedProblem { problem, node, .. }: &ListedProblem) -> Option<Labels> {
    let pairs = [
        ("alertname", problem.name.as_str()),
        ("node", node.as_deref().unwrap_or_default()),
        ("severity", problem.severity.as_str()),
        ("subject", problem.subject.as_str()),
    ];
    Labels::from_pairs(pairs.into_iter().filter(|(_, value)| !value.is_empty()))
}

fn annotations(problem: &Problem) -> BTreeMap<String, String> {
    BTreeMap::from([
        ("summary".to_owned(), problem.description.clone()),
        ("description".to_owned(), format!("{} {}", problem.description, problem.advice)),
        ("runbook".to_owned(), format!("docs/runbooks.md#{}", problem.name.as_str().to_lowercase())),
    ])
}

impl Alert {
    fn notification(&self, labels: &Labels, ends_at: TimestampMs, link: &Arc<str>) -> Notification {
        let mut annotations = annotations(&self.listed.problem);
        if !self.listed.reporters.is_empty() {
            annotations.insert("nodes".to_owned(), self.listed.reporters.join(", "));
        }
        Notification {
            labels: labels.clone(),
            annotations: Arc::new(annotations),
            starts_at: TimeNs::from(self.starts_at.min(ends_at)),
            ends_at: TimeNs::from(ends_at),
            generator_url: link.clone(),
            delivery: Default::default(),
        }
    }
}

impl RunnerShared {
    /// Sends a problem of a rule group to its owner, with further annotations.
    pub(crate) fn send_problem(
        &self,
        owner: &TenantId,
        problem: &Problem,
        more: BTreeMap<String, String>,
        firing: Range<TimeNs>,
    ) {
        if !self.settings.sends_problems {
            return;
        }
        let mut labels = LabelsBuilder::default();
        labels.set("alertname", problem.name.as_str()).set("severity", problem.severity.as_str());
        labels.set("subject", &problem.subject);
        let mut annotations = annotations(problem);
        annotations.extend(more);
        self.notify(owner, |sending| {
            vec![Notification {
                labels: labels.build(),
                annotations: Arc::new(annotations),
                starts_at: firing.start.min(firing.end),
                ends_at: firing.end,
                // The tenant is appended to the query string.
                generator_url: format!("{}/alerts?", sending.external_url).into(),
                delivery: Default::default(),
            }]
        });
    }

    /// A problem of a group expires like its alerts.
    pub(crate) fn problem_expiry(&self, group: &GroupDefinition) -> TimeNs {
        self.now() + DurationMs(self.period(group.interval).0.saturating_mul(4))
    }
}

#[cfg(test)]
mod tests {
    use bytes::Bytes;
    use futures::future::BoxFuture;
    use health::Onsets;
    use httpclient::UnsupportedOption;
    use notifier::{AlertmanagerClient, AlertmanagerTransport};
    use tokio::sync::mpsc;

    use super::*;

    /// Each problem is listed for a range of seconds. Returns what is sent within ten minutes: when, and when it ends.
    fn sent(problems: &[(Problem, std::ops::Range<i64>)]) -> Vec<String> {
        let mut firing = FiringProblems::default();
        let mut onsets = Onsets::default();
        let mut sent = Vec::new();
        for second in 0..600 {
            let now = TimestampMs(second * 1000);
            let current = problems.iter().filter(|(_, time)| time.contains(&second)).map(|(one, _)| one.clone());
            for alert in firing.update(onsets.update(current, now), now) {
                let name = alert.labels.iter().next().unwrap().value;
                sent.push(format!("{name} {second}-{}", alert.ends_at.to_secs()));
            }
        }
        sent
    }

    fn critical(name: &str) -> Problem {
        Problem::critical(ProblemName::from_name(name), "", "", "")
    }

    #[test]
    fn a_serious_problem_that_lasts_fires_and_is_resolved() {
        assert_eq!(sent(&[(critical("A"), 0..100)]), ["A 30-270", "A 90-330", "A 114-114"]);
        assert_eq!(
            sent(&[(Problem::warning(ProblemName::from_name("W"), "", "", ""), 0..310)]),
            ["W 300-540", "W 324-324"]
        );
        assert_eq!(
            sent(&[(critical("A"), 0..30), (Problem::info(ProblemName::from_name("I"), "", "", ""), 0..600)]),
            [""; 0]
        );
        assert_eq!(sent(&[(Problem::warning(ProblemName::AlertsHeld, "", "", ""), 0..600)]), [""; 0]);
        assert_eq!(sent(&[(critical("NarthexSourceNotGranted"), 0..600)]), [""; 0]);
    }

    #[test]
    fn each_of_thirty_tenants_gets_its_own_problem_without_nodes_or_paths() {
        let teams = Vec::from_iter((10..40).map(|n| format!("t{n}")));
        let own = "{alertmanagers: [{static_configs: [{targets: ['localhost:1']}]}]}";
        let entries = String::from_iter(teams.iter().map(|team| format!("  {team}: {own}\n")));
        let file =
            config::tenants::parse_tenants(&format!("enabled: true\ntenants:\n  shared:\n{entries}"), "").unwrap();
        let listed = |name, subject: &str| ListedProblem {
            problem: Problem::warning(name, subject, "/secret/rules.yml", "secret"),
            node: Some("secret-1".to_owned()),
            reporters: Vec::new(),
            since: TimestampMs(0),
        };
        let mut list = Vec::from_iter(teams.iter().map(|team| listed(ProblemName::TenantRulesNotLoaded, team)));
        list.extend([listed(ProblemName::TenantNearLimit, "shared"), listed(ProblemName::NodeDown, "t10")]);
        let due = FiringProblems::default().update(health::sort_and_fold(list), TimestampMs(300_000));
        assert_eq!(due.len(), 32, "the operator gets all");
        let own = Vec::from_iter(due.iter().filter_map(|alert| tenant_problems::for_tenant(alert, &file)));
        assert_eq!(Vec::from_iter(own.iter().map(|(tenant, _)| tenant.to_string())), teams);
        let shown = format!("{} {:?}", own[0].1.labels, own[0].1.annotations);
        assert!(shown.starts_with(r#"{alertname="NarthexTenantRulesNotLoaded", severity="warning", subject="t10"}"#));
        assert!(!shown.contains("secret"), "{shown}");
    }

    /// Passes on the URL, tenant and body of each request to an Alertmanager.
    #[derive(Clone)]
    struct Posts(mpsc::UnboundedSender<(String, Option<TenantId>, Bytes)>);

    impl AlertmanagerTransport for Posts {
        fn open(&self, _: &config::AlertmanagerConfig) -> Result<Arc<dyn AlertmanagerClient>, UnsupportedOption> {
            Ok(Arc::new(self.clone()))
        }
    }

    impl AlertmanagerClient for Posts {
        fn post(&self, url: String, tenant: Option<TenantId>, body: Bytes) -> BoxFuture<'_, Result<(), String>> {
            drop(self.0.send((url, tenant, body)));
            Box::pin(async { Ok(()) })
        }
    }

    #[tokio::test(start_paused = true)]
    async fn a_problem_of_a_tenant_reaches_its_alertmanager_and_the_operators_and_no_other() {
        let own = |host: &str| format!("{{alertmanagers: [{{static_configs: [{{targets: ['{host}:1']}}]}}]}}");
        let text = format!("enabled: true\ntenants: {{a: {}, b: {}}}", own("of-a"), own("of-b"));
        let tenants = Tenants::new(config::tenants::parse_tenants(&text, "").unwrap());
        let text = format!("alerting: {}", own("operator"));
        let config = config::parse(&text, "", &config::Defaults::default(), &|_| None).unwrap();
        let (posts, mut posted) = mpsc::unbounded_channel();
        let transport = Arc::new(Posts(posts));
        let notifier = Notifier::new(Default::default(), transport, Default::default(), Default::default());
        notifier.apply(&config.alerting, Labels::empty()).unwrap();
        assert!(notifier.set_tenants(tenants.current()).is_empty());
        let health = ProblemRegistry::default();
        health.add_source(|| vec![Problem::warning(ProblemName::TenantNearLimit, "a", "secret", "")]);
        let began = tokio::time::Instant::now();
        let clock = ClusterClock::new(move || TimestampMs(began.elapsed().as_millis() as i64));
        let notifier = Some(Arc::new(notifier));
        let alerts = ProblemAlerts { health, notifier, tenants, clock, external_url: String::new() };
        let (_stop, stopped) = watch::channel(false);
        let ran =
            tokio::time::timeout(WARNING_AFTER.to_std() + 5 * CHECK_INTERVAL, alerts.run(Handle::current(), stopped));
        assert!(ran.await.is_err());
        let mut received = Vec::new();
        while let Ok((url, tenant, body)) = posted.try_recv() {
            let body = String::from_utf8_lossy(&body);
            assert!(body.contains("NarthexTenantNearLimit"), "{body}");
            received.push((url, tenant == TenantId::new("a"), body.contains("secret")));
        }
        received.sort();
        let url = |host| format!("http://{host}:1/api/v2/alerts");
        assert_eq!(received, [(url("of-a"), true, false), (url("operator"), false, true)]);
    }

    #[test]
    fn a_problem_of_several_nodes_is_one_alert_while_they_change() {
        let mut firing = FiringProblems::default();
        let mut update = |nodes: &[&str], second: i64| {
            let on = |node: &&str| ListedProblem {
                problem: critical("NarthexSeriesRefused"),
                node: Some((*node).to_owned()),
                reporters: Vec::new(),
                since: TimestampMs(0),
            };
            let sent = firing.update(health::sort_and_fold(nodes.iter().map(on).collect()), TimestampMs(second * 1000));
            let nodes = |alert: &Notification| Some(alert.annotations.iter().find(|pair| pair.0 == "nodes")?.1.clone());
            sent.iter().map(|alert| format!("{} {}", alert.labels, nodes(alert).unwrap())).collect::<Vec<_>>()
        };
        let labels = r#"{alertname="NarthexSeriesRefused", node="cluster", severity="critical"}"#;
        assert_eq!(update(&["a", "b", "c"], 30), [format!("{labels} a, b, c")]);
        assert_eq!(update(&["b"], 90), [format!("{labels} b")]);
    }

    #[test]
    fn the_loss_of_the_leader_resolves_no_alert() {
        assert_eq!(sent(&[(critical("A"), 0..40), (critical("A"), 48..60)]), ["A 30-270", "A 74-74"]);
        let sent = sent(&[(critical("A"), 0..40), (critical("NarthexNoLeader"), 40..100)]);
        assert_eq!(sent, ["A 30-270", "NarthexNoLeader 70-310", "A 90-330", "A 114-114", "NarthexNoLeader 114-114"]);
    }
}
