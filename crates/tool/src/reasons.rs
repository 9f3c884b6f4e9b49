//! Prints why an expression is empty, as the server has found it.

use std::io::{self, Write};

use serde::Deserialize;
use serde_json::Value;

use crate::usage::printable;

#[derive(Deserialize)]
#[serde(rename_all = "camelCase")]
struct Reason {
    all_is_well: bool,
    text: String,
    fixes: Vec<Fix>,
}

#[derive(Deserialize)]
struct Fix {
    text: String,
    expression: Option<String>,
    time: Option<f64>,
}

/// Prints the member `reasons` of `response`. If all is well, one line is enough.
pub(crate) fn print(subject: &str, response: &Value, out: &mut dyn Write) -> io::Result<()> {
    for Reason { all_is_well, text, fixes } in Vec::deserialize(&response["reasons"]).unwrap_or_default() {
        if all_is_well {
            return writeln!(out, "{subject}: {}", printable(&text));
        }
        writeln!(out, "warning: {subject}: {}", printable(&text))?;
        for Fix { text, expression, time } in fixes {
            let change = expression.or(time.map(|time| time.to_string())).unwrap_or_default();
            writeln!(out, "    {}: {}", printable(&text), printable(&change))?;
        }
    }
    Ok(())
}
