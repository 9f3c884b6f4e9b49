//! Formats values like Go's `fmt.Sprint` and `fmt.Sprintf`.

use std::fmt::Write;

use model::quote::{Quoted, is_print, write_char};

use crate::float;
use crate::functions::lossy;
use crate::limits::TEXT_BYTES_MAX;
use crate::methods;
use crate::value::{Type, Value};

/// The address of pointers within other values. In Go, addresses vary.
const ADDRESS: u64 = 0xc000_010000;

/// As in Go, larger widths and precisions are ignored.
const WIDTH_MAX: usize = 1_000_000;

/// The text exceeds the maximum length.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[error("the text has more than {TEXT_BYTES_MAX} bytes")]
pub(crate) struct TooLong;

/// Formats like `fmt.Sprintf`.
pub(crate) fn sprintf(format: &[u8], args: &[Value]) -> Result<Vec<u8>, TooLong> {
    let mut printer = Printer::default();
    printer.format(format, args);
    printer.finish()
}

/// Formats like `fmt.Errorf`, where `%w` means `%v`.
pub(crate) fn errorf(format: &str, args: &[Value]) -> String {
    let mut printer = Printer { wraps: true, ..Printer::default() };
    printer.format(format.as_bytes(), args);
    let text = printer.finish().unwrap_or_else(|e| e.to_string().into_bytes());
    lossy(&text).into_owned()
}

/// Formats like `fmt.Sprint`: adds a space between two arguments if neither is a text.
pub(crate) fn sprint(args: &[Value]) -> Result<Vec<u8>, TooLong> {
    let mut printer = Printer::default();
    let mut after_text = true;
    for arg in args {
        let is_text = matches!(arg.inner(), Value::Text(..));
        if !is_text && !after_text {
            printer.out.push(b' ');
        }
        printer.arg(arg, 'v');
        after_text = is_text;
    }
    printer.finish()
}

/// Formats like `fmt.Sprintln`.
pub(crate) fn sprintln(args: &[Value]) -> Result<Vec<u8>, TooLong> {
    let mut printer = Printer::default();
    for (at, arg) in args.iter().enumerate() {
        if at > 0 {
            printer.out.push(b' ');
        }
        printer.arg(arg, 'v');
    }
    printer.out.push(b'\n');
    printer.finish()
}

/// Converts a value for output by an action: dereferences pointers, and replaces a missing value by a text.
pub(crate) fn printable(value: &Value) -> Value {
    match value.inner() {
        Value::Invalid => Value::text("<no value>"),
        Value::Pointer(to) => to.indirect().clone(),
        value => value.clone(),
    }
}

/// Appends a value as an action prints it.
pub(crate) fn print_value(out: &mut Vec<u8>, value: &Value) -> Result<(), TooLong> {
    match value.inner() {
        Value::Text(_, text) => out.extend_from_slice(text),
        value => {
            let mut printer = Printer { out: std::mem::take(out), ..Printer::default() };
            printer.arg(&printable(value), 'v');
            *out = printer.finish()?;
        }
    }
    if out.len() > TEXT_BYTES_MAX { Err(TooLong) } else { Ok(()) }
}

#[derive(Clone, Copy, Debug, Default)]
struct Flags {
    minus: bool,
    plus: bool,
    sharp: bool,
    space: bool,
    zero: bool,
    /// The flag `+` of `%+v`.
    plus_v: bool,
    /// The flag `#` of `%#v`.
    sharp_v: bool,
    width: Option<usize>,
    precision: Option<usize>,
}

#[derive(Default)]
struct Printer {
    out: Vec<u8>,
    flags: Flags,
    /// Whether to ignore `String` methods, for values that do not match their verb.
    without_methods: bool,
    /// Whether `%w` is valid.
    wraps: bool,
}

impl Printer {
    fn finish(self) -> Result<Vec<u8>, TooLong> {
        if self.is_full() { Err(TooLong) } else { Ok(self.out) }
    }

    /// Whether the text exceeds the maximum length. Further output is not necessary.
    fn is_full(&self) -> bool {
        self.out.len() > TEXT_BYTES_MAX
    }

    fn write(&mut self, text: impl AsRef<[u8]>) {
        self.out.extend_from_slice(text.as_ref());
    }

    fn write_char(&mut self, c: char) {
        self.write(c.encode_utf8(&mut [0; 4]));
    }

    /// Writes `text`, padded to the width.
    fn pad(&mut self, text: impl AsRef<[u8]>) {
        let text = text.as_ref();
        let missing = self.flags.width.map_or(0, |width| width.saturating_sub(rune_count(text)));
        if missing == 0 {
            return self.write(text);
        }
        if self.flags.minus {
            self.write(text);
            self.fill(missing);
        } else {
            self.fill(missing);
            self.write(text);
        }
    }

    fn fill(&mut self, count: usize) {
        let with = if self.flags.zero && !self.flags.minus { b'0' } else { b' ' };
        self.out.resize(self.out.len() + count, with);
    }

    fn without_zeros(&mut self, print: impl FnOnce(&mut Printer)) {
        let zero = std::mem::replace(&mut self.flags.zero, false);
        print(self);
        self.flags.zero = zero;
    }

    fn arg(&mut self, arg: &Value, verb: char) {
        if self.is_full() {
            return;
        }
        let value = arg.inner();
        match (value, verb) {
            (Value::Invalid, 'T' | 'v') => self.pad("<nil>"),
            (Value::Invalid, _) => self.bad_verb(value, verb),
            (_, 'T') => self.text(value.type_name().as_bytes(), 's', value),
            (_, 'p') => self.address(value, 'p'),
            (_, 'w') => self.bad_verb(value, 'w'),
            _ => self.value(value, verb, 0),
        }
    }

    fn bad_verb(&mut self, value: &Value, verb: char) {
        self.write("%!");
        self.write_char(verb);
        self.write("(");
        if matches!(value, Value::Invalid) {
            self.write("<nil>");
        } else {
            let without_methods = std::mem::replace(&mut self.without_methods, true);
            self.write(value.type_name());
            self.write("=");
            self.arg(value, 'v');
            self.without_methods = without_methods;
        }
        self.write(")");
    }

    /// Uses the value's method `String` or `GoString` if Go does. Returns whether it did.
    fn with_method(&mut self, value: &Value, verb: char) -> bool {
        if self.without_methods {
            return false;
        }
        if let (true, Some(text)) = (self.flags.sharp_v, methods::go_string(value)) {
            self.pad(text);
            return true;
        }
        if self.flags.sharp_v || !matches!(verb, 'v' | 's' | 'x' | 'X' | 'q') {
            return false;
        }
        let Some(text) = methods::string(value) else { return false };
        self.text(text.as_bytes(), verb, value);
        true
    }

    fn value(&mut self, value: &Value, verb: char, depth: usize) {
        if self.is_full() || self.with_method(value, verb) {
            return;
        }
        match value {
            Value::Invalid if verb == 'v' => self.write("<nil>"),
            Value::Invalid => self.bad_verb(value, verb),
            Value::Any(inner) if matches!(**inner, Value::Invalid) => {
                self.write(if self.flags.sharp_v { "interface {}(nil)" } else { "<nil>" });
            }
            Value::Any(inner) => self.value(inner, verb, depth + 1),
            Value::Bool(b) => match verb {
                't' | 'v' => self.pad(if *b { "true" } else { "false" }),
                _ => self.bad_verb(value, verb),
            },
            Value::Int(_, n) => self.integer(n.unsigned_abs(), *n < 0, true, verb, value),
            Value::Uint(_, n) => self.integer(*n, false, false, verb, value),
            Value::Float(v) => self.float(*v, verb, value),
            Value::Complex(re, im) => self.complex(*re, *im, verb, value),
            Value::Text(_, text) => self.text(text, verb, value),
            Value::Labels(labels) => {
                let entries = labels.iter().map(|(name, value)| (Value::text(name), Value::text(value)));
                self.map(value, entries, verb, depth);
            }
            Value::Map(map) => {
                let entries = map
                    .entries
                    .iter()
                    .map(|(name, value)| (Value::Text(Type::String, name.clone()), Value::any(value.clone())));
                self.map(value, entries, verb, depth);
            }
            Value::Slice(slice) => {
                let brackets = if self.flags.sharp_v {
                    self.write(value.type_name());
                    ["{", ", ", "}"]
                } else {
                    ["[", " ", "]"]
                };
                self.list(brackets, slice.iter(), |printer, item| printer.value(&item, verb, depth + 1));
            }
            Value::Pointer(to) if depth == 0 && value_is_struct(to) => {
                self.write("&");
                self.value(to, verb, depth + 1);
            }
            Value::Pointer(_) => self.address(value, verb),
            Value::Alert(_)
            | Value::Sample(_)
            | Value::Time(_)
            | Value::Location
            | Value::Histogram(_)
            | Value::Span(_) => {
                self.structure(value, verb, depth);
            }
        }
    }

    fn list<T>(&mut self, brackets: [&str; 3], items: impl Iterator<Item = T>, print: impl Fn(&mut Printer, T)) {
        let [open, between, close] = brackets;
        self.write(open);
        for (at, item) in items.enumerate() {
            if self.is_full() {
                return;
            }
            if at > 0 {
                self.write(between);
            }
            print(self, item);
        }
        self.write(close);
    }

    fn map(&mut self, of: &Value, entries: impl Iterator<Item = (Value, Value)>, verb: char, depth: usize) {
        let brackets = if self.flags.sharp_v {
            self.write(of.type_name());
            ["{", ", ", "}"]
        } else {
            self.write("map");
            ["[", " ", "]"]
        };
        self.list(brackets, entries, |printer, (name, value)| {
            printer.value(&name, verb, depth + 1);
            printer.write(":");
            printer.value(&value, verb, depth + 1);
        });
    }

    fn structure(&mut self, of: &Value, verb: char, depth: usize) {
        let with_names = self.flags.plus_v || self.flags.sharp_v;
        let between = if self.flags.sharp_v {
            self.write(of.type_name());
            ", "
        } else {
            " "
        };
        self.list(["{", between, "}"], of.fields().into_iter(), |printer, (name, value)| {
            if with_names {
                printer.write(name);
                printer.write(":");
            }
            // The content of an interface is printed like a direct field.
            let value = if matches!(value.inner(), Value::Invalid) { &value } else { value.inner() };
            printer.value(value, verb, depth + 1);
        });
    }

    fn address(&mut self, value: &Value, verb: char) {
        let has_address = matches!(value, Value::Pointer(_) | Value::Slice(_) | Value::Map(_) | Value::Labels(_));
        match verb {
            _ if !has_address => self.bad_verb(value, verb),
            'v' if self.flags.sharp_v => {
                self.write(format!("({})({ADDRESS:#x})", value.type_name()));
            }
            'v' | 'p' => {
                self.flags.sharp = !self.flags.sharp;
                self.integer(ADDRESS, false, false, 'x', value);
                self.flags.sharp = !self.flags.sharp;
            }
            'b' | 'o' | 'd' | 'x' | 'X' => self.integer(ADDRESS, false, false, verb, value),
            _ => self.bad_verb(value, verb),
        }
    }

    fn integer(&mut self, magnitude: u64, negative: bool, signed: bool, verb: char, value: &Value) {
        // For verbs that interpret the number as a character or as bits.
        let bits = if negative { magnitude.wrapping_neg() } else { magnitude };
        let character = || u32::try_from(bits).ok().and_then(char::from_u32).unwrap_or(char::REPLACEMENT_CHARACTER);
        let (digits, prefix) = match verb {
            'v' if self.flags.sharp_v && !signed => (format!("{magnitude:x}"), "0x"),
            'v' | 'd' => (magnitude.to_string(), ""),
            'b' => (format!("{magnitude:b}"), if self.flags.sharp { "0b" } else { "" }),
            'o' | 'O' => (format!("{magnitude:o}"), if verb == 'O' { "0o" } else { "" }),
            'x' => (format!("{magnitude:x}"), if self.flags.sharp { "0x" } else { "" }),
            'X' => (format!("{magnitude:X}"), if self.flags.sharp { "0X" } else { "" }),
            'c' => return self.pad(character().encode_utf8(&mut [0; 4])),
            'q' => {
                let quoted = quoted_char(character(), self.flags.plus);
                return self.pad(quoted);
            }
            'U' => return self.code_point(bits, character()),
            _ => return self.bad_verb(value, verb),
        };
        let flags = self.flags;
        if flags.precision == Some(0) && magnitude == 0 {
            return self.without_zeros(|printer| printer.fill(flags.width.unwrap_or(0)));
        }
        let sign = match (negative, flags.plus, flags.space) {
            (true, _, _) => "-",
            (_, true, _) => "+",
            (_, _, true) => " ",
            _ => "",
        };
        let digits_min = match (flags.precision, flags.width) {
            (Some(precision), _) => precision,
            (None, Some(width)) if flags.zero && !flags.minus => width - sign.len().min(width),
            _ => 0,
        };
        let octal_zero = matches!(verb, 'o' | 'O') && flags.sharp;
        let mut text = format!("{digits:0>digits_min$}");
        if octal_zero && !text.starts_with('0') {
            text.insert(0, '0');
        }
        self.without_zeros(|printer| printer.pad(format!("{sign}{prefix}{text}")));
    }

    /// Formats like `%U`, such as `U+0041`. With `#`, the character follows.
    fn code_point(&mut self, bits: u64, character: char) {
        let digits = self.flags.precision.unwrap_or(0).max(4);
        let mut text = format!("U+{bits:0digits$X}");
        if self.flags.sharp && bits <= u64::from(u32::from(char::MAX)) && is_print(character) {
            write!(text, " '{character}'").expect("a String takes every write");
        }
        self.without_zeros(|printer| printer.pad(text));
    }

    fn float(&mut self, v: f64, verb: char, value: &Value) {
        let (format, precision) = match verb {
            'v' => ('g', None),
            'b' | 'g' | 'G' | 'x' | 'X' => (verb, None),
            'f' | 'e' | 'E' => (verb, Some(6)),
            'F' => ('f', Some(6)),
            _ => return self.bad_verb(value, verb),
        };
        let precision = self.flags.precision.or(precision);
        let text = float::format(v, format, precision);
        let (sign, mut digits) = match text.as_bytes()[0] {
            b'-' => ('-', text[1..].to_owned()),
            b'+' => ('+', text[1..].to_owned()),
            _ => ('+', text),
        };
        let flags = self.flags;
        let sign = if sign == '+' && flags.space && !flags.plus { ' ' } else { sign };
        if v.is_nan() && !flags.space && !flags.plus {
            return self.without_zeros(|printer| printer.pad(digits));
        }
        if !v.is_finite() {
            return self.without_zeros(|printer| printer.pad(format!("{sign}{digits}")));
        }
        if flags.sharp && format != 'b' {
            digits = with_point(&digits, format, precision);
        }
        if !flags.plus && sign == '+' {
            return self.pad(digits);
        }
        match flags.width {
            Some(width) if flags.zero && !flags.minus && width > digits.len() + 1 => {
                self.write_char(sign);
                self.fill(width - digits.len() - 1);
                self.write(digits);
            }
            _ => self.pad(format!("{sign}{digits}")),
        }
    }

    fn complex(&mut self, re: f64, im: f64, verb: char, value: &Value) {
        if !matches!(verb, 'v' | 'b' | 'g' | 'G' | 'x' | 'X' | 'f' | 'F' | 'e' | 'E') {
            return self.bad_verb(value, verb);
        }
        self.write("(");
        self.float(re, verb, value);
        let plus = std::mem::replace(&mut self.flags.plus, true);
        self.float(im, verb, value);
        self.flags.plus = plus;
        self.write("i)");
    }

    fn text(&mut self, text: &[u8], verb: char, value: &Value) {
        match verb {
            'v' if self.flags.sharp_v => self.quoted(first_runes(text, self.flags.precision)),
            'v' | 's' => self.pad(first_runes(text, self.flags.precision)),
            'q' => self.quoted(first_runes(text, self.flags.precision)),
            'x' | 'X' => self.hexadecimal(text, verb == 'X'),
            _ => self.bad_verb(value, verb),
        }
    }

    fn quoted(&mut self, text: &[u8]) {
        let raw = std::str::from_utf8(text).ok().filter(|text| self.flags.sharp && can_stand_in_backquotes(text));
        match raw {
            Some(text) => self.pad(format!("`{text}`")),
            None if self.flags.plus => self.pad(quoted_in_ascii(text)),
            None => self.pad(Quoted(text).to_string()),
        }
    }

    fn hexadecimal(&mut self, text: &[u8], upper: bool) {
        let flags = self.flags;
        let text = &text[..text.len().min(flags.precision.unwrap_or(usize::MAX))];
        let prefix = match (flags.sharp, upper) {
            (false, _) => "",
            (true, false) => "0x",
            (true, true) => "0X",
        };
        let mut out = String::with_capacity(2 * text.len());
        for (at, byte) in text.iter().enumerate() {
            if at == 0 || flags.space {
                out.push_str(if at > 0 { " " } else { "" });
                out.push_str(prefix);
            }
            let written = if upper { write!(out, "{byte:02X}") } else { write!(out, "{byte:02x}") };
            written.expect("a String takes every write");
        }
        self.pad(out);
    }

    fn format(&mut self, format: &[u8], args: &[Value]) {
        let mut reader = Reader { format, at: 0, arg: 0, args, reordered: false, good_index: true };
        while reader.at < format.len() && !self.is_full() {
            let plain = format[reader.at..].iter().position(|b| *b == b'%').unwrap_or(format.len() - reader.at);
            self.write(&format[reader.at..reader.at + plain]);
            reader.at += plain;
            if reader.at < format.len() {
                reader.at += 1;
                self.directive(&mut reader);
            }
        }
        if !reader.reordered && reader.arg < args.len() {
            self.flags = Flags::default();
            let rest = &args[reader.arg..];
            self.list(["%!(EXTRA ", ", ", ")"], rest.iter(), |printer, arg| {
                if !matches!(arg.inner(), Value::Invalid) {
                    printer.write(arg.inner().type_name());
                    printer.write("=");
                }
                printer.arg(arg, 'v');
            });
        }
    }

    /// Formats one verb, starting after the `%`.
    fn directive(&mut self, reader: &mut Reader<'_>) {
        self.flags = reader.flags();
        reader.good_index = true;
        let mut after_index = reader.index();
        if reader.take(b'*') {
            match reader.int_arg() {
                Some(width) => {
                    self.flags.width = Some(width.unsigned_abs());
                    if width < 0 {
                        self.flags.minus = true;
                        self.flags.zero = false;
                    }
                }
                None => self.write("%!(BADWIDTH)"),
            }
            after_index = false;
        } else {
            self.flags.width = reader.number();
            reader.good_index &= !(after_index && self.flags.width.is_some());
        }
        if reader.at + 1 < reader.format.len() && reader.take(b'.') {
            reader.good_index &= !after_index;
            after_index = reader.index();
            if reader.take(b'*') {
                self.flags.precision = reader.int_arg().and_then(|precision| usize::try_from(precision).ok());
                if self.flags.precision.is_none() {
                    self.write("%!(BADPREC)");
                }
                after_index = false;
            } else {
                self.flags.precision = Some(reader.number().unwrap_or(0));
            }
        }
        if !after_index {
            reader.index();
        }
        let Some((verb, len)) = next_rune(&reader.format[reader.at..]) else { return self.write("%!(NOVERB)") };
        reader.at += len;
        if verb == '%' {
            return self.write("%");
        }
        let why = match reader.args.get(reader.arg) {
            _ if !reader.good_index => "(BADINDEX)",
            None => "(MISSING)",
            Some(arg) => {
                let verb = if self.wraps && verb == 'w' { 'v' } else { verb };
                if matches!(verb, 'v' | 'w') {
                    self.flags.sharp_v = std::mem::replace(&mut self.flags.sharp, false);
                    self.flags.plus_v = std::mem::replace(&mut self.flags.plus, false);
                }
                reader.arg += 1;
                return self.arg(arg, verb);
            }
        };
        self.write("%!");
        self.write_char(verb);
        self.write(why);
    }
}

/// Implements the flag `#`: adds a decimal point and, for some formats, trailing zeros.
fn with_point(text: &str, format: char, precision: Option<usize>) -> String {
    let in_hex = matches!(format, 'x' | 'X');
    let mut missing = if matches!(format, 'g' | 'G' | 'x') { precision.unwrap_or(6) } else { 0 };
    let end = text.find(|c| matches!(c, 'p' | 'P') || (!in_hex && matches!(c, 'e' | 'E'))).unwrap_or(text.len());
    let (number, exponent) = text.split_at(end);
    let significant = number.bytes().filter(|b| *b != b'.').skip_while(|b| *b == b'0').count();
    missing = missing.saturating_sub(significant);
    let mut out = number.to_owned();
    if !number.contains('.') {
        // A single zero counts as a digit.
        missing = missing.saturating_sub(usize::from(number == "0"));
        out.push('.');
    }
    out.extend(std::iter::repeat_n('0', missing));
    out.push_str(exponent);
    out
}

fn value_is_struct(value: &Value) -> bool {
    matches!(value, Value::Sample(_) | Value::Time(_) | Value::Location | Value::Histogram(_) | Value::Alert(_))
}

/// The current position in format and arguments.
struct Reader<'a> {
    format: &'a [u8],
    at: usize,
    arg: usize,
    args: &'a [Value],
    /// Whether an index such as `%[2]d` occurred. Unused arguments are then not reported.
    reordered: bool,
    good_index: bool,
}

impl Reader<'_> {
    fn take(&mut self, byte: u8) -> bool {
        let taken = self.format.get(self.at) == Some(&byte);
        self.at += usize::from(taken);
        taken
    }

    fn flags(&mut self) -> Flags {
        let mut flags = Flags::default();
        while let Some(flag) = self.format.get(self.at) {
            match flag {
                b'#' => flags.sharp = true,
                b'0' => flags.zero = true,
                b'+' => flags.plus = true,
                b'-' => flags.minus = true,
                b' ' => flags.space = true,
                _ => break,
            }
            self.at += 1;
        }
        flags
    }

    /// Reads a number. If it is larger than [`WIDTH_MAX`], ignores it and the rest of the format.
    fn number(&mut self) -> Option<usize> {
        let (number, end) = number(self.format, self.at, self.format.len());
        self.at = end;
        number
    }

    /// Reads an argument index such as `[2]`. Returns whether there was one.
    fn index(&mut self) -> bool {
        if self.format.get(self.at) != Some(&b'[') {
            return false;
        }
        self.reordered = true;
        let rest = &self.format[self.at..];
        let Some(close) = rest.iter().position(|b| *b == b']').filter(|_| rest.len() >= 3) else {
            self.at += 1;
            self.good_index = false;
            return false;
        };
        let (index, end) = number(rest, 1, close);
        self.at += close + 1;
        let Some(index) = index.filter(|_| end == close) else {
            self.good_index = false;
            return false;
        };
        match index.checked_sub(1).filter(|index| *index < self.args.len()) {
            Some(index) => self.arg = index,
            None => self.good_index = false,
        }
        true
    }

    /// The next argument as the value of a `*`.
    fn int_arg(&mut self) -> Option<isize> {
        let arg = self.args.get(self.arg)?;
        self.arg += 1;
        let number = match arg.inner() {
            Value::Int(_, n) => isize::try_from(*n).ok(),
            Value::Uint(_, n) => isize::try_from(*n).ok(),
            _ => None,
        };
        number.filter(|n| n.unsigned_abs() <= WIDTH_MAX)
    }
}

/// Reads digits from `start`. Returns the number and the end of the digits.
fn number(text: &[u8], start: usize, end: usize) -> (Option<usize>, usize) {
    let mut number = None;
    let mut at = start;
    while at < end && text[at].is_ascii_digit() {
        if number.is_some_and(|number| number > WIDTH_MAX) {
            return (None, end);
        }
        number = Some(number.unwrap_or(0) * 10 + usize::from(text[at] - b'0'));
        at += 1;
    }
    (number, at)
}

/// The first character and its length. An invalid byte gives U+FFFD.
pub(crate) fn next_rune(text: &[u8]) -> Option<(char, usize)> {
    let chunk = text[..text.len().min(4)].utf8_chunks().next()?;
    Some(chunk.valid().chars().next().map_or((char::REPLACEMENT_CHARACTER, 1), |c| (c, c.len_utf8())))
}

fn rune_count(text: &[u8]) -> usize {
    text.utf8_chunks().map(|chunk| chunk.valid().chars().count() + chunk.invalid().len()).sum()
}

fn first_runes(text: &[u8], count: Option<usize>) -> &[u8] {
    let Some(count) = count.filter(|count| *count < text.len()) else { return text };
    let mut at = 0;
    for _ in 0..count {
        let Some((_, len)) = next_rune(&text[at..]) else { break };
        at += len;
    }
    &text[..at]
}

/// Whether the text can be in backquotes, like Go's `strconv.CanBackquote`.
pub(crate) fn can_stand_in_backquotes(text: &str) -> bool {
    !text.chars().any(|c| (c < ' ' && c != '\t') || matches!(c, '`' | '\u{7f}' | '\u{feff}'))
}

/// Formats like `%+q`: escapes all characters outside of ASCII.
fn quoted_in_ascii(text: &[u8]) -> String {
    let mut out = String::new();
    for c in Quoted(text).to_string().chars() {
        write_ascii(&mut out, c);
    }
    out
}

fn write_ascii(out: &mut String, c: char) {
    let written = match u32::from(c) {
        0..0x80 => out.write_char(c),
        n @ 0x80..0x1_0000 => write!(out, "\\u{n:04x}"),
        n => write!(out, "\\U{n:08x}"),
    };
    written.expect("a String takes every write");
}

fn quoted_char(c: char, in_ascii: bool) -> String {
    let mut out = String::from("'");
    if in_ascii && !c.is_ascii() {
        write_ascii(&mut out, c);
    } else {
        write_char(&mut out, c, '\'').expect("a String takes every write");
    }
    out.push('\'');
    out
}
