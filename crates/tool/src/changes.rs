//! `narthex tool changes`: the metrics of a selector that behave differently in a range than before it.

use std::collections::BTreeMap;
use std::io;

use model::TimestampMs;
use serde::Deserialize;

use crate::console::{CommandOutcome, Console};
use crate::query::{self, Fields, HttpSender};
use crate::usage::printable;

/// Maximum number of related metrics that the output names.
const RELATED_MAX: usize = 3;

pub struct ChangesOptions {
    pub url: String,
    pub selector: String,
    pub start: TimestampMs,
    pub end: TimestampMs,
    pub limit: usize,
    pub prints_json: bool,
}

#[derive(Deserialize)]
#[serde(rename_all = "camelCase")]
struct Row {
    at: f64,
    text: String,
    labels: BTreeMap<String, String>,
    series: usize,
    expression: String,
    related: Vec<String>,
    related_count: usize,
}

impl ChangesOptions {
    pub fn run(&self, send: HttpSender<'_>, console: &mut Console<'_>) -> io::Result<CommandOutcome> {
        let [start, end] = [self.start, self.end].map(|time| query::shown(query::seconds(time.0)));
        let fields: Fields =
            vec![("match[]", self.selector.clone()), ("start", start), ("end", end), ("limit", self.limit.to_string())];
        let (data, warnings) = match query::post(&self.url, "/api/v1/changes", &fields, send) {
            Ok(response) => response,
            Err(problem) if problem.starts_with("client_error: client error: 404") => {
                return console
                    .fail("the server lists no changes; it must be one process or a querier, as new as this binary");
            }
            Err(problem) => return console.fail(printable(&problem)),
        };
        for warning in &warnings {
            writeln!(console.err, "warning: {}", printable(warning))?;
        }
        if self.prints_json {
            return writeln!(console.out, "{data}").map(|()| CommandOutcome::Good);
        }
        let rows: Vec<Row> = match serde_json::from_value(data) {
            Ok(rows) => rows,
            Err(error) => return console.fail(printable(&format!("bad_response: {error}"))),
        };
        if rows.is_empty() && warnings.is_empty() {
            writeln!(console.err, "nothing unusual has changed")?;
        }
        for row in rows {
            #[expect(clippy::cast_possible_truncation, reason = "a time in seconds")]
            let at = model::date::format(TimestampMs((row.at as i64).saturating_mul(1000)));
            writeln!(console.out, "{at}  {}", printable(&row.text))?;
            // The expression of a count has only the labels of the selector.
            let example = match row.expression.starts_with("count(") {
                true => Vec::from_iter(row.labels.iter().map(|(name, value)| format!("{name}={value:?}"))).join(", "),
                false => row.expression,
            };
            let others = if row.series > 1 { format!(" and {} more series", row.series - 1) } else { String::new() };
            writeln!(console.out, "    {}{others}", printable(&example))?;
            let named = &row.related[..row.related.len().min(RELATED_MAX)];
            if !named.is_empty() {
                let rest = row.related_count.saturating_sub(named.len());
                let rest = if rest > 0 { format!(" and {rest} more") } else { String::new() };
                writeln!(console.out, "    likewise {}{rest}", printable(&named.join(", ")))?;
            }
        }
        Ok(CommandOutcome::Good)
    }
}
