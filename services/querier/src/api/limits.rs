//! `/api/v1/status/limits`: how much of their limits series and queries use, and which metrics are refused.

use json::{put_list, put_text, put_uint};
use model::date;
use role_api::RefusedMetric;

use super::Api;
use super::answer::{Answer, ApiResult};
use super::form::Form;

pub(crate) async fn limits(api: &Api, _form: &Form) -> ApiResult {
    let (groups, memory) = (api.sources.status.limits().await, api.evaluator.memory());
    let number = |out: &mut Vec<u8>, before: &str, number: u64| {
        out.extend_from_slice(before.as_bytes());
        put_uint(out, number);
    };
    let put = |out: &mut Vec<u8>| {
        out.extend_from_slice(b"{\"groups\":");
        put_list(out, b"[]", &groups.value, |out, (group, status)| {
            number(out, "{\"group\":", (*group).into());
            number(out, ",\"series\":", status.series);
            number(out, ",\"seriesLimit\":", status.series_max);
            number(out, ",\"bytes\":", status.bytes);
            number(out, ",\"bytesLimit\":", status.bytes_max);
            out.extend_from_slice(b",\"refused\":");
            put_list(out, b"[]", &status.refused, put_refused);
            out.push(b'}');
        });
        number(out, ",\"queries\":{\"bytes\":", memory.used_bytes());
        number(out, ",\"bytesLimit\":", memory.bytes_max().unwrap_or(0));
        out.extend_from_slice(b"}}");
    };
    Ok(Answer::with_warnings(groups.warnings.clone(), put))
}

fn put_refused(out: &mut Vec<u8>, refused: &RefusedMetric) {
    let RefusedMetric { job, metric, label, series, refusals, last_refused, why } = refused;
    for (before, text) in [
        ("{\"job\":", job),
        (",\"metric\":", metric),
        (",\"label\":", label),
        (",\"lastRefused\":", &date::format(*last_refused)),
        (",\"message\":", why),
    ] {
        out.extend_from_slice(before.as_bytes());
        put_text(out, text);
    }
    for (before, number) in [(",\"series\":", series), (",\"refusals\":", refusals)] {
        out.extend_from_slice(before.as_bytes());
        put_uint(out, *number);
    }
    out.push(b'}');
}
