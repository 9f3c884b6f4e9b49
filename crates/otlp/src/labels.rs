//! The labels of a point: its attributes, merged with those of its resource and scope.

use std::collections::BTreeMap;
use std::ops::Range;

use config::{OtlpConfig, PromotedAttributes};
use foldhash::HashSet;
use model::varint::put_uvarint;
use model::{Exemplar, Labels, METRIC_NAME, TimestampMs};

use crate::attributes::{check_length, put_formatted, put_value, split, text_of};
use crate::error::{Invalid, TranslationError};
use crate::message::{self, RawExemplar};
use crate::names::put_label_name;
use crate::samples::PointLabels;

const NAMESPACE: &[u8] = b"service.namespace";
const SERVICE: &[u8] = b"service.name";
const INSTANCE: &[u8] = b"service.instance.id";

/// Maximum number of characters in the labels of an exemplar, from OpenMetrics.
const EXEMPLAR_CHARS_MAX: usize = 128;
/// Maximum number of names per request whose collisions are counted.
const COLLISIONS_MAX: usize = 64;

/// Which value a label gets if a point has an attribute of its name.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Winner {
    Attribute,
    Shared,
}

/// The labels that many points share. A label with an empty value is absent.
#[derive(Clone, Default)]
pub(crate) struct SharedLabels(BTreeMap<Vec<u8>, (Vec<u8>, Winner)>);

impl SharedLabels {
    /// `job` and `instance` of a resource.
    pub(crate) fn identity(resource: &[&[u8]]) -> Result<SharedLabels, TranslationError> {
        let get = |wanted: &[u8]| -> Result<Option<Vec<u8>>, TranslationError> {
            for attribute in resource {
                let (key, value) = split(attribute)?;
                if key == wanted {
                    return text_of(value).map(Some);
                }
            }
            Ok(None)
        };
        let job = match (get(NAMESPACE)?, get(SERVICE)?) {
            (Some(namespace), Some(name)) => Some([namespace, name].join(&b'/')),
            (_, name) => name,
        };
        let mut labels = SharedLabels::default();
        for (name, value) in [("job", job), ("instance", get(INSTANCE)?)] {
            if let Some(value) = value.filter(|value| !value.is_empty()) {
                labels.set(name.as_bytes(), value, Winner::Shared);
            }
        }
        Ok(labels)
    }

    /// These labels with the promoted attributes of a resource.
    pub(crate) fn with_promoted(
        &self,
        resource: &[&[u8]],
        config: &OtlpConfig,
    ) -> Result<SharedLabels, TranslationError> {
        let mut labels = SharedLabels::default();
        let mut name = Vec::new();
        let mut bytes = 0;
        for attribute in resource {
            let (key, value) = split(attribute)?;
            let is_in = |keys: &[String]| keys.iter().any(|listed| listed.as_bytes() == key);
            let is_promoted = match &config.promoted {
                PromotedAttributes::Only(keys) => is_in(keys),
                PromotedAttributes::AllBut(keys) => !is_in(keys),
            };
            if is_promoted {
                name.clear();
                put_label_name(&mut name, key, config)?;
                let value = text_of(value)?;
                bytes += name.len() + value.len();
                check_length(bytes)?;
                labels.set(&name, value, Winner::Attribute);
            }
        }
        labels.0.extend(self.0.clone());
        Ok(labels)
    }

    /// These labels with `otel_scope_*` of an `InstrumentationScope`.
    pub(crate) fn with_scope(
        &self,
        scope: &[u8],
        schema: &[u8],
        config: &OtlpConfig,
    ) -> Result<SharedLabels, TranslationError> {
        check_length(scope.len() + schema.len())?;
        let mut labels = self.clone();
        let mut name = Vec::new();
        for attribute in message::attributes(scope, 3)? {
            let (key, value) = split(attribute)?;
            name.clear();
            put_label_name(&mut name, &[b"otel_scope_", key].concat(), config)?;
            labels.set(&name, text_of(value)?, Winner::Shared);
        }
        labels.set(b"otel_scope_name", message::field(scope, 1)?.to_vec(), Winner::Shared);
        labels.set(b"otel_scope_version", message::field(scope, 2)?.to_vec(), Winner::Shared);
        labels.set(b"otel_scope_schema_url", schema.to_vec(), Winner::Shared);
        Ok(labels)
    }

    pub(crate) fn set(&mut self, name: &[u8], value: Vec<u8>, winner: Winner) {
        self.0.insert(name.to_vec(), (value, winner));
    }

    /// An estimate of the memory.
    pub(crate) fn bytes(&self) -> usize {
        self.0.iter().map(|(name, (value, _))| 64 + name.len() + value.len()).sum()
    }

    pub(crate) fn len(&self) -> usize {
        self.0.len()
    }
}

/// Whether an attribute of a resource is a part of `job` or `instance`.
pub(crate) fn is_identifying(attribute: &[u8]) -> bool {
    split(attribute).is_ok_and(|(key, _)| [NAMESPACE, SERVICE, INSTANCE].contains(&key))
}

/// The attributes of one point as labels. Its buffers are reused for the next one.
#[derive(Default)]
pub(crate) struct OwnLabels<'a> {
    text: Vec<u8>,
    /// Sorted by name. Names are unique.
    labels: Vec<OwnLabel<'a>>,
    /// The names that several attributes of a point became.
    pub(crate) collisions: HashSet<Vec<u8>>,
}

struct OwnLabel<'a> {
    key: &'a [u8],
    name: Range<usize>,
    value: Range<usize>,
}

impl<'a> OwnLabels<'a> {
    pub(crate) fn read(&mut self, attributes: &[&'a [u8]], config: &OtlpConfig) -> Result<(), TranslationError> {
        let OwnLabels { text, labels, .. } = self;
        text.clear();
        labels.clear();
        for attribute in attributes {
            let (key, value) = split(attribute)?;
            let start = text.len();
            if config.escapes_names || key.is_empty() {
                put_label_name(text, key, config)?;
            } else {
                // As Prometheus: only promoted attributes must have more than underscores.
                text.extend_from_slice(key);
            }
            let middle = text.len();
            put_value(text, value)?;
            check_length(text.len())?;
            labels.push(OwnLabel { key, name: start..middle, value: middle..text.len() });
        }
        if !labels.is_sorted_by(|a, b| text[a.name.clone()] < text[b.name.clone()]) {
            labels.sort_by(|a, b| text[a.name.clone()].cmp(&text[b.name.clone()]).then_with(|| a.key.cmp(b.key)));
            if labels.array_windows().any(|[a, b]| text[a.name.clone()] == text[b.name.clone()]) {
                self.join_equal_names();
            }
        }
        Ok(())
    }

    /// Joins the values of labels with one name by semicolons.
    #[cold]
    fn join_equal_names(&mut self) {
        let OwnLabels { text, labels, collisions } = self;
        labels.dedup_by(|next, kept| {
            if text[next.name.clone()] != text[kept.name.clone()] {
                return false;
            }
            if kept.value.is_empty() {
                kept.value = next.value.clone();
                return true;
            }
            if collisions.len() < COLLISIONS_MAX && !collisions.contains(&text[kept.name.clone()]) {
                collisions.insert(text[kept.name.clone()].to_vec());
            }
            if kept.value.end != text.len() {
                let start = text.len();
                text.extend_from_within(kept.value.clone());
                kept.value.start = start;
            }
            text.push(b';');
            text.extend_from_within(next.value.clone());
            kept.value.end = text.len();
            true
        });
    }

    pub(crate) fn has(&self, name: &[u8]) -> bool {
        self.labels.iter().any(|label| self.text[label.name.clone()] == *name && !label.value.is_empty())
    }

    /// Appends the packed labels of the point, without the metric name. `bound` is the label that some of its series
    /// add, `le` or `quantile`.
    pub(crate) fn pack(&self, shared: &SharedLabels, bound: Option<&[u8]>, out: &mut Vec<u8>) -> PointLabels {
        let mut packer = Packer { start: out.len(), out, bound, name_at: None, around_bound: None };
        let mut own = self.labels.iter().map(|l| (&self.text[l.name.clone()], &self.text[l.value.clone()])).peekable();
        for (name, (value, winner)) in &shared.0 {
            while let Some((before, value)) = own.next_if(|(own, _)| *own < name.as_slice()) {
                packer.put(before, value);
            }
            match own.next_if(|(own, _)| *own == name.as_slice()) {
                Some((_, own)) if *winner == Winner::Attribute && !own.is_empty() => packer.put(name, own),
                _ => packer.put(name, value),
            }
        }
        own.for_each(|(name, value)| packer.put(name, value));
        packer.finish()
    }
}

/// Packs sorted labels, and finds the places for the metric name and the bound.
struct Packer<'a> {
    out: &'a mut Vec<u8>,
    bound: Option<&'a [u8]>,
    start: usize,
    name_at: Option<usize>,
    around_bound: Option<(usize, usize)>,
}

impl Packer<'_> {
    #[inline]
    fn put(&mut self, name: &[u8], value: &[u8]) {
        let at = self.out.len();
        if self.name_at.is_none() && name >= METRIC_NAME.as_bytes() {
            self.name_at = Some(at);
            if name == METRIC_NAME.as_bytes() {
                return;
            }
        }
        if !value.is_empty() {
            put_label(self.out, name, value);
        }
        if let Some(bound) = self.bound.filter(|bound| self.around_bound.is_none() && name >= *bound) {
            self.around_bound = Some((at, if name == bound { self.out.len() } else { at }));
        }
    }

    fn finish(self) -> PointLabels {
        let end = self.out.len();
        let (before_bound, after_bound) = self.around_bound.unwrap_or((end, end));
        // `TranslationMemory` keeps the text below 4 GiB.
        let [start, name_at, before_bound, after_bound, end] =
            [self.start, self.name_at.unwrap_or(end), before_bound, after_bound, end].map(|at| at as u32);
        PointLabels { start, name_at, before_bound, after_bound, end }
    }
}

/// Appends a label in the packed form of [`Labels`].
#[inline]
pub(crate) fn put_label(out: &mut Vec<u8>, name: &[u8], value: &[u8]) {
    for text in [name, value] {
        put_uvarint(out, text.len() as u64);
        out.extend_from_slice(text);
    }
}

/// Translates an exemplar. Its attributes keep their keys, and are left out if they are too long or occur twice.
pub(crate) fn exemplar(message: &[u8]) -> Result<Exemplar, TranslationError> {
    check_length(message.len())?;
    let raw = RawExemplar::read(message)?;
    let value = raw.value.ok_or(Invalid::ExemplarValue)?;
    let text = |bytes: &[u8]| String::from_utf8_lossy(bytes).into_owned();
    let mut pairs = Vec::new();
    for (name, id, len) in [("trace_id", raw.trace_id, 16), ("span_id", raw.span_id, 8)] {
        if id.len() == len && id.iter().any(|b| *b != 0) {
            let mut hex = Vec::new();
            id.iter().for_each(|b| put_formatted(&mut hex, format_args!("{b:02x}")));
            pairs.push((name.to_owned(), text(&hex)));
        }
    }
    let id_count = pairs.len();
    for attribute in message::attributes(message, 7)? {
        let (key, value) = split(attribute)?;
        pairs.push((text(key), text(&text_of(value)?)));
    }
    let labels = |pairs: &[(String, String)]| {
        let chars: usize = pairs.iter().map(|(name, value)| name.chars().count() + value.chars().count()).sum();
        Labels::from_pairs(pairs.iter().map(|(name, value)| (name.as_str(), value.as_str())))
            .filter(|_| chars <= EXEMPLAR_CHARS_MAX)
    };
    let labels = labels(&pairs).or_else(|| labels(&pairs[..id_count])).unwrap_or_default();
    Ok(Exemplar { labels, value, timestamp: (raw.at_ms != 0).then_some(TimestampMs(raw.at_ms)) })
}
