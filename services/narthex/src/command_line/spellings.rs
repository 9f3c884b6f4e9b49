//! Values of flags that Prometheus accepts in more spellings than clap does.

use std::any::TypeId;
use std::ffi::OsString;

use clap::Arg;

/// An empty value means that the flag is not set. Units and charts write it for a variable without a value.
const MAY_BE_EMPTY: [&str; 4] = ["web.config.file", "web.external-url", "web.route-prefix", "enable-feature"];

/// Leaves out flags with an empty value, and writes out whole numbers such as `5e+07`, which Helm prints.
pub(super) fn normalize(arguments: Vec<OsString>, flags: &[&Arg]) -> Vec<OsString> {
    let mut normalized = Vec::with_capacity(arguments.len());
    let mut arguments = arguments.into_iter().peekable();
    while let Some(argument) = arguments.next() {
        let text = argument.to_str().and_then(|text| text.strip_prefix("--")).unwrap_or_default();
        let (name, attached) = text.split_once('=').map_or((text, None), |(name, value)| (name, Some(value)));
        let value = attached.or_else(|| arguments.peek()?.to_str());
        let flag = flags.iter().find(|flag| flag.get_long() == Some(name));
        let replacement = match flag.zip(value) {
            Some((_, "")) if MAY_BE_EMPTY.contains(&name) => Some(None),
            Some((flag, value)) if takes_whole_number(flag) => {
                whole_number(value).map(|number| Some(format!("--{name}={number}").into()))
            }
            _ => None,
        };
        if replacement.is_some() && attached.is_none() {
            arguments.next();
        }
        normalized.extend(replacement.unwrap_or(Some(argument)));
    }
    normalized
}

fn takes_whole_number(flag: &Arg) -> bool {
    let parsed = flag.get_value_parser().type_id();
    [TypeId::of::<usize>(), TypeId::of::<u64>(), TypeId::of::<u32>()].into_iter().any(|whole| parsed == whole)
}

/// The value of a whole number that is written as a float or as a literal of Go. A leading zero alone does not mean octal.
fn whole_number(text: &str) -> Option<u64> {
    if text.parse::<u64>().is_ok() || text.split('_').any(str::is_empty) {
        return None;
    }
    let digits = text.replace('_', "").to_ascii_lowercase();
    for (prefix, radix) in [("0x", 16), ("0o", 8), ("0b", 2), ("", 10)] {
        if let Some(number) = digits.strip_prefix(prefix).and_then(|rest| u64::from_str_radix(rest, radix).ok()) {
            return Some(number);
        }
    }
    let number: f64 = text.parse().ok()?;
    (number.fract() == 0.0 && (0.0..u64::MAX as f64).contains(&number)).then_some(number as u64)
}

#[cfg(test)]
mod tests {
    use std::ffi::OsString;

    use crate::command_line::accepted::parse;

    fn check(flags: &[&str], name: &str, expected: Result<&str, &str>) {
        let parsed = parse(["narthex"].iter().chain(flags).map(OsString::from).collect());
        match (parsed, expected) {
            (Ok((line, _)), Ok(value)) => assert_eq!(line.values[name], value, "{flags:?}"),
            (Err(error), Err(text)) => assert!(error.to_string().contains(text), "{flags:?}: {error}"),
            (parsed, _) => panic!("{flags:?}: {parsed:?}"),
        }
    }

    #[test]
    fn values_that_prometheus_takes_are_taken() {
        check(&["--web.config.file=", "--web.route-prefix=", "--enable-feature="], "web.config.file", Ok(""));
        check(&["--web.config.file", "", "--query.timeout=1s"], "query.timeout", Ok("1s"));
        check(&["--log.level=INFO"], "log.level", Ok("INFO"));
        check(&["--query.max-samples=5e+07"], "query.max-samples", Ok("50000000"));
        check(&["--query.max-concurrency", "2.0E1"], "query.max-concurrency", Ok("20"));
        for thousand in ["1_000", "0x3E8", "0o1750", "0b11_1110_1000", "1e3"] {
            check(&["--query.max-samples", thousand], "query.max-samples", Ok("1000"));
        }
        check(&["--web.page-title=5e+07"], "web.page-title", Ok("5e+07"));
    }

    #[test]
    fn other_values_are_rejected() {
        check(&["--query.max-samples=1.5"], "", Err("invalid value '1.5'"));
        check(&["--query.max-samples=1__0"], "", Err("invalid value '1__0'"));
        check(&["--query.max-samples=1e30"], "", Err("invalid value '1e30'"));
        // The default would delete blocks that the user wants to keep.
        check(&["--storage.tsdb.retention.time="], "", Err("--storage.tsdb.retention.time"));
        check(&["--web.listen-address=9192"], "", Err("write :9192 for all interfaces, or 127.0.0.1:9192"));
        check(&["--web.listen-address=localhost"], "", Err("the port is missing"));
        check(&["--web.listen-address=http://localhost:1"], "", Err("without a scheme"));
    }

    #[test]
    fn the_help_lists_the_commands_and_the_flags_of_prometheus() {
        for text in ["Commands:", "drains ingesters", "--config.file", "--storage.tsdb.retention.time"] {
            check(&["--help"], "", Err(text));
        }
    }
}
