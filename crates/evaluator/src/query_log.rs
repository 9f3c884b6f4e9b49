//! `query_log_file`: a line of JSON for each query, with the fields that Prometheus gives them.

use std::path::PathBuf;

use json::{put_number, put_text, put_uint};
use model::date;
use process::{LineLog, Process};
use promql_engine::QueryParams;

use crate::{EvaluateError, QueryOutcome};

/// Writes to the file that the current configuration names, if any.
pub struct QueryLog {
    file: Box<dyn Fn() -> Option<PathBuf> + Send + Sync>,
    lines: LineLog,
}

impl QueryLog {
    pub fn new(file: impl Fn() -> Option<PathBuf> + Send + Sync + 'static) -> QueryLog {
        QueryLog { file: Box::new(file), lines: LineLog::new("query_log_file") }
    }

    pub(crate) fn report_to(&self, process: &Process) {
        self.lines.report_to(&process.health);
    }

    /// Logs a query. `tenant` returns `None` while multi-tenancy is off.
    pub(crate) fn record(
        &self,
        tenant: impl FnOnce() -> Option<String>,
        params: &QueryParams,
        outcome: &Result<QueryOutcome, EvaluateError>,
    ) {
        let Some(file) = (self.file)() else { return };
        let mut out = Vec::new();
        let text = |out: &mut Vec<u8>, before: &str, text: &str| {
            out.extend_from_slice(before.as_bytes());
            put_text(out, text);
        };
        text(&mut out, "{\"time\":", &date::format(process::clock::now()));
        if let Some(tenant) = tenant() {
            text(&mut out, ",\"tenant\":", &tenant);
        }
        text(
            &mut out,
            ",\"level\":\"INFO\",\"msg\":\"promql query logged\",\"params\":{\"end\":",
            &date::format(params.end),
        );
        text(&mut out, ",\"query\":", &params.text);
        text(&mut out, ",\"start\":", &date::format(params.start));
        out.extend_from_slice(b",\"step\":");
        put_uint(&mut out, params.step.0.unsigned_abs() / 1000);
        match outcome {
            Err(error) => text(&mut out, "},\"error\":", &error.to_string()),
            Ok(QueryOutcome { timings, result, .. }) => {
                let evaluation = timings.preparation + timings.evaluation;
                for (before, time) in [
                    ("},\"stats\":{\"timings\":{\"evalTotalTime\":", evaluation),
                    (",\"queryPreparationTime\":", timings.preparation),
                    (",\"innerEvalTime\":", timings.evaluation),
                    (",\"execQueueTime\":", timings.queue),
                    (",\"execTotalTime\":", timings.queue + evaluation),
                ] {
                    out.extend_from_slice(before.as_bytes());
                    put_number(&mut out, time.as_secs_f64());
                }
                out.extend_from_slice(b"},\"samples\":{\"totalQueryableSamples\":");
                put_uint(&mut out, result.stats.total_queryable_samples);
                out.extend_from_slice(b",\"peakSamples\":");
                put_uint(&mut out, result.stats.peak_samples);
                out.extend_from_slice(b"}}");
            }
        }
        out.push(b'}');
        self.lines.append(&file, out);
    }
}
