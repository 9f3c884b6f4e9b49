//! The files of the processes, and one server that is the targets, the Alertmanagers and the receiver of `remote_write`.

use std::fmt::Write as _;
use std::path::{Path, PathBuf};
use std::sync::{Arc, Mutex, PoisonError};

use anyhow::{Result, ensure};
use e2e::cluster::PATIENCE;
use e2e::fake_server::{self, Page};
use e2e::wait;

use super::tenant::{Tenant, contains};
use super::walk::Walk;

/// The group and the alert have the same names and labels for all tenants.
const RULE_FILE: &str = r#"groups:
- name: equal
  interval: 1s
  rules:
  - {record: recorded, expr: sum(equal)}
  - alert: Equal
    expr: sum(equal)
    annotations: {text: 'filed for WORD: {{ query "sum(equal)" | first | value | printf "%.0f" }}'}
"#;

const DEFAULTS: &str = "{max_series: 10000, ha_pairs: {enabled: true}}";

const JOB: &str = "- job_name: job-WORD
  scrape_interval: 1s
  metrics_path: /metrics/WORD
  relabel_configs: [{target_label: relabelled, replacement: by-WORD}]
  static_configs: [{targets: ['ADDRESS']}]
";
const PAGE: &str = "# HELP scraped Scraped for WORD.\n# TYPE scraped gauge\nscraped VALUE\n";
const ALERTMANAGERS: &str = "[{path_prefix: /alerts-WORD, static_configs: [{targets: ['ADDRESS']}]}]";

/// The heads, in lower case, and the bodies of requests.
type Requests = Arc<Mutex<Vec<(String, Vec<u8>)>>>;

pub(super) struct Surroundings {
    tenants_file: PathBuf,
    /// `prometheus.yml` without `global` and `storage`.
    config: String,
    requests: Requests,
}

impl Surroundings {
    /// `settings` are top-level keys of the tenants' file.
    pub(super) fn start(folder: &Path, tenants: &[Tenant; 3], settings: &str) -> Result<Surroundings> {
        let requests = Requests::default();
        let received = requests.clone();
        let scraped = tenants.clone();
        let address = fake_server::listen(move |head, body| {
            received.lock().unwrap_or_else(PoisonError::into_inner).push((head.to_owned(), body.to_vec()));
            let owner = scraped.iter().find(|tenant| head.starts_with(&tenant.fill("get /metrics/WORD")));
            let body = owner.map(|tenant| tenant.fill(PAGE)).unwrap_or_default().into_bytes();
            Page { status: "200 OK", content_type: "text/plain; version=0.0.4", body }
        })?;

        let mut file = format!("enabled: true\n{settings}defaults: {DEFAULTS}\ntenants:\n");
        let mut config =
            "remote_write: [{url: 'http://ADDRESS/sent', queue_config: {batch_send_deadline: 100ms}}]\n".to_owned();
        let mut jobs = String::new();
        for tenant in tenants {
            let rules = folder.join(tenant.fill("rules-WORD.yml"));
            std::fs::write(&rules, tenant.fill(RULE_FILE))?;
            let rules = rules.display();
            let alertmanagers = tenant.fill(ALERTMANAGERS);
            jobs.push_str(&tenant.fill(JOB));
            writeln!(file, "  {}:\n    tokens: {}", tenant.name, tenant.tokens())?;
            if tenant.is_default() {
                writeln!(config, "rule_files: ['{rules}']\nalerting: {{alertmanagers: {alertmanagers}}}")?;
            } else {
                writeln!(file, "    scrape_jobs: [job-{}]\n    rule_files: ['{rules}']", tenant.word)?;
                writeln!(file, "    alertmanagers: {alertmanagers}")?;
            }
        }
        let tenants_file = folder.join("tenants.yml");
        std::fs::write(&tenants_file, file.replace("ADDRESS", &address))?;
        let config = format!("{config}scrape_configs:\n{jobs}").replace("ADDRESS", &address);
        Ok(Surroundings { tenants_file, config, requests })
    }

    pub(super) fn tenants_flag(&self) -> String {
        format!("--tenants.file={}", self.tenants_file.display())
    }

    /// `prometheus.yml`, with these first lines.
    pub(super) fn config(&self, window: &str) -> String {
        format!("{window}{}", self.config)
    }

    /// Each tenant's Alertmanager has got only its alerts, and `remote_write` has sent only the default tenant.
    pub(super) fn check_what_was_sent(&self, walk: &Walk) -> Result<()> {
        for tenant in &walk.tenants {
            let alerts =
                self.until_received(&tenant.fill("post /alerts-WORD/"), &tenant.fill("filed for WORD: VALUE"))?;
            for (head, body) in alerts {
                walk.ensure_no_leak(Some(tenant), "a notification", &body)?;
                let names_tenant = head.contains(&tenant.fill("x-scope-orgid: TENANT\r\n"));
                ensure!(names_tenant || tenant.is_default(), "a notification of {}: {head}", tenant.name);
            }
            if tenant.is_default() {
                for (_, body) in self.until_received("post /sent", tenant.word)? {
                    walk.ensure_no_leak(Some(tenant), "remote_write", &body)?;
                }
            }
        }
        Ok(())
    }

    /// The requests that begin with `start`, as soon as one of them has `text`.
    fn until_received(&self, start: &str, text: &str) -> Result<Vec<(String, Vec<u8>)>> {
        wait::until(&format!("{text} in {start}"), PATIENCE, || {
            let all = self.requests.lock().unwrap_or_else(PoisonError::into_inner).clone();
            let wanted = all.into_iter().filter(|(head, _)| head.starts_with(start));
            let found = Vec::from_iter(wanted.map(|(head, body)| (head, super::messages::uncompressed(body))));
            Ok(found.iter().any(|(_, body)| contains(body, text.as_bytes())).then_some(found))
        })
    }
}
