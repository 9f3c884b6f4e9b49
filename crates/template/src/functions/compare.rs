//! The comparisons `eq`, `ne`, `lt`, `le`, `gt` and `ge`.

use std::cmp::Ordering;
use std::rc::Rc;

use super::CallResult;
use crate::execute::Context;
use crate::printf::errorf;
use crate::value::{Type, Value};

/// Only values of the same kind can be compared, except that `Int` and `Uint` are compatible.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Kind {
    Bool,
    Complex,
    Int,
    Float,
    Text,
    Uint,
    Other,
}

fn kind(value: &Value) -> Kind {
    match value {
        Value::Bool(_) => Kind::Bool,
        Value::Complex(..) => Kind::Complex,
        Value::Int(..) => Kind::Int,
        Value::Float(_) => Kind::Float,
        Value::Text(..) => Kind::Text,
        Value::Uint(..) => Kind::Uint,
        _ => Kind::Other,
    }
}

/// Compares values of the same kind, and signed with unsigned integers.
fn order(a: &Value, b: &Value) -> Option<Ordering> {
    match (a, b) {
        (Value::Int(_, a), Value::Int(_, b)) => Some(a.cmp(b)),
        (Value::Uint(_, a), Value::Uint(_, b)) => Some(a.cmp(b)),
        (Value::Int(_, a), Value::Uint(_, b)) => Some(i128::from(*a).cmp(&i128::from(*b))),
        (Value::Uint(_, a), Value::Int(_, b)) => Some(i128::from(*a).cmp(&i128::from(*b))),
        (Value::Float(a), Value::Float(b)) => a.partial_cmp(b),
        (Value::Text(_, a), Value::Text(_, b)) => Some(a.cmp(b)),
        _ => None,
    }
}

fn integers(a: Kind, b: Kind) -> bool {
    matches!((a, b), (Kind::Int, Kind::Uint) | (Kind::Uint, Kind::Int))
}

fn incompatible(a: &Value, b: &Value) -> String {
    format!("incompatible types for comparison: {} and {}", a.type_name(), b.type_name())
}

const INVALID_TYPE: &str = "invalid type for comparison";

fn equal(a: &Value, b: &Value) -> Result<bool, String> {
    let a = a.inner();
    let b = b.inner();
    let kinds = (kind(a), kind(b));
    if kinds.0 != kinds.1 && !integers(kinds.0, kinds.1) {
        return if a.kind().is_some() && b.kind().is_some() { Err(incompatible(a, b)) } else { Ok(false) };
    }
    match (a, b) {
        (Value::Bool(a), Value::Bool(b)) => return Ok(a == b),
        (Value::Complex(..), Value::Complex(..)) => {
            let parts = |value: &Value| if let Value::Complex(re, im) = value { (*re, *im) } else { (0.0, 0.0) };
            return Ok(parts(a) == parts(b));
        }
        _ if kinds.0 != Kind::Other => return Ok(order(a, b) == Some(Ordering::Equal)),
        (Value::Invalid, _) | (_, Value::Invalid) => {
            return Ok(matches!((a, b), (Value::Invalid, Value::Invalid)));
        }
        _ => {}
    }
    let type_name = |value: &Value| Value::text(value.type_name());
    if class(a) != class(b) {
        let args = [a.clone(), type_name(a), type_name(b), b.clone()];
        return Err(errorf("non-comparable types %s: %v, %s: %v", &args));
    }
    match (a, b) {
        (
            _,
            Value::Labels(_)
            | Value::Map(_)
            | Value::Slice(_)
            | Value::Alert(_)
            | Value::Sample(_)
            | Value::Histogram(_),
        ) => Err(errorf("non-comparable type %s: %v", &[b.clone(), type_name(b)])),
        (Value::Time(a), Value::Time(b)) => Ok(a == b),
        (Value::Span(a), Value::Span(b)) => Ok(a == b),
        (Value::Pointer(a), Value::Pointer(b)) => Ok(match (&**a, &**b) {
            (Value::Location, Value::Location) => true,
            (Value::Sample(a), Value::Sample(b)) => Rc::ptr_eq(a, b),
            (Value::Histogram(a), Value::Histogram(b)) => Rc::ptr_eq(a, b),
            _ => Rc::ptr_eq(a, b),
        }),
        _ => Ok(false),
    }
}

/// Go's `reflect.Kind` of types without an order.
fn class(value: &Value) -> u8 {
    match value.kind() {
        None => 0,
        Some(Type::Labels | Type::Map) => 1,
        Some(kind) if kind.is_slice() => 2,
        Some(kind) if kind.is_pointer() => 3,
        Some(_) => 4,
    }
}

fn less(a: &Value, b: &Value) -> Result<bool, String> {
    let a = a.inner();
    let b = b.inner();
    let kinds = (kind(a), kind(b));
    if kinds.0 == Kind::Other || kinds.1 == Kind::Other {
        return Err(INVALID_TYPE.to_owned());
    }
    if kinds.0 != kinds.1 && !integers(kinds.0, kinds.1) {
        return Err(incompatible(a, b));
    }
    if matches!(kinds.0, Kind::Bool | Kind::Complex) {
        return Err(INVALID_TYPE.to_owned());
    }
    Ok(order(a, b) == Some(Ordering::Less))
}

/// The two arguments of a comparison.
fn pair(args: &[Value]) -> (&Value, &Value) {
    (args.first().unwrap_or(&Value::Invalid), args.get(1).unwrap_or(&Value::Invalid))
}

/// Whether the first argument equals any of the others.
pub(super) fn eq(_: &mut Context<'_>, args: &[Value]) -> CallResult {
    let Some((first, others)) = args.split_first().filter(|(_, others)| !others.is_empty()) else {
        return Err("missing argument for comparison".to_owned());
    };
    for other in others {
        if equal(first, other)? {
            return Ok(Value::Bool(true));
        }
    }
    Ok(Value::Bool(false))
}

pub(super) fn ne(_: &mut Context<'_>, args: &[Value]) -> CallResult {
    let (a, b) = pair(args);
    Ok(Value::Bool(!equal(a, b)?))
}

pub(super) fn lt(_: &mut Context<'_>, args: &[Value]) -> CallResult {
    let (a, b) = pair(args);
    Ok(Value::Bool(less(a, b)?))
}

pub(super) fn le(_: &mut Context<'_>, args: &[Value]) -> CallResult {
    let (a, b) = pair(args);
    Ok(Value::Bool(less(a, b)? || equal(a, b)?))
}

pub(super) fn gt(_: &mut Context<'_>, args: &[Value]) -> CallResult {
    let (a, b) = pair(args);
    Ok(Value::Bool(!(less(a, b)? || equal(a, b)?)))
}

pub(super) fn ge(_: &mut Context<'_>, args: &[Value]) -> CallResult {
    let (a, b) = pair(args);
    Ok(Value::Bool(!less(a, b)?))
}
