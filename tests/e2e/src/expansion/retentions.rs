//! Previews of a retention.

use serde_json::{Value, json};

use super::{Input, Request, Shape, list};

pub(super) fn previews(path: &str) -> Vec<Input> {
    const SELECTORS: [Shape<Vec<String>>; 4] = [
        ("many entries", |n| vec!["one".to_owned(); 700 * n]),
        ("many matchers", |n| vec![format!("one{{{}}}", list(1000 * n, ",", |_| "a=''".to_owned()))]),
        ("a pattern of many words", |n| vec![format!("one{{a=~'{}'}}", list(600 * n, "|", |i| format!("pod-{i}")))]),
        ("many patterns", |n| Vec::from_iter((0..20 * n).map(|i| format!(r"one{{a!~`\pL{{10}}{i}`}}")))),
    ];
    let input = |(name, selectors): Shape<Vec<String>>| {
        let path = path.to_owned();
        Input::one(name, move |n| {
            let entries: Value = selectors(n).iter().map(|text| json!({"match": text, "retention_ms": 0})).collect();
            let body = json!({"tenant": "anonymous", "retention_by_series": entries});
            Request::post(&path, "application/json", body.to_string()).by_operator()
        })
    };
    SELECTORS.map(input).into()
}
