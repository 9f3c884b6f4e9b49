//! Values like in Go's `reflect`: with a static type, which errors contain.

use std::cell::RefCell;
use std::collections::BTreeMap;
use std::rc::Rc;
use std::sync::Arc;

use model::{FloatHistogram, SampleValue, Span};

use crate::environment::{LabelMap, Sample};
use crate::time::Time;

/// A Go string, which can contain any bytes.
pub(crate) type Text = Arc<[u8]>;

/// The types that occur in templates.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[cfg_attr(not(test), expect(dead_code, reason = "cases of Prometheus have lists of further types"))]
pub(crate) enum Type {
    /// `interface {}`
    Any,
    Bool,
    Int,
    Int32,
    Int64,
    Duration,
    Month,
    Weekday,
    Uint,
    Uint8,
    Uint32,
    Uint64,
    ResetHint,
    Float,
    Complex,
    String,
    Html,
    /// `map[string]string`
    Labels,
    /// `map[string]interface {}`
    Map,
    Anys,
    Strings,
    Floats,
    Ints,
    Int64s,
    Uints,
    Uint64s,
    Spans,
    /// `[]*sample`
    Samples,
    /// The struct of `AlertTemplateData`.
    Alert,
    Sample,
    Time,
    Location,
    Histogram,
    Span,
    SamplePointer,
    TimePointer,
    DurationPointer,
    LocationPointer,
    HistogramPointer,
    /// `reflect.Value`, the parameter type of Go's own functions. Accepts any value.
    Reflect,
}

impl Type {
    /// The name that `%T` prints.
    pub(crate) fn name(self) -> &'static str {
        match self {
            Type::Any => "interface {}",
            Type::Bool => "bool",
            Type::Int => "int",
            Type::Int32 => "int32",
            Type::Int64 => "int64",
            Type::Duration => "time.Duration",
            Type::Month => "time.Month",
            Type::Weekday => "time.Weekday",
            Type::Uint => "uint",
            Type::Uint8 => "uint8",
            Type::Uint32 => "uint32",
            Type::Uint64 => "uint64",
            Type::ResetHint => "histogram.CounterResetHint",
            Type::Float => "float64",
            Type::Complex => "complex128",
            Type::String => "string",
            Type::Html => "template.HTML",
            Type::Labels => "map[string]string",
            Type::Map => "map[string]interface {}",
            Type::Anys => "[]interface {}",
            Type::Strings => "[]string",
            Type::Floats => "[]float64",
            Type::Ints => "[]int",
            Type::Int64s => "[]int64",
            Type::Uints => "[]uint",
            Type::Uint64s => "[]uint64",
            Type::Spans => "[]histogram.Span",
            Type::Samples => "template.queryResult",
            Type::Alert => {
                "struct { Labels map[string]string; ExternalLabels map[string]string; ExternalURL string; \
                 Value interface {} }"
            }
            Type::Sample => "template.sample",
            Type::Time => "time.Time",
            Type::Location => "time.Location",
            Type::Histogram => "histogram.FloatHistogram",
            Type::Span => "histogram.Span",
            Type::SamplePointer => "*template.sample",
            Type::TimePointer => "*time.Time",
            Type::DurationPointer => "*time.Duration",
            Type::LocationPointer => "*time.Location",
            Type::HistogramPointer => "*histogram.FloatHistogram",
            Type::Reflect => "reflect.Value",
        }
    }

    /// Whether `nil` is a valid value.
    pub(crate) fn can_be_nil(self) -> bool {
        self.is_pointer() || self.is_slice() || matches!(self, Type::Any | Type::Labels | Type::Map | Type::Reflect)
    }

    pub(crate) fn is_pointer(self) -> bool {
        self.pointee().is_some()
    }

    pub(crate) fn pointee(self) -> Option<Type> {
        match self {
            Type::SamplePointer => Some(Type::Sample),
            Type::TimePointer => Some(Type::Time),
            Type::DurationPointer => Some(Type::Duration),
            Type::LocationPointer => Some(Type::Location),
            Type::HistogramPointer => Some(Type::Histogram),
            _ => None,
        }
    }

    pub(crate) fn is_slice(self) -> bool {
        self.element().is_some()
    }

    /// The type of a slice's elements.
    pub(crate) fn element(self) -> Option<Type> {
        match self {
            Type::Anys => Some(Type::Any),
            Type::Strings => Some(Type::String),
            Type::Floats => Some(Type::Float),
            Type::Ints => Some(Type::Int),
            Type::Int64s => Some(Type::Int64),
            Type::Uints => Some(Type::Uint),
            Type::Uint64s => Some(Type::Uint64),
            Type::Spans => Some(Type::Span),
            Type::Samples => Some(Type::SamplePointer),
            _ => None,
        }
    }
}

#[derive(Clone, Debug)]
pub(crate) enum Value {
    /// No value: Go's zero `reflect.Value`, or `nil` as an argument.
    Invalid,
    /// The content of an `interface {}`. [`Value::Invalid`] is a nil interface.
    Any(Rc<Value>),
    Bool(bool),
    /// A signed integer of any type.
    Int(Type, i64),
    /// An unsigned integer of any type.
    Uint(Type, u64),
    Float(f64),
    Complex(f64, f64),
    /// `string` or `template.HTML`.
    Text(Type, Text),
    Labels(LabelMap),
    Map(Rc<Map>),
    Slice(Slice),
    Alert(Rc<Alert>),
    Sample(Rc<Sample>),
    Time(Time),
    Location,
    Histogram(Rc<FloatHistogram>),
    Span(Span),
    Pointer(Rc<Value>),
}

/// A `map[string]interface {}`.
#[derive(Clone, Debug, Default)]
pub(crate) struct Map {
    /// The values, without [`Value::Any`] around them.
    pub(crate) entries: BTreeMap<Text, Value>,
    /// Nesting depth of maps, including this one.
    pub(crate) depth: usize,
}

/// The data of an alert, as its template sees it.
#[derive(Clone, Debug)]
pub(crate) struct Alert {
    pub(crate) labels: LabelMap,
    pub(crate) external_labels: LabelMap,
    pub(crate) external_url: Text,
    pub(crate) value: Value,
}

/// A part of a list. Slices share their elements, because `sortByLabel` sorts in place.
#[derive(Clone, Debug)]
pub(crate) struct Slice {
    pub(crate) of: Type,
    /// The elements. Those of `[]interface {}` have no [`Value::Any`] around them.
    items: Rc<RefCell<Vec<Value>>>,
    start: usize,
    len: usize,
}

impl Slice {
    /// `of` is the type of the slice.
    pub(crate) fn new(of: Type, items: Vec<Value>) -> Slice {
        debug_assert!(of.is_slice());
        Slice { of, start: 0, len: items.len(), items: Rc::new(RefCell::new(items)) }
    }

    pub(crate) fn len(&self) -> usize {
        self.len
    }

    /// Maximum length to which the slice can be extended.
    pub(crate) fn capacity(&self) -> usize {
        self.items.borrow().len() - self.start
    }

    /// The element at `index` with its static type.
    pub(crate) fn get(&self, index: usize) -> Option<Value> {
        if index >= self.len {
            return None;
        }
        let item = self.items.borrow().get(self.start + index)?.clone();
        Some(if self.of == Type::Anys { Value::any(item) } else { item })
    }

    pub(crate) fn iter(&self) -> impl Iterator<Item = Value> + '_ {
        (0..self.len).filter_map(|index| self.get(index))
    }

    /// `start` and `end` must be in order and within the capacity.
    pub(crate) fn part(&self, start: usize, end: usize) -> Slice {
        debug_assert!(start <= end && end <= self.capacity());
        Slice { of: self.of, items: self.items.clone(), start: self.start + start, len: end - start }
    }

    /// Sorts the elements in place.
    pub(crate) fn sort_by_key<K: Ord>(&self, key: impl Fn(&Value) -> K) {
        self.items.borrow_mut()[self.start..self.start + self.len].sort_by_cached_key(key);
    }
}

impl Value {
    pub(crate) fn any(value: Value) -> Value {
        Value::Any(Rc::new(value))
    }

    pub(crate) fn int(n: i64) -> Value {
        Value::Int(Type::Int, n)
    }

    /// Converts a number such as a length to `int`.
    pub(crate) fn count(n: usize) -> Value {
        Value::int(i64::try_from(n).unwrap_or(i64::MAX))
    }

    pub(crate) fn duration(ns: i64) -> Value {
        Value::Int(Type::Duration, ns)
    }

    pub(crate) fn text(text: impl AsRef<[u8]>) -> Value {
        Value::Text(Type::String, text.as_ref().into())
    }

    pub(crate) fn pointer(to: Value) -> Value {
        Value::Pointer(Rc::new(to))
    }

    /// A float, or a pointer to a histogram.
    pub(crate) fn from_sample(value: &SampleValue) -> Value {
        let histogram = match value {
            SampleValue::Float(v) => return Value::Float(*v),
            SampleValue::Histogram(h) => h.to_float(),
            SampleValue::FloatHistogram(h) => (**h).clone(),
        };
        Value::pointer(Value::Histogram(Rc::new(histogram)))
    }

    /// The static type. `None` for [`Value::Invalid`].
    pub(crate) fn kind(&self) -> Option<Type> {
        Some(match self {
            Value::Invalid => return None,
            Value::Any(_) => Type::Any,
            Value::Bool(_) => Type::Bool,
            Value::Int(kind, _) | Value::Uint(kind, _) | Value::Text(kind, _) => *kind,
            Value::Float(_) => Type::Float,
            Value::Complex(..) => Type::Complex,
            Value::Labels(_) => Type::Labels,
            Value::Map(_) => Type::Map,
            Value::Slice(slice) => slice.of,
            Value::Alert(_) => Type::Alert,
            Value::Sample(_) => Type::Sample,
            Value::Time(_) => Type::Time,
            Value::Location => Type::Location,
            Value::Histogram(_) => Type::Histogram,
            Value::Span(_) => Type::Span,
            Value::Pointer(to) => match **to {
                Value::Sample(_) => Type::SamplePointer,
                Value::Time(_) => Type::TimePointer,
                Value::Int(..) => Type::DurationPointer,
                Value::Histogram(_) => Type::HistogramPointer,
                _ => Type::LocationPointer,
            },
        })
    }

    /// The name of the static type, or `<nil>`.
    pub(crate) fn type_name(&self) -> &'static str {
        self.kind().map_or("<nil>", Type::name)
    }

    /// The content of an `interface {}`. Other values do not change.
    pub(crate) fn inner(&self) -> &Value {
        match self {
            Value::Any(value) => value,
            value => value,
        }
    }

    /// Follows interfaces and pointers to their content.
    pub(crate) fn indirect(&self) -> &Value {
        match self {
            Value::Any(value) | Value::Pointer(value) => value.indirect(),
            value => value,
        }
    }

    /// Whether the value is not the zero value of its type. Structs are always true.
    pub(crate) fn is_true(&self) -> bool {
        match self.inner() {
            Value::Invalid => false,
            Value::Bool(b) => *b,
            Value::Int(_, n) => *n != 0,
            Value::Uint(_, n) => *n != 0,
            Value::Float(f) => *f != 0.0,
            Value::Complex(re, im) => *re != 0.0 || *im != 0.0,
            Value::Text(_, text) => !text.is_empty(),
            Value::Labels(labels) => labels.len() > 0,
            Value::Map(map) => !map.entries.is_empty(),
            Value::Slice(slice) => slice.len() > 0,
            Value::Any(_)
            | Value::Alert(_)
            | Value::Sample(_)
            | Value::Time(_)
            | Value::Location
            | Value::Histogram(_)
            | Value::Span(_)
            | Value::Pointer(_) => true,
        }
    }

    /// The printable fields of a struct, in order.
    pub(crate) fn fields(&self) -> Vec<(&'static str, Value)> {
        match self {
            Value::Alert(alert) => vec![
                ("Labels", Value::Labels(alert.labels.clone())),
                ("ExternalLabels", Value::Labels(alert.external_labels.clone())),
                ("ExternalURL", Value::Text(Type::String, alert.external_url.clone())),
                ("Value", Value::any(alert.value.clone())),
            ],
            Value::Sample(sample) => vec![
                ("Labels", Value::Labels(sample.labels.clone().into())),
                ("Value", Value::any(Value::from_sample(&sample.value))),
            ],
            Value::Histogram(h) => histogram_fields(h),
            Value::Span(span) => vec![
                ("Offset", Value::Int(Type::Int32, span.offset.into())),
                ("Length", Value::Uint(Type::Uint32, span.length.into())),
            ],
            Value::Time(time) => {
                let (wall, ext) = time.parts();
                vec![
                    ("wall", Value::Uint(Type::Uint64, wall)),
                    ("ext", Value::Int(Type::Int64, ext)),
                    ("loc", Value::Invalid),
                ]
            }
            _ => Vec::new(),
        }
    }
}

fn histogram_fields(h: &FloatHistogram) -> Vec<(&'static str, Value)> {
    let floats =
        |values: &[f64]| Value::Slice(Slice::new(Type::Floats, values.iter().map(|v| Value::Float(*v)).collect()));
    let spans = |spans: &[Span]| Value::Slice(Slice::new(Type::Spans, spans.iter().map(|s| Value::Span(*s)).collect()));
    vec![
        ("CounterResetHint", Value::Uint(Type::ResetHint, h.counter_reset_hint as u64)),
        ("Schema", Value::Int(Type::Int32, h.schema.into())),
        ("ZeroThreshold", Value::Float(h.zero_threshold)),
        ("ZeroCount", Value::Float(h.zero_count)),
        ("Count", Value::Float(h.count)),
        ("Sum", Value::Float(h.sum)),
        ("PositiveSpans", spans(&h.positive_spans)),
        ("NegativeSpans", spans(&h.negative_spans)),
        ("PositiveBuckets", floats(&h.positive_buckets)),
        ("NegativeBuckets", floats(&h.negative_buckets)),
        ("CustomValues", floats(&h.custom_values)),
    ]
}
