//! `scrape_failure_log_file`: a line of JSON for each failed scrape, with the fields that Prometheus gives them.

use json::put_text;
use model::{TimestampMs, date};

pub(crate) fn line(at: TimestampMs, error: &str, scrape_pool: &str, url: &str) -> Vec<u8> {
    let mut out = Vec::new();
    for (before, text) in [
        ("{\"time\":", date::format(at).as_str()),
        (",\"level\":\"ERROR\",\"msg\":", error),
        (",\"scrape_pool\":", scrape_pool),
        (",\"target\":", url),
    ] {
        out.extend_from_slice(before.as_bytes());
        put_text(&mut out, text);
    }
    out.push(b'}');
    out
}
