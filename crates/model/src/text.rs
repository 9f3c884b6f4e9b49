//! Durations and tables as text.

/// Formats nanoseconds like Go's `time.Duration`, such as `1h0m30s` or `1.5ms`.
pub fn go_duration(ns: i64) -> String {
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

/// The layout of a table, as in Go's `text/tabwriter`.
#[derive(Clone, Copy, Debug)]
pub struct Columns {
    /// The spaces after the widest cell of a column.
    pub gap: usize,
    /// The least width of a column, with its gap.
    pub width_min: usize,
    /// Whether lines end with spaces, as some of promtool's do.
    pub pads_last: bool,
}

impl Columns {
    /// Two spaces between columns.
    pub const NARROW: Columns = Columns { gap: 2, width_min: 0, pads_last: false };

    /// One line for each row.
    pub fn table<const N: usize>(self, rows: &[[String; N]]) -> String {
        let widest = |column: usize| rows.iter().map(|row| row[column].chars().count()).max().unwrap_or(0);
        let widths: [usize; N] = std::array::from_fn(|column| (widest(column) + self.gap).max(self.width_min));
        let mut text = String::new();
        for row in rows {
            let line = String::from_iter(row.iter().zip(widths).map(|(cell, width)| format!("{cell:width$}")));
            text += if self.pads_last { &line } else { line.trim_end() };
            text.push('\n');
        }
        text
    }
}
