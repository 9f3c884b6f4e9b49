//! Records: structs that are decoded and printed like Go structs with `yaml` tags.

/// Declares a record.
///
/// ```text
/// record! {
///     pub(crate) struct Name as "config.Name" in "config.plain" [reset = default_fn, check = check_fn] {
///         field: Type = "key" [omit];
///         nested: Other = inline [];
///     }
/// }
/// ```
///
/// The text after `as` is the name of the Go type in errors. The text after `in` is its name in errors about its
/// content, because types with `UnmarshalYAML` are decoded as another type. `reset` creates the defaults before
/// decoding, and `check` validates the values if there were no type errors. A record without either has no
/// `UnmarshalYAML` in Go. The options of fields are `omit` (not printed if zero), `flow` (a sequence on one line),
/// `path` (a file name relative to the folder of the configuration) and `no_dir` (Go does not change file names within
/// the field). The keys of an `inline` field belong to the record's own mapping.
macro_rules! record {
    (
        $(#[$meta:meta])*
        $vis:vis struct $name:ident as $go:literal in $plain:literal [$($hook:ident = $hook_fn:expr),* $(,)?] {
            $($(#[$field_meta:meta])* $field:ident: $type:ty = $key:tt [$($option:ident),*];)*
        }
    ) => {
        $(#[$meta])*
        #[derive(Clone, Debug, Default, PartialEq)]
        $vis struct $name {
            $($(#[$field_meta])* pub(crate) $field: $type,)*
            /// The position of the mapping in its file.
            pub(crate) at: $crate::error::TextPosition,
        }

        impl $crate::yaml::Decode for $name {
            fn type_name() -> String {
                $go.to_owned()
            }
            fn mapping(
                &mut self,
                d: &mut $crate::yaml::Decoder<'_>,
                id: $crate::yaml::NodeId,
                pairs: &[($crate::yaml::NodeId, $crate::yaml::NodeId)],
            ) -> Result<bool, $crate::yaml::Fail> {
                use $crate::yaml::record::RecordFields;
                let mut done = std::collections::HashSet::new();
                d.entries(pairs, self, |d, this, name, key, value| {
                    if !Self::knows(&name) {
                        d.unknown_key(key, &name, $plain, &Self::keys());
                        return Ok(());
                    }
                    if !done.insert(name.clone()) {
                        d.note(key, format!("field {name} already set in type {}", $plain));
                        return Ok(());
                    }
                    this.fill_field(d, &name, value)
                })?;
                // This must come last, because merged mappings set their own positions.
                self.at = d.doc().node(id).at;
                Ok(true)
            }
            fn scalar(
                &mut self,
                d: &mut $crate::yaml::Decoder<'_>,
                id: $crate::yaml::NodeId,
                scalar: &$crate::yaml::scalar::Scalar,
            ) -> Result<bool, $crate::yaml::Fail> {
                d.mismatch(id, scalar.tag(), $plain);
                Ok(false)
            }
            fn sequence(
                &mut self,
                d: &mut $crate::yaml::Decoder<'_>,
                id: $crate::yaml::NodeId,
                _items: &[$crate::yaml::NodeId],
            ) -> Result<bool, $crate::yaml::Fail> {
                d.mismatch(id, "!!seq", $plain);
                Ok(false)
            }
            $crate::yaml::record::unmarshal!($($hook = $hook_fn),*);
        }

        impl $crate::yaml::record::RecordFields for $name {
            #[allow(unused_variables, reason = "a record may have no fields")]
            fn knows(name: &str) -> bool {
                $($crate::yaml::record::knows!(name, $type, $key) ||)* false
            }
            fn keys() -> Vec<&'static str> {
                let keys: &[Vec<&str>] = &[$($crate::yaml::record::keys!($type, $key)),*];
                keys.concat()
            }
            #[allow(unused_variables, reason = "a record may have no fields")]
            fn fill_field(
                &mut self,
                d: &mut $crate::yaml::Decoder<'_>,
                name: &str,
                value: $crate::yaml::NodeId,
            ) -> Result<(), $crate::yaml::Fail> {
                $($crate::yaml::record::fill!(d, name, value, self.$field, $type, $key);)*
                Ok(())
            }
            #[allow(unused_variables, reason = "a record may have no fields")]
            fn print_into(&self, out: &mut Vec<(String, $crate::yaml::OutputValue)>) {
                $($crate::yaml::record::print!(out, self.$field, $key, [$($option),*]);)*
            }
            fn all_zero(&self) -> bool {
                $($crate::yaml::Encode::is_zero(&self.$field) &&)* true
            }
        }

        impl $crate::yaml::Encode for $name {
            fn is_zero(&self) -> bool {
                $crate::yaml::record::RecordFields::all_zero(self)
            }
            fn encode(&self) -> $crate::yaml::OutputValue {
                let mut out = Vec::new();
                $crate::yaml::record::RecordFields::print_into(self, &mut out);
                $crate::yaml::OutputValue::Map(out)
            }
        }

        impl $crate::yaml::record::Paths for $name {
            #[allow(unused_variables, reason = "a record may have no fields")]
            fn set_directory(&mut self, dir: &str) {
                $($crate::yaml::record::join_path!(dir, self.$field, [$($option),*]);)*
            }
        }
    };
}

/// Whether a field has this key.
macro_rules! knows {
    ($name:ident, $type:ty, inline) => {
        <$type as $crate::yaml::record::RecordFields>::knows($name)
    };
    ($name:ident, $type:ty, $key:literal) => {
        $name == $key
    };
}

/// The keys of a field.
macro_rules! keys {
    ($type:ty, inline) => {
        <$type as $crate::yaml::record::RecordFields>::keys()
    };
    ($type:ty, $key:literal) => {
        vec![$key]
    };
}

/// Decodes a field if it has this key.
macro_rules! fill {
    ($d:ident, $name:ident, $value:ident, $field:expr, $type:ty, inline) => {
        if <$type as $crate::yaml::record::RecordFields>::knows($name) {
            return $crate::yaml::record::RecordFields::fill_field(&mut $field, $d, $name, $value);
        }
    };
    ($d:ident, $name:ident, $value:ident, $field:expr, $type:ty, $key:literal) => {
        if $name == $key {
            $d.fill($value, &mut $field)?;
            return Ok(());
        }
    };
}

/// Prints a field.
macro_rules! print {
    ($out:ident, $field:expr, inline, [$($option:ident),*]) => {
        $crate::yaml::record::RecordFields::print_into(&$field, $out);
    };
    ($out:ident, $field:expr, $key:literal, [$($option:ident),*]) => {
        let omit = $crate::yaml::record::has!(omit, [$($option),*]);
        if !omit || !$crate::yaml::Encode::is_zero(&$field) {
            let printed = $crate::yaml::Encode::encode(&$field);
            let flow = $crate::yaml::record::has!(flow, [$($option),*]);
            let printed = if flow { $crate::yaml::record::in_flow(printed) } else { printed };
            $out.push(($key.to_owned(), printed));
        }
    };
}

/// Changes the file names in a field.
macro_rules! join_path {
    ($dir:ident, $field:expr, [$($option:ident),*]) => {
        if $crate::yaml::record::has!(path, [$($option),*]) {
            $crate::yaml::record::Paths::join_directory(&mut $field, $dir);
        } else if !$crate::yaml::record::has!(no_dir, [$($option),*]) {
            $crate::yaml::record::Paths::set_directory(&mut $field, $dir);
        }
    };
}

/// Whether a list contains an option.
macro_rules! has {
    ($wanted:ident, []) => { false };
    (omit, [omit $(, $rest:ident)*]) => { true };
    (flow, [flow $(, $rest:ident)*]) => { true };
    (path, [path $(, $rest:ident)*]) => { true };
    (no_dir, [no_dir $(, $rest:ident)*]) => { true };
    ($wanted:ident, [$other:ident $(, $rest:ident)*]) => { $crate::yaml::record::has!($wanted, [$($rest),*]) };
}

/// The record's `UnmarshalYAML`, if it has one.
macro_rules! unmarshal {
    () => {};
    (reset = $reset:expr) => {
        $crate::yaml::record::unmarshal!(reset = $reset, check = |_| Ok(()));
    };
    (check = $check:expr) => {
        fn unmarshal(
            &mut self,
            d: &mut $crate::yaml::Decoder<'_>,
            id: $crate::yaml::NodeId,
        ) -> Result<bool, $crate::yaml::Fail> {
            let check: fn(&mut Self) -> Result<(), $crate::yaml::RecordRejection> = $check;
            d.fill_then_check(id, self, check)
        }
    };
    (reset = $reset:expr, check = $check:expr) => {
        fn unmarshal(
            &mut self,
            d: &mut $crate::yaml::Decoder<'_>,
            id: $crate::yaml::NodeId,
        ) -> Result<bool, $crate::yaml::Fail> {
            let reset: fn() -> Self = $reset;
            let check: fn(&mut Self) -> Result<(), $crate::yaml::RecordRejection> = $check;
            *self = reset();
            d.fill_then_check(id, self, check)
        }
    };
}

pub(crate) use {fill, has, join_path, keys, knows, print, record, unmarshal};

use std::collections::BTreeMap;

use super::decode::{Int64, Uint64};
use super::{Decoder, Fail, NodeId, OutputValue};
use crate::go;

/// The parts of a record that also apply when it is inlined into another one.
pub(crate) trait RecordFields {
    fn knows(name: &str) -> bool;
    fn keys() -> Vec<&'static str>;
    fn fill_field(&mut self, d: &mut Decoder<'_>, name: &str, value: NodeId) -> Result<(), Fail>;
    fn print_into(&self, out: &mut Vec<(String, OutputValue)>);
    fn all_zero(&self) -> bool;
}

/// Prints a sequence on one line.
pub(crate) fn in_flow(out: OutputValue) -> OutputValue {
    match out {
        OutputValue::Seq(items) => OutputValue::FlowSeq(items),
        other => other,
    }
}

/// Types with file names that are relative to the file that contains them.
pub(crate) trait Paths {
    /// Corresponds to Go's `SetDirectory`: joins the file names within the value with the folder.
    fn set_directory(&mut self, _dir: &str) {}
    /// Joins the value itself, if it consists of file names.
    fn join_directory(&mut self, _dir: &str) {}
}

impl Paths for String {
    fn join_directory(&mut self, dir: &str) {
        *self = go::join_dir(dir, self);
    }
}

impl<T: Paths> Paths for Vec<T> {
    fn set_directory(&mut self, dir: &str) {
        self.iter_mut().for_each(|item| item.set_directory(dir));
    }
    fn join_directory(&mut self, dir: &str) {
        self.iter_mut().for_each(|item| item.join_directory(dir));
    }
}

impl<T: Paths> Paths for Option<T> {
    fn set_directory(&mut self, dir: &str) {
        self.iter_mut().for_each(|item| item.set_directory(dir));
    }
    fn join_directory(&mut self, dir: &str) {
        self.iter_mut().for_each(|item| item.join_directory(dir));
    }
}

impl<T: Paths> Paths for BTreeMap<String, T> {
    fn set_directory(&mut self, dir: &str) {
        self.values_mut().for_each(|item| item.set_directory(dir));
    }
}

macro_rules! no_paths {
    ($($type:ty),*) => {$(impl $crate::yaml::record::Paths for $type {})*};
}
no_paths!(bool, i64, u64, f64, Int64, Uint64);
pub(crate) use no_paths;
