//! Compares a response with a recorded one, following the rules in the README of the recorded data.

use serde_json::{Map, Value};

use super::client::HttpResponse;

/// Headers that are compared. If the record does not have one of them, the response must not have it either.
const HEADERS: [&str; 11] = [
    "content-type",
    "content-encoding",
    "vary",
    "allow",
    "location",
    "cache-control",
    "x-content-type-options",
    "access-control-allow-origin",
    "access-control-allow-headers",
    "access-control-allow-methods",
    "access-control-expose-headers",
];

/// Relative difference that is allowed between sums of floats.
const LAST_DIGITS: f64 = 1e-13;

/// Returns an error if the responses differ. `host` and `now_ms` replace `{host}` and `{now}`.
pub(crate) fn compare(case: &Value, response: &HttpResponse, host: &str, now_ms: i64) -> Result<(), String> {
    let recorded = placeholders(&case["response"], host, now_ms);
    let how = |what: &str| case["compare"][what].as_str().unwrap_or("exact");
    let bodies =
        || format!("\n  expected {} {recorded}\n  got {} {}", recorded["status"], response.status, shortened(response));
    if how("status") == "exact" && recorded["status"] != response.status {
        return Err(format!("status{}", bodies()));
    }
    // Some records have no headers.
    if how("headers") == "exact" && recorded["headers"].is_array() {
        compare_headers(&recorded["headers"], response)?;
    }
    let result = match how("body") {
        "exact" | "shape" => compare_body(case, &recorded, response, how("body") == "shape"),
        "present" => (!response.body.is_empty()).then_some(()).ok_or_else(|| "no body".to_owned()),
        "one of" => one_of(&case["compare"]["alternatives"], response),
        "informative" => Ok(()),
        other => Err(format!("no way to compare {other:?}")),
    };
    result.map_err(|e| format!("{e}{}", bodies()))
}

fn shortened(response: &HttpResponse) -> String {
    response.text().chars().take(2000).collect()
}

/// The record with its placeholders replaced, except `{any}`.
fn placeholders(recorded: &Value, host: &str, now_ms: i64) -> Value {
    let text = recorded.to_string().replace("{host}", host).replace("{now}", &now_ms.to_string());
    serde_json::from_str(&text).unwrap()
}

fn compare_headers(listed: &Value, response: &HttpResponse) -> Result<(), String> {
    let listed = listed.as_array().unwrap().iter();
    let mut expected: Vec<(String, String)> =
        listed.map(|h| (h[0].as_str().unwrap().to_lowercase(), h[1].as_str().unwrap().to_owned())).collect();
    let mut got: Vec<(String, String)> =
        response.headers.iter().filter(|(n, _)| HEADERS.contains(&n.as_str())).cloned().collect();
    expected.sort();
    got.sort();
    if expected == got { Ok(()) } else { Err(format!("headers\n  expected {expected:?}\n  got      {got:?}")) }
}

fn one_of(alternatives: &Value, response: &HttpResponse) -> Result<(), String> {
    let body: Value = serde_json::from_slice(&response.body).map_err(|e| e.to_string())?;
    let fits = |a: &Value| {
        a["status"] == response.status && a["errorType"] == body["errorType"] && a["error"] == body["error"]
    };
    alternatives.as_array().unwrap().iter().any(fits).then_some(()).ok_or_else(|| "none of the alternatives".to_owned())
}

fn compare_body(case: &Value, recorded: &Value, response: &HttpResponse, shape: bool) -> Result<(), String> {
    let Some(expected) = recorded.get("json") else {
        let expected = recorded["text"].as_str().unwrap();
        if shape {
            return (!response.body.is_empty()).then_some(()).ok_or_else(|| "no body".to_owned());
        }
        return if expected == response.text() { Ok(()) } else { Err("text".to_owned()) };
    };
    let got: Value = serde_json::from_slice(&response.body).map_err(|e| format!("not JSON: {e}"))?;
    let comparison = Comparison { case, shape };
    comparison.compare(&mut Vec::new(), expected, &got)
}

struct Comparison<'a> {
    case: &'a Value,
    /// Whether equal keys and types are enough.
    shape: bool,
}

impl Comparison<'_> {
    fn compare(&self, path: &mut Vec<String>, expected: &Value, got: &Value) -> Result<(), String> {
        match self.field(path) {
            Some("shape") => return Comparison { shape: true, ..*self }.compare_values(path, expected, got),
            Some("as many of the whole answer") => return same_length(path, expected, got),
            Some("the two series in either order") => return same_characters(path, expected, got),
            Some("equal values in any order") => return self.any_order(path, expected, got),
            Some(other) => return Err(format!("no way to compare {other:?}")),
            None => {}
        }
        let dotted = path.join(".");
        let listed = self.case["compare"]["unordered"].as_array();
        // A name without dots is that of a field anywhere.
        let is_here = |u: &Value| u == dotted.as_str() || path.last().is_some_and(|name| u == name.as_str());
        let unordered = listed.is_some_and(|all| all.iter().any(is_here));
        if unordered || dotted == "warnings" || dotted == "infos" {
            return self.any_order(path, expected, got);
        }
        self.compare_values(path, expected, got)
    }

    /// The rule for the field at `path`.
    fn field(&self, path: &[String]) -> Option<&str> {
        let fields = self.case["compare"]["fields"].as_object()?;
        let fits = |pattern: &str| {
            let parts: Vec<&str> = pattern.split('.').collect();
            parts.len() == path.len() && parts.iter().zip(path).all(|(p, at)| *p == "*" || p == at)
        };
        fields.iter().find(|(pattern, _)| fits(pattern)).and_then(|(_, how)| how.as_str())
    }

    fn compare_values(&self, path: &mut Vec<String>, expected: &Value, got: &Value) -> Result<(), String> {
        let differs = || Err(format!("at {}: expected {expected}, got {got}", path.join(".")));
        if expected == "{any}" {
            return Ok(());
        }
        match (expected, got) {
            (Value::Object(a), Value::Object(b)) => self.compare_objects(path, a, b),
            (Value::Array(a), Value::Array(b)) => self.compare_arrays(path, a, b),
            (Value::String(a), Value::String(b)) => {
                let equal = self.shape || a == b || (path.iter().any(|p| p == "result") && nearly_equal(a, b));
                if equal { Ok(()) } else { differs() }
            }
            (Value::Number(a), Value::Number(b)) if self.shape || a.as_f64() == b.as_f64() => Ok(()),
            (Value::Bool(a), Value::Bool(b)) if self.shape || a == b => Ok(()),
            (Value::Null, Value::Null) => Ok(()),
            _ => differs(),
        }
    }

    fn compare_objects(
        &self,
        path: &mut Vec<String>,
        a: &Map<String, Value>,
        b: &Map<String, Value>,
    ) -> Result<(), String> {
        // The records of long maps are truncated if only the shape counts. Callers remove maps whose keys differ
        // between systems.
        let keys = |m: &Map<String, Value>| m.keys().cloned().collect::<Vec<_>>();
        if keys(a).iter().collect::<std::collections::BTreeSet<_>>() != keys(b).iter().collect() {
            return Err(format!("keys at {}: expected {:?}, got {:?}", path.join("."), keys(a), keys(b)));
        }
        for (key, expected) in a {
            path.push(key.clone());
            self.compare(path, expected, &b[key])?;
            path.pop();
        }
        Ok(())
    }

    fn compare_arrays(&self, path: &mut Vec<String>, a: &[Value], b: &[Value]) -> Result<(), String> {
        if a.len() != b.len() && !(self.shape && a.is_empty() == b.is_empty()) {
            return Err(format!("at {}: expected {} elements, got {}", path.join("."), a.len(), b.len()));
        }
        for (i, (expected, got)) in a.iter().zip(b).enumerate() {
            path.push(i.to_string());
            self.compare(path, expected, got)?;
            path.pop();
        }
        Ok(())
    }

    /// Finds an equal element for each expected one.
    fn any_order(&self, path: &mut Vec<String>, expected: &Value, got: &Value) -> Result<(), String> {
        let (Some(expected), Some(got)) = (expected.as_array(), got.as_array()) else {
            return self.compare_values(path, expected, got);
        };
        same_length(path, &Value::from(expected.clone()), &Value::from(got.clone()))?;
        let mut left: Vec<&Value> = got.iter().collect();
        let depth = path.len();
        for element in expected {
            let found = left.iter().position(|g| {
                // A failed comparison leaves its path behind.
                path.truncate(depth);
                path.push("*".to_owned());
                self.compare_values(path, element, g).is_ok()
            });
            path.truncate(depth);
            let Some(found) = found else { return Err(format!("at {}: {element} is missing", path.join("."))) };
            left.swap_remove(found);
        }
        Ok(())
    }
}

fn same_length(path: &[String], expected: &Value, got: &Value) -> Result<(), String> {
    let len = |v: &Value| v.as_array().map(Vec::len);
    if len(expected) == len(got) {
        return Ok(());
    }
    Err(format!("at {}: expected {:?} elements, got {:?}", path.join("."), len(expected), len(got)))
}

fn same_characters(path: &[String], expected: &Value, got: &Value) -> Result<(), String> {
    let sorted = |v: &Value| {
        let mut chars: Vec<char> = v.as_str().unwrap_or_default().chars().collect();
        chars.sort_unstable();
        chars
    };
    if sorted(expected) == sorted(got) {
        Ok(())
    } else {
        Err(format!("at {}: expected {expected}, got {got}", path.join(".")))
    }
}

fn nearly_equal(a: &str, b: &str) -> bool {
    let (Ok(x), Ok(y)) = (a.parse::<f64>(), b.parse::<f64>()) else { return false };
    // 0 and -0 are different.
    let is_zero = x == 0.0 && y == 0.0;
    !is_zero && x.is_finite() && y.is_finite() && (x - y).abs() <= LAST_DIGITS * x.abs().max(y.abs())
}
