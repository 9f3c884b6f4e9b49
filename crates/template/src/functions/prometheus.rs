//! The functions that Prometheus adds. Source: behaviour of `template/template.go` in version 3.14.

use std::collections::BTreeMap;
use std::rc::Rc;

use model::DurationMs;

use super::convert::{self, NoTime};
use super::{CallResult, bytes, escape, text};
use crate::environment::Sample;
use crate::execute::Context;
use crate::float::{self, to_i64};
use crate::limits::{MAP_DEPTH_MAX, QUERY_WORK};
use crate::printf::can_stand_in_backquotes;
use crate::title;
use crate::value::{Map, Slice, Type, Value};

/// Go's error if a function dereferences a nil pointer.
const NIL: &str = "runtime error: invalid memory address or nil pointer dereference";

fn sample(args: &[Value], index: usize) -> Result<&Rc<Sample>, String> {
    match args.get(index) {
        Some(Value::Pointer(to)) => match &**to {
            Value::Sample(sample) => Ok(sample),
            _ => Err(NIL.to_owned()),
        },
        _ => Err(NIL.to_owned()),
    }
}

fn samples(args: &[Value], index: usize) -> Slice {
    match args.get(index) {
        Some(Value::Slice(slice)) => slice.clone(),
        _ => Slice::new(Type::Samples, Vec::new()),
    }
}

pub(super) fn query(context: &mut Context<'_>, args: &[Value]) -> CallResult {
    context.spend(QUERY_WORK)?;
    let found = (context.environment.query)(&text(args, 0))?;
    context.spend(found.len())?;
    let samples = found.into_iter().map(|sample| Value::pointer(Value::Sample(Rc::new(sample)))).collect();
    Ok(Value::Slice(Slice::new(Type::Samples, samples)))
}

pub(super) fn first(_: &mut Context<'_>, args: &[Value]) -> CallResult {
    samples(args, 0).get(0).ok_or_else(|| "first() called on vector with no elements".to_owned())
}

pub(super) fn label(context: &mut Context<'_>, args: &[Value]) -> CallResult {
    let value = sample(args, 1)?.labels.get(&text(args, 0)).unwrap_or_default();
    context.text(Ok(value.as_bytes().to_vec()))
}

pub(super) fn value(_: &mut Context<'_>, args: &[Value]) -> CallResult {
    Ok(Value::any(Value::from_sample(&sample(args, 0)?.value)))
}

pub(super) fn strvalue(context: &mut Context<'_>, args: &[Value]) -> CallResult {
    let value = sample(args, 0)?.labels.get("__value__").unwrap_or_default();
    context.text(Ok(value.as_bytes().to_vec()))
}

/// Sorts the vector in place.
pub(super) fn sort_by_label(context: &mut Context<'_>, args: &[Value]) -> CallResult {
    let name = text(args, 0);
    let samples = samples(args, 1);
    context.spend(samples.len())?;
    samples.sort_by_key(|value| match value.indirect() {
        Value::Sample(sample) => sample.labels.get(&name).unwrap_or_default().to_owned(),
        _ => String::new(),
    });
    Ok(Value::Slice(samples))
}

pub(super) fn args(context: &mut Context<'_>, args: &[Value]) -> CallResult {
    let depth = |value: &Value| if let Value::Map(map) = value.indirect() { map.depth } else { 0 };
    let depth = 1 + args.iter().map(depth).max().unwrap_or(0);
    if depth > MAP_DEPTH_MAX {
        return Err(format!("more than {MAP_DEPTH_MAX} maps within each other"));
    }
    context.spend(args.len())?;
    let entries =
        args.iter().enumerate().map(|(at, arg)| (format!("arg{at}").into_bytes().into(), arg.inner().clone()));
    Ok(Value::Map(Rc::new(Map { entries: entries.collect::<BTreeMap<_, _>>(), depth })))
}

pub(super) fn re_replace_all(context: &mut Context<'_>, args: &[Value]) -> CallResult {
    let pattern = text(args, 0);
    let regexp = context.regexp(&pattern)?.map_err(|e| {
        let quoted = if can_stand_in_backquotes(&pattern) {
            format!("`{pattern}`")
        } else {
            model::quote::Quoted(pattern.as_bytes()).to_string()
        };
        format!("regexp: Compile({quoted}): {e}")
    })?;
    let template = text(args, 1);
    let text = text(args, 2);
    // Every character can match, and each match is replaced by the whole replacement.
    context.read(text.len())?;
    context.read(text.len().saturating_mul(template.len()) / 64)?;
    context.text(Ok(regexp.replace_all(&text, &template).into_bytes()))
}

pub(super) fn match_string(context: &mut Context<'_>, args: &[Value]) -> CallResult {
    let regexp = context.regexp(&text(args, 0))?.map_err(|e| e.to_string())?;
    let text = text(args, 1);
    context.read(text.len())?;
    Ok(Value::Bool(regexp.is_match(&text)))
}

pub(super) fn safe_html(_: &mut Context<'_>, args: &[Value]) -> CallResult {
    Ok(Value::Text(Type::Html, bytes(args, 0).into()))
}

pub(super) fn title(context: &mut Context<'_>, args: &[Value]) -> CallResult {
    context.text(Ok(title::title(&text(args, 0)).into_bytes()))
}

pub(super) fn to_upper(context: &mut Context<'_>, args: &[Value]) -> CallResult {
    context.text(Ok(title::upper(&text(args, 0)).into_bytes()))
}

pub(super) fn to_lower(context: &mut Context<'_>, args: &[Value]) -> CallResult {
    context.text(Ok(title::lower(&text(args, 0)).into_bytes()))
}

fn link(context: &mut Context<'_>, args: &[Value], tab: u8) -> CallResult {
    let mut link = b"/graph?g0.expr=".to_vec();
    link.extend(escape::url_query(bytes(args, 0)));
    link.extend(b"&g0.tab=");
    link.push(tab);
    context.text(Ok(link))
}

pub(super) fn graph_link(context: &mut Context<'_>, args: &[Value]) -> CallResult {
    link(context, args, b'0')
}

pub(super) fn table_link(context: &mut Context<'_>, args: &[Value]) -> CallResult {
    link(context, args, b'1')
}

/// Formats like Go's `%.4g`.
fn short(v: f64) -> String {
    float::format(v, 'g', Some(4))
}

const LARGE: [&str; 8] = ["k", "M", "G", "T", "P", "E", "Z", "Y"];
const SMALL: [&str; 8] = ["m", "u", "n", "p", "f", "a", "z", "y"];

/// Divides by `step` until the value is less than `step`. Also returns the prefix of the unit.
fn scaled_down(mut v: f64, step: f64) -> (f64, &'static str) {
    let mut prefix = "";
    for next in LARGE {
        if v.abs() < step {
            break;
        }
        prefix = next;
        v /= step;
    }
    (v, prefix)
}

/// Multiplies by 1000 until the value is at least 1. Also returns the prefix of the unit.
fn scaled_up(mut v: f64) -> (f64, &'static str) {
    let mut prefix = "";
    for next in SMALL {
        if v.abs() >= 1.0 {
            break;
        }
        prefix = next;
        v *= 1000.0;
    }
    (v, prefix)
}

pub(super) fn humanize(_: &mut Context<'_>, args: &[Value]) -> CallResult {
    let v = convert::float(args)?;
    if v == 0.0 || !v.is_finite() {
        return Ok(Value::text(short(v)));
    }
    let (v, prefix) = if v.abs() >= 1.0 { scaled_down(v, 1000.0) } else { scaled_up(v) };
    Ok(Value::text(short(v) + prefix))
}

pub(super) fn humanize1024(_: &mut Context<'_>, args: &[Value]) -> CallResult {
    let v = convert::float(args)?;
    if v.abs() <= 1.0 || !v.is_finite() {
        return Ok(Value::text(short(v)));
    }
    let (v, prefix) = scaled_down(v, 1024.0);
    let unit = if prefix.is_empty() { "" } else { "i" };
    Ok(Value::text(short(v) + prefix + unit))
}

pub(super) fn humanize_duration(_: &mut Context<'_>, args: &[Value]) -> CallResult {
    let v = convert::float(args)?;
    if !v.is_finite() {
        return Ok(Value::text(short(v)));
    }
    if v == 0.0 {
        return Ok(Value::text(short(v) + "s"));
    }
    if v.abs() < 1.0 {
        let (v, prefix) = scaled_up(v);
        return Ok(Value::text(short(v) + prefix + "s"));
    }
    let sign = if v < 0.0 { "-" } else { "" };
    let seconds = to_i64(v.abs());
    let days = seconds / 86_400;
    let hours = seconds / 3600 % 24;
    let minutes = seconds / 60 % 60;
    let rest = seconds % 60;
    Ok(Value::text(match (days, hours, minutes) {
        (0, 0, 0) => format!("{sign}{}s", short(v.abs())),
        (0, 0, _) => format!("{sign}{minutes}m {rest}s"),
        (0, _, _) => format!("{sign}{hours}h {minutes}m {rest}s"),
        _ => format!("{sign}{days}d {hours}h {minutes}m {rest}s"),
    }))
}

pub(super) fn humanize_percentage(_: &mut Context<'_>, args: &[Value]) -> CallResult {
    Ok(Value::text(short(convert::float(args)? * 100.0) + "%"))
}

pub(super) fn humanize_timestamp(_: &mut Context<'_>, args: &[Value]) -> CallResult {
    let v = convert::float(args)?;
    match convert::time(v) {
        Ok(time) => Ok(Value::text(time.string())),
        Err(NoTime::NotFinite) => Ok(Value::text(short(v))),
        Err(e) => Err(e.message()),
    }
}

pub(super) fn to_time(_: &mut Context<'_>, args: &[Value]) -> CallResult {
    let time = convert::time(convert::float(args)?).map_err(|e| e.message())?;
    Ok(Value::pointer(Value::Time(time)))
}

pub(super) fn to_duration(_: &mut Context<'_>, args: &[Value]) -> CallResult {
    Ok(Value::pointer(Value::duration(to_i64(convert::float(args)? * 1e9))))
}

#[expect(clippy::cast_precision_loss, reason = "Go loses the same")]
pub(super) fn now(context: &mut Context<'_>, _: &[Value]) -> CallResult {
    Ok(Value::Float(context.environment.now.0 as f64 / 1000.0))
}

pub(super) fn path_prefix(context: &mut Context<'_>, _: &[Value]) -> CallResult {
    Ok(Value::text(context.environment.external_url.path()))
}

pub(super) fn external_url(context: &mut Context<'_>, _: &[Value]) -> CallResult {
    Ok(Value::text(context.environment.external_url.as_str()))
}

#[expect(clippy::cast_precision_loss, reason = "Go loses the same")]
pub(super) fn parse_duration(_: &mut Context<'_>, args: &[Value]) -> CallResult {
    let text = text(args, 0);
    let (sign, duration) = match text.strip_prefix('-') {
        Some(rest) => (-1, rest),
        None => (1, &*text),
    };
    let DurationMs(ms) = DurationMs::parse(duration).map_err(|e| e.to_string())?;
    Ok(Value::Float((sign * ms * 1_000_000) as f64 / 1e9))
}

pub(super) fn url_query_escape(context: &mut Context<'_>, args: &[Value]) -> CallResult {
    context.text(Ok(escape::url_query(bytes(args, 0))))
}
