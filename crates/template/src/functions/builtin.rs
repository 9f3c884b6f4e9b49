//! The functions of Go's package, except comparisons.

use super::{CallResult, bytes, escape};
use crate::execute::Context;
use crate::printf::{self, printable};
use crate::value::{Type, Value};

pub(super) fn call(_: &mut Context<'_>, args: &[Value]) -> CallResult {
    // The first argument is the source text of the callee.
    match args.get(1).map(Value::inner) {
        None | Some(Value::Invalid) => Err("call of nil".to_owned()),
        Some(value) => Err(format!("non-function {} of type {}", super::text(args, 0), value.type_name())),
    }
}

pub(super) fn not(_: &mut Context<'_>, args: &[Value]) -> CallResult {
    Ok(Value::Bool(!args.first().is_some_and(Value::is_true)))
}

/// Whether the value is a nil interface.
fn is_nil(value: &Value) -> bool {
    !matches!(value, Value::Invalid) && matches!(value.indirect(), Value::Invalid)
}

pub(super) fn len(_: &mut Context<'_>, args: &[Value]) -> CallResult {
    let value = args.first().unwrap_or(&Value::Invalid);
    if is_nil(value) {
        return Err("len of nil pointer".to_owned());
    }
    Ok(Value::count(match value.indirect() {
        Value::Text(_, text) => text.len(),
        Value::Labels(labels) => labels.len(),
        Value::Map(map) => map.entries.len(),
        Value::Slice(slice) => slice.len(),
        Value::Invalid => return Err("reflect: call of reflect.Value.Type on zero Value".to_owned()),
        other => return Err(format!("len of type {}", other.type_name())),
    }))
}

/// Converts an index into a list. `max` itself is allowed.
fn position(index: &Value, max: usize) -> Result<usize, String> {
    let position = match index {
        Value::Int(_, n) => *n,
        #[expect(clippy::cast_possible_wrap, reason = "as in Go")]
        Value::Uint(_, n) => *n as i64,
        Value::Invalid => return Err("cannot index slice/array with nil".to_owned()),
        other => return Err(format!("cannot index slice/array with type {}", other.type_name())),
    };
    let fits = usize::try_from(position).ok().filter(|position| *position <= max);
    fits.ok_or_else(|| format!("index out of range: {position}"))
}

/// Converts a key of a map.
fn key(index: &Value) -> Result<&[u8], String> {
    match index.inner() {
        Value::Text(Type::String, text) => Ok(text),
        Value::Invalid => Err("value is nil; should be of type string".to_owned()),
        other => Err(format!("value has type {}; should be string", other.type_name())),
    }
}

pub(super) fn index(_: &mut Context<'_>, args: &[Value]) -> CallResult {
    let (item, indexes) = args.split_first().ok_or("index of untyped nil")?;
    let mut item = item.inner().clone();
    if matches!(item, Value::Invalid) {
        return Err("index of untyped nil".to_owned());
    }
    for index in indexes {
        if is_nil(&item) {
            return Err("index of nil pointer".to_owned());
        }
        item = match item.indirect() {
            Value::Text(_, text) => {
                let byte = text.get(position(index.inner(), text.len())?);
                let byte = byte.ok_or("reflect: string index out of range")?;
                Value::Uint(Type::Uint8, (*byte).into())
            }
            Value::Slice(slice) => {
                slice.get(position(index.inner(), slice.len())?).ok_or("reflect: slice index out of range")?
            }
            Value::Labels(labels) => {
                let value = std::str::from_utf8(key(index)?).ok().and_then(|name| labels.get(name));
                Value::text(value.unwrap_or_default())
            }
            Value::Map(map) => Value::any(map.entries.get(key(index)?).cloned().unwrap_or(Value::Invalid)),
            other => return Err(format!("can't index item of type {}", other.type_name())),
        };
    }
    Ok(item)
}

pub(super) fn slice(_: &mut Context<'_>, args: &[Value]) -> CallResult {
    let (item, indexes) = args.split_first().ok_or("slice of untyped nil")?;
    let item = item.inner();
    if matches!(item, Value::Invalid) {
        return Err("slice of untyped nil".to_owned());
    }
    let item = item.indirect();
    if indexes.len() > 3 {
        return Err(format!("too many slice indexes: {}", indexes.len()));
    }
    let (len, capacity) = match item {
        Value::Text(..) if indexes.len() == 3 => return Err("cannot 3-index slice a string".to_owned()),
        Value::Text(_, text) => (text.len(), text.len()),
        Value::Slice(slice) => (slice.len(), slice.capacity()),
        other => return Err(format!("can't slice item of type {}", other.type_name())),
    };
    let mut bounds = [0, len, capacity];
    for (bound, index) in bounds.iter_mut().zip(indexes) {
        *bound = position(index, capacity)?;
    }
    let [start, end, most] = bounds;
    if start > end {
        return Err(format!("invalid slice index: {start} > {end}"));
    }
    if end > most {
        return Err(format!("invalid slice index: {end} > {most}"));
    }
    Ok(match item {
        Value::Text(kind, text) => Value::Text(*kind, text[start..end].into()),
        Value::Slice(slice) => Value::Slice(slice.part(start, end)),
        _ => Value::Invalid,
    })
}

pub(super) fn print(context: &mut Context<'_>, args: &[Value]) -> CallResult {
    context.text(printf::sprint(args))
}

pub(super) fn println(context: &mut Context<'_>, args: &[Value]) -> CallResult {
    context.text(printf::sprintln(args))
}

pub(super) fn printf(context: &mut Context<'_>, args: &[Value]) -> CallResult {
    context.text(printf::sprintf(bytes(args, 0), args.get(1..).unwrap_or_default()))
}

/// Formats all arguments like `print`, but dereferences pointers.
fn joined(context: &mut Context<'_>, args: &[Value]) -> Result<Vec<u8>, String> {
    let args: Vec<Value> = args.iter().map(printable).collect();
    let text = printf::sprint(&args).map_err(|e| e.to_string())?;
    context.read(text.len())?;
    Ok(text)
}

pub(super) fn html(context: &mut Context<'_>, args: &[Value]) -> CallResult {
    let text = joined(context, args)?;
    context.text(Ok(escape::html(&text)))
}

pub(super) fn js(context: &mut Context<'_>, args: &[Value]) -> CallResult {
    let text = joined(context, args)?;
    context.text(Ok(escape::js(&text)))
}

pub(super) fn urlquery(context: &mut Context<'_>, args: &[Value]) -> CallResult {
    let text = joined(context, args)?;
    context.text(Ok(escape::url_query(&text)))
}
