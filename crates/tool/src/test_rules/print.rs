//! Formats test results.

use std::collections::BTreeMap;
use std::io;

use model::text::go_duration;
use model::write_label;
use model::{DurationMs, TimestampMs};
use promql::numbers::format_f;
use promql::{ParseOptions, format_histogram, parse_expr};
use promql_engine::Value;
use rules::simulation::Simulation;

use crate::console::Console;

/// Formats labels like Go, including those without a value.
pub(super) fn labels_text(labels: &BTreeMap<String, String>) -> String {
    let label = |(name, value): (&String, &String)| {
        let mut out = String::new();
        write_label(&mut out, name, value).expect("a String takes every write");
        out
    };
    format!("{{{}}}", labels.iter().map(label).collect::<Vec<_>>().join(", "))
}

/// Indents all lines except the first.
pub(super) fn indented(lines: &str, indent: &str) -> String {
    lines.replace('\n', &format!("\n{indent}"))
}

/// Prints all samples up to one second after `end`.
pub(super) fn all_data(
    simulation: &Simulation,
    begin: TimestampMs,
    end: DurationMs,
    console: &mut Console<'_>,
) -> io::Result<()> {
    let range = DurationMs((end.0 + 1000) / 1000 * 1000);
    let expr = format!("{{__name__=~\".+\"}}[{range}]");
    let result = parse_expr(&expr, &ParseOptions::STABLE).map_err(|e| e.to_string());
    let result =
        result.and_then(|expr| simulation.query(&expr, TimestampMs(begin.0 + range.0)).map_err(|e| e.to_string()));
    let shown = go_duration(range.0 * 1_000_000);
    let series = match result.map(|result| result.value) {
        Ok(Value::Matrix(series)) => series,
        Ok(_) => return Ok(()),
        Err(e) => return writeln!(console.err, "DEBUG: Failed querying, expr: {expr:?}, err: {e}"),
    };
    writeln!(console.err, "DEBUG: Dump of all data (input_series and rules) at {shown}:")?;
    for series in series {
        writeln!(console.err, "{} =>", series.labels)?;
        for (at, value) in series.points.iter() {
            writeln!(console.err, "{} @[{}]", format_f(value), at.0)?;
        }
        for (at, histogram) in series.points.histograms() {
            writeln!(console.err, "{} @[{}]", format_histogram(histogram), at.0)?;
        }
    }
    Ok(())
}
