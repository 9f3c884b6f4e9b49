//! Text formats of several commands.

use json::put_text;

/// Formats nanoseconds like Go's `time.Duration`, such as `1h0m30s` or `1.5ms`.
pub(crate) fn go_duration(ns: i64) -> String {
    let sign = if ns < 0 { "-" } else { "" };
    let ns = ns.unsigned_abs();
    let with_fraction = |n: u64, unit: u64| {
        let width = unit.ilog10() as usize;
        let digits = format!("{:0width$}", n % unit);
        let digits = digits.trim_end_matches('0');
        if digits.is_empty() { (n / unit).to_string() } else { format!("{}.{digits}", n / unit) }
    };
    let minutes = ns / 60_000_000_000;
    let seconds = with_fraction(ns % 60_000_000_000, 1_000_000_000);
    match ns {
        0 => "0s".to_owned(),
        1..1_000 => format!("{sign}{ns}ns"),
        1_000..1_000_000 => format!("{sign}{}µs", with_fraction(ns, 1_000)),
        1_000_000..1_000_000_000 => format!("{sign}{}ms", with_fraction(ns, 1_000_000)),
        _ if minutes == 0 => format!("{sign}{seconds}s"),
        _ if minutes < 60 => format!("{sign}{minutes}m{seconds}s"),
        _ => format!("{sign}{}h{}m{seconds}s", minutes / 60, minutes % 60),
    }
}

/// Formats a text as JSON.
pub(crate) fn json_string(text: &str) -> String {
    let mut out = Vec::new();
    put_text(&mut out, text);
    String::from_utf8(out).expect("what is escaped stays UTF-8")
}

/// Formats labels as JSON, in their order.
pub(crate) fn json_labels<'a>(labels: impl IntoIterator<Item = (&'a str, &'a str)>) -> String {
    let labels: Vec<String> =
        labels.into_iter().map(|(name, value)| format!("{}:{}", json_string(name), json_string(value))).collect();
    format!("{{{}}}", labels.join(","))
}
