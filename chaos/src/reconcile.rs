//! Compares the ledger with what a system returns: raw samples by range selectors, window by window.

use std::path::Path;
use std::time::{Duration, Instant};

use anyhow::{Context, Result, bail};
use canary::{Classifier, InstantResponse, PassScope, PassSummary, SeriesKey, WriteAccount, WritePlan};
use harness::Client;

use crate::record;

/// The approximate number of samples in a query result.
const RESPONSE_SAMPLES: u64 = 100_000;
/// How long failed queries are repeated.
const RETRY_FOR: Duration = Duration::from_secs(60);
const TIMEOUT: Duration = Duration::from_secs(60);

/// A window `(start, end]` whose response had a warning.
struct IncompleteWindow {
    connection: u64,
    start_ms: i64,
    end_ms: i64,
    warning: String,
}

/// Queries `address` for all samples that the ledger in `folder` may have written.
pub fn by_query(folder: &Path, address: &str) -> Result<PassSummary> {
    let plan = record::load_plan(folder)?;
    let accounts = record::load_accounts(&plan, folder)?;
    let mut classifier = Classifier::new(&plan, &accounts, "promql");
    let mut client = Client::new(address, TIMEOUT);
    let mut incomplete = Vec::new();
    for (connection, account) in accounts.iter().enumerate() {
        query_connection(&plan, connection as u64, account, &mut client, &mut classifier, &mut incomplete)?;
    }
    let scope = |key: SeriesKey, at_ms: i64| {
        let covers =
            |one: &&IncompleteWindow| one.connection == key.connection && one.start_ms < at_ms && at_ms <= one.end_ms;
        incomplete.iter().find(covers).map_or(PassScope::Complete, |one| PassScope::Warned(one.warning.clone()))
    };
    Ok(classifier.finish(&scope))
}

fn query_connection(
    plan: &WritePlan,
    connection: u64,
    account: &WriteAccount,
    client: &mut Client,
    classifier: &mut Classifier<'_>,
    incomplete: &mut Vec<IncompleteWindow>,
) -> Result<()> {
    let numbers = account.requests_sent() * plan.samples;
    let per_window = (RESPONSE_SAMPLES / plan.series).max(1);
    let window_ms = plan.step_ms * i64::try_from(per_window).expect("few");
    // One more window on either side finds phantoms. No sample of the plan is on the edge of a window.
    let mut start_ms = plan.base_ms - window_ms;
    let last_ms = plan.base_ms + plan.step_ms * i64::try_from(numbers).expect("24 bits") + window_ms;
    while start_ms < last_ms {
        let end_ms = start_ms + window_ms;
        let query = plan.selector(connection, window_ms);
        let response = query_body(client, &query, end_ms).and_then(|body| Ok(InstantResponse::parse(&body)?));
        let response = response.with_context(|| format!("{query} at {end_ms}"))?;
        response.add_samples(plan, start_ms, end_ms, classifier);
        if let Some(warning) = response.warning() {
            incomplete.push(IncompleteWindow { connection, start_ms, end_ms, warning });
        }
        start_ms = end_ms;
    }
    Ok(())
}

/// Runs an instant query and returns the response body.
fn query_body(client: &mut Client, query: &str, at_ms: i64) -> Result<Vec<u8>> {
    let began = Instant::now();
    let form = canary::query_form(query, at_ms);
    loop {
        let reply = client.request("POST", "/api/v1/query", &canary::QUERY_HEADERS, form.as_bytes());
        let failure = match reply {
            Ok(response) if response.status / 100 == 2 => return Ok(response.body),
            Ok(response) if response.status == 503 || response.status == 429 => {
                anyhow::anyhow!("status {}: {}", response.status, response.excerpt())
            }
            Ok(response) => bail!("status {}: {}", response.status, response.excerpt()),
            Err(error) => error,
        };
        if began.elapsed() >= RETRY_FOR {
            return Err(failure);
        }
        std::thread::sleep(Duration::from_millis(100));
    }
}
