//! Decodes rule files. Prometheus uses `yaml.v3` for them, which differs from the library for `prometheus.yml`:
//! explicit keys always take precedence over merged ones (`<<`), and null entries of lists are ignored.

use std::collections::{BTreeMap, HashMap, HashSet};

use model::DurationMs;

use crate::error::{TextError, TextPosition};
use crate::go;
use crate::yaml::scalar::Scalar;
use crate::yaml::tree::YamlNodeKind;
use crate::yaml::{Decode, Decoder, Document, Fail, NodeId, UnknownKeys};

/// Limit of the texts that aliases repeat in a group of the rules API. It is several times the length of a stored group.
const GROUP_ALIAS_BYTES_MAX: usize = 256 << 10;

#[derive(Default)]
struct RawFile {
    groups: NonNullList<RawGroup>,
}

/// A rule file, what `mimirtool` reads or prints, or an object or list of Kubernetes.
#[derive(Default)]
struct RawDocument {
    files: Vec<RawFile>,
}

#[derive(Default)]
pub(super) struct RawGroup {
    pub(super) at: TextPosition,
    pub(super) name: String,
    pub(super) interval: DurationMs,
    pub(super) query_offset: Option<DurationMs>,
    pub(super) limit: i64,
    pub(super) source_tenants: Vec<String>,
    pub(super) is_aligned: bool,
    pub(super) labels: TextMap,
    pub(super) rules: NonNullList<RawRule>,
}

#[derive(Default)]
pub(super) struct RawRule {
    pub(super) at: TextPosition,
    pub(super) record: LocatedText,
    pub(super) alert: LocatedText,
    pub(super) expr: LocatedText,
    pub(super) for_duration: DurationMs,
    pub(super) keep_firing_for: DurationMs,
    pub(super) labels: TextMap,
    pub(super) annotations: TextMap,
}

/// A text with its position, if the file contains it.
#[derive(Default)]
pub(super) struct LocatedText {
    pub(super) text: String,
    pub(super) at: Option<TextPosition>,
}

/// Texts by name.
#[derive(Default)]
pub(super) struct TextMap(pub(super) BTreeMap<String, String>);

/// A list without its null entries.
pub(super) struct NonNullList<T>(pub(super) Vec<T>);

/// Decodes the groups of a file. Also returns whether there are more documents after the first.
pub(super) fn read(text: &str, unknown_keys: UnknownKeys) -> Result<(Vec<RawGroup>, bool), TextError> {
    let (file, has_more) = decode::<RawFile>(text, unknown_keys, usize::MAX)?;
    Ok((file.groups.0, has_more))
}

/// Decodes the groups of each document, namespace or object.
pub(super) fn read_wrapped(text: &str, unknown_keys: UnknownKeys) -> Result<Vec<Vec<RawGroup>>, TextError> {
    let text = text.replace("\r\n", "\n").replace('\r', "\n");
    let lines = Vec::from_iter(text.split_inclusive('\n'));
    let is_start = |line: &str| line.strip_prefix("---").is_some_and(|rest| rest.starts_with(char::is_whitespace));
    let mut files = Vec::new();
    let mut lines_before = 0;
    for lines in lines.chunk_by(|_, next| !is_start(next)) {
        // Errors name the line within the whole text.
        let padded = "\n".repeat(lines_before) + &lines.concat();
        lines_before += lines.len();
        if lines[0].starts_with("%YAML") {
            continue;
        }
        let (document, _) = decode::<RawDocument>(&padded, unknown_keys, usize::MAX)?;
        files.extend(document.files.into_iter().map(|file| file.groups.0));
    }
    Ok(files)
}

/// Decodes a group without a file around it.
pub(super) fn read_group(text: &str, unknown_keys: UnknownKeys) -> Result<RawGroup, TextError> {
    decode(text, unknown_keys, GROUP_ALIAS_BYTES_MAX).map(|(group, _)| group)
}

/// Decodes the first document. Also returns whether there are more.
fn decode<T: Decode + Default>(
    text: &str,
    unknown_keys: UnknownKeys,
    alias_bytes_max: usize,
) -> Result<(T, bool), TextError> {
    let doc = Document::parse(text).map_err(|e| TextError::Syntax { at: e.at, text: e.text })?;
    let mut value = T::default();
    if let Some(root) = doc.root() {
        let mut decoder = Decoder::new(&doc).with_unknown_keys(unknown_keys).with_alias_bytes_max(alias_bytes_max);
        decoder.fill(root, &mut value).map_err(|fail| TextError::Value { at: fail.at, text: fail.text })?;
        let errors = decoder.into_errors();
        if !errors.is_empty() {
            return Err(TextError::Types(errors));
        }
    }
    Ok((value, doc.has_more()))
}

impl Decode for RawFile {
    fn type_name() -> String {
        "rulefmt.RuleGroups".to_owned()
    }
    fn mapping(&mut self, d: &mut Decoder<'_>, _id: NodeId, pairs: &[(NodeId, NodeId)]) -> Result<bool, Fail> {
        for entry in entries(d, pairs)? {
            match entry.name.as_str() {
                "groups" => d.fill(entry.value, &mut self.groups)?,
                name => d.unknown_key(entry.key, name, &Self::type_name(), &["groups"]),
            };
        }
        Ok(true)
    }
}

impl Decode for RawDocument {
    fn type_name() -> String {
        RawFile::type_name()
    }
    fn mapping(&mut self, d: &mut Decoder<'_>, id: NodeId, pairs: &[(NodeId, NodeId)]) -> Result<bool, Fail> {
        let entries = entries(d, pairs)?;
        let has = |key: &str| entries.iter().any(|entry| entry.name == key);
        if has("name") && has("rules") {
            let mut group = RawGroup::default();
            group.mapping(d, id, pairs)?;
            self.files.push(RawFile { groups: NonNullList(vec![group]) });
            return Ok(true);
        }
        let is_object = has("kind");
        for entry in &entries {
            let mut file = RawFile::default();
            let mut items = NonNullList::<RawDocument>::default();
            match entry.name.as_str() {
                "spec" if is_object && has_groups(d.doc(), entry.value) => d.fill(entry.value, &mut file)?,
                "items" if is_object => d.fill(entry.value, &mut items)?,
                name if is_object || name == "namespace" => continue,
                // The key is `groups`, or a namespace.
                name if name == "groups" || !has("groups") => d.fill(entry.value, &mut file.groups)?,
                name => d.unknown_key(entry.key, name, &Self::type_name(), &["groups"]),
            };
            self.files.extend(items.0.into_iter().flat_map(|item| item.files).chain([file]));
        }
        Ok(true)
    }
}

fn has_groups(doc: &Document, id: NodeId) -> bool {
    let YamlNodeKind::Mapping(pairs) = &doc.node(doc.resolve(id)).kind else { return false };
    pairs.iter().any(|(key, _)| matches!(&doc.node(*key).kind, YamlNodeKind::Scalar { value, .. } if value == "groups"))
}

pub(super) const ALIGN_KEY: &str = "align_evaluation_time_on_interval";
const GROUP_KEYS: [&str; 6] = ["name", "interval", "query_offset", "limit", "labels", "rules"];

impl Decode for RawGroup {
    fn type_name() -> String {
        "rulefmt.RuleGroup".to_owned()
    }
    fn mapping(&mut self, d: &mut Decoder<'_>, id: NodeId, pairs: &[(NodeId, NodeId)]) -> Result<bool, Fail> {
        self.at = d.doc().node(id).at;
        let mut evaluation_delay = None;
        for entry in entries(d, pairs)? {
            match entry.name.as_str() {
                "name" => d.fill(entry.value, &mut self.name)?,
                "interval" => d.fill(entry.value, &mut self.interval)?,
                "query_offset" => d.fill(entry.value, &mut self.query_offset)?,
                "limit" => d.fill(entry.value, &mut self.limit)?,
                "labels" => d.fill(entry.value, &mut self.labels)?,
                "rules" => d.fill(entry.value, &mut self.rules)?,
                // Mimir's older name of `query_offset`.
                "evaluation_delay" => d.fill(entry.value, &mut evaluation_delay)?,
                "source_tenants" => d.fill(entry.value, &mut self.source_tenants)?,
                ALIGN_KEY => d.fill(entry.value, &mut self.is_aligned)?,
                // Thanos' key. Rules always fail if data is missing, which is its `abort`.
                "partial_response_strategy" => d.fill(entry.value, &mut String::new())?,
                name => d.unknown_key(entry.key, name, &Self::type_name(), &GROUP_KEYS),
            };
        }
        self.query_offset = self.query_offset.or(evaluation_delay);
        Ok(true)
    }
}

const RULE_KEYS: [&str; 7] = ["record", "alert", "expr", "for", "keep_firing_for", "labels", "annotations"];

impl Decode for RawRule {
    fn type_name() -> String {
        "rulefmt.Rule".to_owned()
    }
    fn mapping(&mut self, d: &mut Decoder<'_>, id: NodeId, pairs: &[(NodeId, NodeId)]) -> Result<bool, Fail> {
        self.at = d.doc().node(id).at;
        for entry in entries(d, pairs)? {
            match entry.name.as_str() {
                "record" => self.record.fill(d, entry.value)?,
                "alert" => self.alert.fill(d, entry.value)?,
                "expr" => self.expr.fill(d, entry.value)?,
                "for" => d.fill(entry.value, &mut self.for_duration)?,
                "keep_firing_for" => d.fill(entry.value, &mut self.keep_firing_for)?,
                "labels" => d.fill(entry.value, &mut self.labels)?,
                "annotations" => d.fill(entry.value, &mut self.annotations)?,
                name => d.unknown_key(entry.key, name, &Self::type_name(), &RULE_KEYS),
            };
        }
        Ok(true)
    }
}

impl LocatedText {
    fn fill(&mut self, d: &mut Decoder<'_>, id: NodeId) -> Result<bool, Fail> {
        self.at = Some(d.doc().node(id).at);
        d.fill(id, &mut self.text)
    }
}

impl Decode for TextMap {
    fn type_name() -> String {
        "map[string]string".to_owned()
    }
    fn mapping(&mut self, d: &mut Decoder<'_>, _id: NodeId, pairs: &[(NodeId, NodeId)]) -> Result<bool, Fail> {
        for entry in entries(d, pairs)? {
            let mut text = String::new();
            if d.fill(entry.value, &mut text)? {
                self.0.insert(entry.name, text);
            }
        }
        Ok(true)
    }
}

impl<T> Default for NonNullList<T> {
    fn default() -> NonNullList<T> {
        NonNullList(Vec::new())
    }
}

impl<T: Decode> Decode for NonNullList<T> {
    fn type_name() -> String {
        T::list_type_name()
    }
    fn sequence(&mut self, d: &mut Decoder<'_>, _id: NodeId, items: &[NodeId]) -> Result<bool, Fail> {
        let doc = d.doc();
        for item in items.iter().filter(|item| !is_null(doc, **item)) {
            let mut element = T::default();
            if d.fill(*item, &mut element)? {
                self.0.push(element);
            }
        }
        Ok(true)
    }
}

fn is_null(doc: &Document, id: NodeId) -> bool {
    let node = doc.node(doc.resolve(id));
    match &node.kind {
        YamlNodeKind::Scalar { value, plain } => {
            Scalar::resolve(node.tag.as_deref(), value, *plain) == Ok(Scalar::Null)
        }
        YamlNodeKind::Sequence(_) | YamlNodeKind::Mapping(_) | YamlNodeKind::Alias(_) => false,
    }
}

/// A key with its value.
struct Entry {
    name: String,
    key: NodeId,
    value: NodeId,
}

/// The entries of a mapping, followed by merged ones.
fn entries(d: &mut Decoder<'_>, pairs: &[(NodeId, NodeId)]) -> Result<Vec<Entry>, Fail> {
    let mut merged = MergedMapping::default();
    merged.add(d, pairs)?;
    Ok(merged.entries)
}

/// Collects the entries of a mapping and of the mappings merged into it. If a name is repeated, the first entry counts.
#[derive(Default)]
struct MergedMapping {
    entries: Vec<Entry>,
    names: HashSet<String>,
}

impl MergedMapping {
    fn add(&mut self, d: &mut Decoder<'_>, pairs: &[(NodeId, NodeId)]) -> Result<(), Fail> {
        let mut keys: HashMap<String, NodeId> = HashMap::new();
        let (merged, own): (Vec<_>, Vec<_>) = pairs.iter().copied().partition(|(key, _)| d.is_merge(*key));
        for (key, value) in own {
            let mut name = String::new();
            if !d.fill(key, &mut name)? {
                continue;
            }
            if let Some(first) = keys.insert(name.clone(), key) {
                let line = d.doc().node(first).at.line;
                d.note(key, format!("mapping key {} already defined at line {line}", go::quote(&name)));
            } else if self.names.insert(name.clone()) {
                self.entries.push(Entry { name, key, value });
            }
        }
        for (_, source) in merged {
            match &d.doc().node(source).kind {
                YamlNodeKind::Sequence(items) => items.iter().try_for_each(|item| self.merge(d, *item))?,
                YamlNodeKind::Mapping(_) | YamlNodeKind::Alias(_) | YamlNodeKind::Scalar { .. } => {
                    self.merge(d, source)?
                }
            }
        }
        Ok(())
    }

    fn merge(&mut self, d: &mut Decoder<'_>, source: NodeId) -> Result<(), Fail> {
        let doc = d.doc();
        let YamlNodeKind::Mapping(pairs) = &doc.node(doc.resolve(source)).kind else {
            return Err(d.yaml_fail(source, "map merge requires map or sequence of maps as the value"));
        };
        match doc.node(source).kind {
            YamlNodeKind::Alias(_) => d.through_alias(source, |d| self.add(d, pairs).map(|()| true)).map(drop),
            YamlNodeKind::Mapping(_) | YamlNodeKind::Sequence(_) | YamlNodeKind::Scalar { .. } => self.add(d, pairs),
        }
    }
}
