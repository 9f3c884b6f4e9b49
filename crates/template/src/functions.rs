//! The functions of templates, from Go and from Prometheus.

mod builtin;
mod compare;
mod convert;
mod escape;
mod host;
mod prometheus;

use std::borrow::Cow;

use crate::execute::Context;
use crate::value::{Type, Value};

/// The result of a function. The text of an error follows `error calling NAME: `.
pub(crate) type CallResult = Result<Value, String>;

#[derive(Debug)]
pub(crate) struct Function {
    pub(crate) name: &'static str,
    pub(crate) parameters: &'static [Type],
    /// The type of further arguments, if any number is allowed.
    pub(crate) rest: Option<Type>,
    pub(crate) call: Call,
}

#[derive(Clone, Copy, Debug)]
pub(crate) enum Call {
    /// Evaluates arguments up to the first false one.
    And,
    /// Evaluates arguments up to the first true one.
    Or,
    /// Evaluates all arguments and converts them to the types of the parameters.
    Plain(fn(&mut Context<'_>, &[Value]) -> CallResult),
}

impl Function {
    pub(crate) fn find(name: &str) -> Option<&'static Function> {
        FUNCTIONS.iter().find(|function| function.name == name)
    }
}

/// The names of all functions, including those of Go.
pub fn function_names() -> impl Iterator<Item = &'static str> {
    FUNCTIONS.iter().map(|function| function.name)
}

const fn fixed(
    name: &'static str,
    parameters: &'static [Type],
    call: fn(&mut Context<'_>, &[Value]) -> CallResult,
) -> Function {
    Function { name, parameters, rest: None, call: Call::Plain(call) }
}

const fn any_number(
    name: &'static str,
    parameters: &'static [Type],
    rest: Type,
    call: fn(&mut Context<'_>, &[Value]) -> CallResult,
) -> Function {
    Function { name, parameters, rest: Some(rest), call: Call::Plain(call) }
}

static FUNCTIONS: &[Function] = &[
    fixed("value", &[Type::SamplePointer], prometheus::value),
    fixed("humanize", &[Type::Any], prometheus::humanize),
    fixed("humanize1024", &[Type::Any], prometheus::humanize1024),
    fixed("humanizeDuration", &[Type::Any], prometheus::humanize_duration),
    fixed("humanizePercentage", &[Type::Any], prometheus::humanize_percentage),
    fixed("humanizeTimestamp", &[Type::Any], prometheus::humanize_timestamp),
    fixed("query", &[Type::String], prometheus::query),
    fixed("first", &[Type::Samples], prometheus::first),
    fixed("label", &[Type::String, Type::SamplePointer], prometheus::label),
    fixed("strvalue", &[Type::SamplePointer], prometheus::strvalue),
    fixed("sortByLabel", &[Type::String, Type::Samples], prometheus::sort_by_label),
    any_number("args", &[], Type::Any, prometheus::args),
    fixed("reReplaceAll", &[Type::String, Type::String, Type::String], prometheus::re_replace_all),
    fixed("match", &[Type::String, Type::String], prometheus::match_string),
    fixed("safeHtml", &[Type::String], prometheus::safe_html),
    fixed("title", &[Type::String], prometheus::title),
    fixed("toUpper", &[Type::String], prometheus::to_upper),
    fixed("toLower", &[Type::String], prometheus::to_lower),
    fixed("graphLink", &[Type::String], prometheus::graph_link),
    fixed("tableLink", &[Type::String], prometheus::table_link),
    fixed("stripPort", &[Type::String], host::strip_port),
    fixed("stripDomain", &[Type::String], host::strip_domain),
    fixed("toTime", &[Type::Any], prometheus::to_time),
    fixed("toDuration", &[Type::Any], prometheus::to_duration),
    fixed("now", &[], prometheus::now),
    fixed("pathPrefix", &[], prometheus::path_prefix),
    fixed("externalURL", &[], prometheus::external_url),
    fixed("parseDuration", &[Type::String], prometheus::parse_duration),
    fixed("urlQueryEscape", &[Type::String], prometheus::url_query_escape),
    Function { name: "and", parameters: &[Type::Reflect], rest: Some(Type::Reflect), call: Call::And },
    Function { name: "or", parameters: &[Type::Reflect], rest: Some(Type::Reflect), call: Call::Or },
    any_number("call", &[Type::Reflect], Type::Reflect, builtin::call),
    any_number("html", &[], Type::Any, builtin::html),
    any_number("index", &[Type::Reflect], Type::Reflect, builtin::index),
    any_number("slice", &[Type::Reflect], Type::Reflect, builtin::slice),
    any_number("js", &[], Type::Any, builtin::js),
    fixed("len", &[Type::Reflect], builtin::len),
    fixed("not", &[Type::Reflect], builtin::not),
    any_number("print", &[], Type::Any, builtin::print),
    any_number("printf", &[Type::String], Type::Any, builtin::printf),
    any_number("println", &[], Type::Any, builtin::println),
    any_number("urlquery", &[], Type::Any, builtin::urlquery),
    any_number("eq", &[Type::Reflect], Type::Reflect, compare::eq),
    fixed("ne", &[Type::Reflect, Type::Reflect], compare::ne),
    fixed("lt", &[Type::Reflect, Type::Reflect], compare::lt),
    fixed("le", &[Type::Reflect, Type::Reflect], compare::le),
    fixed("gt", &[Type::Reflect, Type::Reflect], compare::gt),
    fixed("ge", &[Type::Reflect, Type::Reflect], compare::ge),
];

/// The bytes of a text argument.
fn bytes(args: &[Value], index: usize) -> &[u8] {
    match args.get(index) {
        Some(Value::Text(_, text)) => text,
        _ => &[],
    }
}

/// Like [`bytes`], with U+FFFD for each invalid byte.
fn text(args: &[Value], index: usize) -> Cow<'_, str> {
    lossy(bytes(args, index))
}

/// Converts bytes to text, with U+FFFD for each invalid byte, like Go.
pub(crate) fn lossy(bytes: &[u8]) -> Cow<'_, str> {
    if let Ok(text) = std::str::from_utf8(bytes) {
        return Cow::Borrowed(text);
    }
    let mut out = String::with_capacity(bytes.len());
    for chunk in bytes.utf8_chunks() {
        out.push_str(chunk.valid());
        out.extend(chunk.invalid().iter().map(|_| char::REPLACEMENT_CHARACTER));
    }
    Cow::Owned(out)
}
