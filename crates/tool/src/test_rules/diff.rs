//! `--diff`: prints expected and actual alerts as one JSON text with colours, like promtool.

use std::collections::BTreeSet;

use model::quote::Quoted;

use super::compare::Fired;

/// JSON with the types that alerts need.
enum Json<'a> {
    Text(&'a str),
    Object(Vec<(&'a str, Json<'a>)>),
}

impl<'a> Json<'a> {
    fn from_alert(alert: &'a Fired) -> Json<'a> {
        let texts = |map: &'a std::collections::BTreeMap<String, String>| {
            Json::Object(map.iter().map(|(name, value)| (name.as_str(), Json::Text(value))).collect())
        };
        Json::Object(vec![("Annotations", texts(&alert.annotations)), ("Labels", texts(&alert.labels))])
    }
}

/// The colour of a part of the text.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Mark {
    None,
    Added,
    Removed,
    Changed,
}

impl Mark {
    fn begin(self) -> &'static str {
        match self {
            Mark::None => "",
            Mark::Added => "\x1b[0;32m",
            Mark::Removed => "\x1b[0;31m",
            Mark::Changed => "\x1b[0;33m",
        }
    }

    fn end(self) -> &'static str {
        if self == Mark::None { "" } else { "\x1b[0m" }
    }
}

struct Writer {
    out: String,
    level: usize,
    mark: Mark,
}

/// Formats both lists of alerts. An empty list is shown as one alert without labels.
pub(super) fn alerts(expected: &[Fired], fired: &[Fired]) -> String {
    let nothing = [Fired::default()];
    let or_nothing = |alerts| if <[Fired]>::is_empty(alerts) { &nothing[..] } else { alerts };
    let expected = or_nothing(expected);
    let fired = or_nothing(fired);
    let pairs = (0..expected.len().max(fired.len())).map(|at| (None, expected.get(at), fired.get(at)));
    let pairs = pairs.map(|(key, a, b)| (key, a.map(Json::from_alert), b.map(Json::from_alert))).collect();
    let mut writer = Writer { out: String::new(), level: 0, mark: Mark::None };
    writer.collection(["[", "]"], pairs);
    writer.out
}

/// A member or element with its expected and actual value. Elements of arrays have no key.
type Pair<'a> = (Option<&'a str>, Option<Json<'a>>, Option<Json<'a>>);

impl Writer {
    fn mark(&mut self, mark: Mark) {
        if self.mark != mark {
            self.out.push_str(self.mark.end());
            self.out.push_str(mark.begin());
            self.mark = mark;
        }
    }

    /// Writes `text` and starts a new line.
    fn line(&mut self, text: &str) {
        let indent = "    ".repeat(self.level);
        self.out.push_str(&format!("{text}{}\n{indent}{}", self.mark.end(), self.mark.begin()));
    }

    fn text(&mut self, text: &str) {
        self.out.push_str(&Quoted(text.as_bytes()).to_string());
    }

    fn key(&mut self, key: Option<&str>) {
        if let Some(key) = key {
            self.text(key);
            self.out.push_str(": ");
        }
    }

    fn collection(&mut self, [open, close]: [&str; 2], pairs: Vec<Pair<'_>>) {
        let count = pairs.len();
        if count == 0 {
            self.out.push_str(open);
            self.out.push_str(close);
            return;
        }
        self.level += 1;
        self.line(open);
        for (at, (key, expected, present)) in pairs.into_iter().enumerate() {
            match (expected, present) {
                (Some(expected), Some(present)) => {
                    self.key(key);
                    self.both(expected, present);
                }
                (Some(only), None) => self.one(Mark::Removed, key, &only),
                (None, Some(only)) => self.one(Mark::Added, key, &only),
                (None, None) => {}
            }
            self.mark(Mark::None);
            if at + 1 == count {
                self.level -= 1;
                self.line("");
            } else {
                self.line(",");
            }
        }
        self.out.push_str(close);
    }

    fn both(&mut self, expected: Json<'_>, present: Json<'_>) {
        match (expected, present) {
            (Json::Text(a), Json::Text(b)) if a == b => self.text(a),
            (Json::Object(a), Json::Object(b)) => {
                let keys: BTreeSet<&str> = a.iter().chain(&b).map(|(key, _)| *key).collect();
                let mut a = a.into_iter().peekable();
                let mut b = b.into_iter().peekable();
                let pairs = keys.into_iter().map(|key| {
                    let of_a = a.next_if(|(name, _)| *name == key).map(|(_, value)| value);
                    let of_b = b.next_if(|(name, _)| *name == key).map(|(_, value)| value);
                    (Some(key), of_a, of_b)
                });
                let pairs = pairs.collect();
                self.collection(["{", "}"], pairs);
            }
            (a, b) => {
                self.mark(Mark::Changed);
                self.value(&a);
                self.out.push_str(" => ");
                self.value(&b);
                self.mark(Mark::None);
            }
        }
    }

    fn one(&mut self, mark: Mark, key: Option<&str>, value: &Json<'_>) {
        self.mark(mark);
        self.key(key);
        self.value(value);
    }

    fn value(&mut self, value: &Json<'_>) {
        let entries = match value {
            Json::Text(text) => return self.text(text),
            Json::Object(entries) => entries,
        };
        if entries.is_empty() {
            self.out.push_str("{}");
            return;
        }
        self.level += 1;
        self.line("{");
        for (at, (key, value)) in entries.iter().enumerate() {
            self.key(Some(key));
            self.value(value);
            if at + 1 == entries.len() {
                self.level -= 1;
                self.line("");
            } else {
                self.line(",");
            }
        }
        self.out.push('}');
    }
}
