//! Formats floats like Go's `strconv.FormatFloat` with a fixed number of digits. `promql::numbers` formats the shortest
//! exact text.

use promql::numbers;

/// Formats `v` in one of Go's formats `b e E f g G x X`. Without a precision, it uses as many digits as necessary.
pub(crate) fn format(v: f64, verb: char, precision: Option<usize>) -> String {
    if v.is_nan() {
        return "NaN".to_owned();
    }
    if v.is_infinite() {
        return if v > 0.0 { "+Inf" } else { "-Inf" }.to_owned();
    }
    match (verb.to_ascii_lowercase(), precision) {
        ('b', _) => binary(v),
        ('x', _) => hexadecimal(v, precision, verb == 'X'),
        ('f', None) => numbers::format_f(v),
        ('f', Some(precision)) => format!("{v:.precision$}"),
        ('e', None) => with_case(numbers::format_e(v), verb),
        ('e', Some(precision)) => with_case(scientific(&format!("{v:.precision$e}")), verb),
        (_, None) => with_case(numbers::format_g(v), verb),
        (_, Some(precision)) => with_case(general(v, precision.max(1)), verb),
    }
}

fn with_case(text: String, verb: char) -> String {
    if verb.is_ascii_uppercase() { text.to_ascii_uppercase() } else { text }
}

/// Converts Rust's `1.5e7` to Go's `1.5e+07`.
fn scientific(text: &str) -> String {
    let (mantissa, exponent) = text.split_once('e').expect("`{:e}` writes an exponent");
    let exponent: i32 = exponent.parse().expect("`{:e}` writes a number as exponent");
    let sign = if exponent < 0 { '-' } else { '+' };
    format!("{mantissa}e{sign}{:02}", exponent.abs())
}

/// Formats like `%.Ng`: at most N digits, with an exponent for large and small numbers.
fn general(v: f64, precision: usize) -> String {
    // No float needs more digits.
    const DIGITS_MAX: usize = 800;
    let rounded = format!("{v:.*e}", precision.min(DIGITS_MAX) - 1);
    let (mantissa, exponent) = rounded.split_once('e').expect("`{:e}` writes an exponent");
    let exponent: i32 = exponent.parse().expect("`{:e}` writes a number as exponent");
    let mantissa = if mantissa.contains('.') { mantissa.trim_end_matches('0').trim_end_matches('.') } else { mantissa };
    let digits = mantissa.bytes().filter(u8::is_ascii_digit).count();
    let whole = usize::try_from(exponent + 1).unwrap_or(0);
    let places_max = if precision > digits && digits >= whole { digits } else { precision };
    if exponent < -4 || usize::try_from(exponent).is_ok_and(|exponent| exponent >= places_max) {
        return scientific(&format!("{mantissa}e{exponent}"));
    }
    let decimals = digits.saturating_sub(whole) + usize::try_from(-exponent - 1).unwrap_or(0);
    let rounded: f64 = rounded.parse().expect("Rust reads what it printed");
    format!("{rounded:.decimals$}")
}

/// Formats like `%b`: an integer mantissa and a power of two.
fn binary(v: f64) -> String {
    let (mantissa, exponent) = parts(v);
    let sign = if v.is_sign_negative() { "-" } else { "" };
    format!("{sign}{mantissa}p{exponent:+}")
}

/// The integer mantissa and the exponent to base two.
fn parts(v: f64) -> (u64, i64) {
    const MANTISSA_BITS: u32 = 52;
    const BIAS: i64 = 1075;
    let bits = v.to_bits();
    let fraction = bits & ((1 << MANTISSA_BITS) - 1);
    let exponent = i64::try_from((bits >> MANTISSA_BITS) & 0x7ff).expect("eleven bits");
    if exponent == 0 { (fraction, 1 - BIAS) } else { (fraction | (1 << MANTISSA_BITS), exponent - BIAS) }
}

/// Formats like `%x`, such as `0x1.8p+00`.
fn hexadecimal(v: f64, precision: Option<usize>, upper: bool) -> String {
    /// Maximum number of hexadecimal digits after the point.
    const DIGITS: usize = 13;
    let (mut mantissa, mut exponent) = parts(v);
    if mantissa != 0 {
        let shift = mantissa.leading_zeros() - (63 - 52);
        mantissa <<= shift;
        exponent += 52 - i64::from(shift);
    } else {
        exponent = 0;
    }
    if let Some(precision) = precision.filter(|precision| *precision < DIGITS) {
        let cut = 4 * u32::try_from(DIGITS - precision).expect("13 at most");
        let half = 1u64 << (cut - 1);
        let rest = mantissa & ((1 << cut) - 1);
        mantissa >>= cut;
        mantissa += u64::from(rest > half || (rest == half && mantissa & 1 == 1));
        mantissa <<= cut;
        if mantissa >> 53 != 0 {
            mantissa >>= 1;
            exponent += 1;
        }
    }
    let digits = format!("{:013x}", mantissa & ((1 << 52) - 1));
    let digits = match precision {
        None => digits.trim_end_matches('0').to_owned(),
        Some(precision) => format!("{digits:0<precision$}")[..precision].to_owned(),
    };
    let sign = if v.is_sign_negative() { "-" } else { "" };
    let point = if digits.is_empty() { "" } else { "." };
    let exponent_sign = if exponent < 0 { '-' } else { '+' };
    let text = format!("{sign}0x{}{point}{digits}p{exponent_sign}{:02}", mantissa >> 52, exponent.abs());
    if upper { text.to_ascii_uppercase() } else { text }
}

/// Converts to `int64` like Go on amd64: values out of range give the smallest number.
pub(crate) fn to_i64(v: f64) -> i64 {
    const LIMIT: f64 = 9_223_372_036_854_775_808.0;
    #[expect(clippy::cast_possible_truncation, reason = "within the range")]
    if (-LIMIT..LIMIT).contains(&v) { v as i64 } else { i64::MIN }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn floats_print_as_in_go() {
        for (v, verb, precision, expected) in [
            (1234.5678, 'g', Some(4), "1235"),
            (12345.678, 'g', Some(4), "1.235e+04"),
            (0.000_012_34, 'g', Some(3), "1.23e-05"),
            (0.000_123_4, 'g', Some(3), "0.000123"),
            (100.0, 'g', Some(3), "100"),
            (100.0, 'g', Some(2), "1e+02"),
            (0.0, 'g', Some(4), "0"),
            (-0.0, 'g', Some(4), "-0"),
            (999.95, 'g', Some(4), "1000"),
            (9999.5, 'g', Some(4), "1e+04"),
            (1e21, 'g', Some(30), "1000000000000000000000"),
            (0.5, 'f', Some(0), "0"),
            (12345.678, 'e', Some(1), "1.2e+04"),
            (12345.678, 'E', Some(1), "1.2E+04"),
            (0.1, 'b', None, "7205759403792794p-56"),
            (2.5, 'x', None, "0x1.4p+01"),
            (1_234_567_890.5, 'x', Some(3), "0x1.266p+30"),
            (1.999, 'x', Some(0), "0x1p+01"),
            (1.0, 'X', Some(2), "0X1.00P+00"),
            (0.0, 'x', None, "0x0p+00"),
            (5e-324, 'x', None, "0x1p-1074"),
        ] {
            assert_eq!(format(v, verb, precision), expected, "{v} {verb} {precision:?}");
        }
    }
}
