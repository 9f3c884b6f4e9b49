//! The methods of times, durations and histograms that templates can call.

use promql::{format_histogram, test_expression};

use crate::time::{MONTHS, SECOND, Time, WEEKDAYS};
use crate::value::{Type, Value};

/// A method of a value.
pub(crate) struct Method {
    pub(crate) parameters: &'static [Type],
    /// If set, templates cannot call the method, as in Go. This is the error, with `%v` for the name of the method.
    pub(crate) rejection: Option<&'static str>,
    /// Receives the receiver and arguments of the parameter types.
    pub(crate) call: fn(&Value, &[Value]) -> Result<Value, String>,
}

/// The result of Go's method `String`, if the type has one.
pub(crate) fn string(value: &Value) -> Option<String> {
    let name = |names: &[&str], index: i64, type_name: &str| {
        let known = usize::try_from(index).ok().and_then(|index| names.get(index));
        known.map_or_else(|| format!("%!{type_name}({index})"), |name| (*name).to_owned())
    };
    Some(match value {
        Value::Int(Type::Duration, ns) => model::text::go_duration(*ns),
        Value::Int(Type::Month, n) => name(&MONTHS, n - 1, "Month"),
        Value::Int(Type::Weekday, n) => name(&WEEKDAYS, *n, "Weekday"),
        Value::Time(time) => time.string(),
        Value::Location => "UTC".to_owned(),
        Value::Histogram(h) => format_histogram(h),
        Value::Pointer(to) => return string(to),
        _ => return None,
    })
}

/// The result of Go's method `GoString`, if the type has one. `%#v` prints it.
pub(crate) fn go_string(value: &Value) -> Option<String> {
    match value {
        Value::Time(time) => {
            let date = time.date();
            let [hour, minute, second] = time.clock();
            let month = usize::try_from(date.month - 1).ok().and_then(|month| MONTHS.get(month))?;
            Some(format!(
                "time.Date({}, time.{month}, {}, {hour}, {minute}, {second}, {}, time.UTC)",
                date.year,
                date.day,
                time.nanosecond()
            ))
        }
        Value::Pointer(to) => go_string(to),
        _ => None,
    }
}

/// Finds a method by name. `receiver` must not be a pointer.
pub(crate) fn find(receiver: &Value, name: &str) -> Option<Method> {
    match receiver {
        Value::Time(_) => time_method(name),
        Value::Int(Type::Duration, _) => duration_method(name),
        Value::Int(Type::Month | Type::Weekday, _) | Value::Location if name == "String" => Some(to_string()),
        Value::Histogram(_) => histogram_method(name),
        _ => None,
    }
}

fn method(parameters: &'static [Type], call: fn(&Value, &[Value]) -> Result<Value, String>) -> Option<Method> {
    Some(Method { parameters, rejection: None, call })
}

fn to_string() -> Method {
    let call = |receiver: &Value, _: &[Value]| Ok(Value::text(string(receiver).unwrap_or_default()));
    Method { parameters: &[], rejection: None, call }
}

fn rejected(why: &'static str) -> Option<Method> {
    Some(Method { parameters: &[], rejection: Some(why), call: |_, _| Err(String::new()) })
}

/// The receiver and the first argument of a method with a time as parameter.
fn times(receiver: &Value, args: &[Value]) -> (Time, Time) {
    let time = |value: Option<&Value>| match value {
        Some(Value::Time(time)) => *time,
        _ => Time::new(0, 0),
    };
    (time(Some(receiver)), time(args.first()))
}

fn int(args: &[Value], index: usize) -> i64 {
    match args.get(index) {
        Some(Value::Int(_, n)) => *n,
        _ => 0,
    }
}

fn time_method(name: &str) -> Option<Method> {
    macro_rules! time {
        (|$time:ident| $result:expr) => {
            method(&[], |receiver, args| {
                let ($time, _) = times(receiver, args);
                Ok($result)
            })
        };
        (|$time:ident, $other:ident| $result:expr) => {
            method(&[Type::Time], |receiver, args| {
                let ($time, $other) = times(receiver, args);
                Ok($result)
            })
        };
        (|$time:ident, $ns:ident: Duration| $result:expr) => {
            method(&[Type::Duration], |receiver, args| {
                let ($time, _) = times(receiver, args);
                let $ns = int(args, 0);
                Ok($result)
            })
        };
    }
    match name {
        "Add" => time!(|time, ns: Duration| Value::Time(time.add(ns))),
        "AddDate" => method(&[Type::Int, Type::Int, Type::Int], |receiver, args| {
            let (time, _) = times(receiver, args);
            Ok(Value::Time(time.add_date(int(args, 0), int(args, 1), int(args, 2))))
        }),
        "After" => time!(|time, other| Value::Bool(time > other)),
        "Before" => time!(|time, other| Value::Bool(time < other)),
        "Compare" => time!(|time, other| Value::int(time.cmp(&other) as i64)),
        "Day" => time!(|time| Value::int(time.date().day)),
        "Equal" => time!(|time, other| Value::Bool(time == other)),
        "Format" => method(&[Type::String], |receiver, args| {
            let layout = match args.first() {
                Some(Value::Text(_, layout)) => String::from_utf8_lossy(layout).into_owned(),
                _ => String::new(),
            };
            Ok(Value::text(times(receiver, args).0.format(&layout)))
        }),
        "GoString" => method(&[], |receiver, _| Ok(Value::text(go_string(receiver).unwrap_or_default()))),
        "Hour" => time!(|time| Value::int(time.clock()[0])),
        "IsDST" => method(&[], |_, _| Ok(Value::Bool(false))),
        "IsZero" => time!(|time| Value::Bool(time.is_zero())),
        "Local" | "UTC" => time!(|time| Value::Time(time)),
        "Location" => method(&[], |_, _| Ok(Value::pointer(Value::Location))),
        "Minute" => time!(|time| Value::int(time.clock()[1])),
        "Month" => time!(|time| Value::Int(Type::Month, time.date().month)),
        "Nanosecond" => time!(|time| Value::int(time.nanosecond())),
        "Round" => time!(|time, ns: Duration| Value::Time(match ns {
            ..=0 => time,
            ns => {
                let rest = time.rest_of(ns);
                time.add(if rest < ns - rest { -rest } else { ns - rest })
            }
        })),
        "Second" => time!(|time| Value::int(time.clock()[2])),
        "String" => Some(to_string()),
        "Sub" => time!(|time, other| Value::duration(time.sub(other))),
        "Truncate" => time!(|time, ns: Duration| Value::Time(match ns {
            ..=0 => time,
            ns => time.add(-time.rest_of(ns)),
        })),
        "Unix" => time!(|time| Value::Int(Type::Int64, time.unix())),
        "UnixMicro" => time!(|time| Value::Int(Type::Int64, time.since_1970(1000))),
        "UnixMilli" => time!(|time| Value::Int(Type::Int64, time.since_1970(1_000_000))),
        "UnixNano" => time!(|time| Value::Int(Type::Int64, time.since_1970(1))),
        "Weekday" => time!(|time| Value::Int(Type::Weekday, time.weekday())),
        "Year" => time!(|time| Value::int(time.date().year)),
        "YearDay" => time!(|time| Value::int(time.day_of_year())),
        "Clock" => rejected("function Clock has 3 return values; should be 1 or 2"),
        "Date" => rejected("function Date has 3 return values; should be 1 or 2"),
        "ISOWeek" => rejected("invalid function signature for ISOWeek: second return value should be error; is int"),
        "Zone" => rejected("invalid function signature for Zone: second return value should be error; is int"),
        "ZoneBounds" => {
            rejected("invalid function signature for ZoneBounds: second return value should be error; is time.Time")
        }
        _ => None,
    }
}

fn duration_method(name: &str) -> Option<Method> {
    macro_rules! duration {
        (|$ns:ident| $result:expr) => {
            method(&[], |receiver, _| {
                let $ns = int(std::slice::from_ref(receiver), 0);
                Ok($result)
            })
        };
        (|$ns:ident, $unit:ident| $result:expr) => {
            method(&[Type::Duration], |receiver, args| {
                let $ns = int(std::slice::from_ref(receiver), 0);
                let $unit = int(args, 0);
                Ok(Value::duration($result))
            })
        };
    }
    match name {
        "Abs" => duration!(|ns| Value::duration(ns.saturating_abs())),
        "Hours" => duration!(|ns| Value::Float(in_units(ns, 3600 * SECOND))),
        "Minutes" => duration!(|ns| Value::Float(in_units(ns, 60 * SECOND))),
        "Seconds" => duration!(|ns| Value::Float(in_units(ns, SECOND))),
        "Milliseconds" => duration!(|ns| Value::Int(Type::Int64, ns / 1_000_000)),
        "Microseconds" => duration!(|ns| Value::Int(Type::Int64, ns / 1000)),
        "Nanoseconds" => duration!(|ns| Value::Int(Type::Int64, ns)),
        "Round" => duration!(|ns, unit| round(ns, unit)),
        "Truncate" => duration!(|ns, unit| if unit <= 0 { ns } else { ns - ns % unit }),
        "String" => Some(to_string()),
        _ => None,
    }
}

/// As in Go, whole units and the remainder are converted separately.
#[expect(clippy::cast_precision_loss, reason = "Go loses the same")]
pub(crate) fn in_units(ns: i64, unit: i64) -> f64 {
    (ns / unit) as f64 + (ns % unit) as f64 / unit as f64
}

/// Rounds to the nearest multiple of `unit`, halves away from zero.
fn round(ns: i64, unit: i64) -> i64 {
    if unit <= 0 {
        return ns;
    }
    let rest = ns % unit;
    let down = ns - rest;
    let up = (ns - rest).saturating_add(if ns < 0 { -unit } else { unit });
    if rest.unsigned_abs() < unit.unsigned_abs() - rest.unsigned_abs() { down } else { up }
}

fn histogram_method(name: &str) -> Option<Method> {
    match name {
        "String" => Some(to_string()),
        "TestExpression" => method(&[], |receiver, _| match receiver {
            Value::Histogram(h) => Ok(Value::text(test_expression(h))),
            _ => Ok(Value::text("")),
        }),
        "UsesCustomBuckets" => method(&[], |receiver, _| match receiver {
            Value::Histogram(h) => Ok(Value::Bool(h.is_custom())),
            _ => Ok(Value::Bool(false)),
        }),
        _ => None,
    }
}
