//! Stored rule groups, with their alerts and recorded series.

use serde_json::{Value, json};

use super::forms::{FORM, many_patterns};
use super::{Input, Request, Shape, list};

/// The `rules` of each group, as YAML.
const GROUPS: [Shape<Vec<String>>; 9] = [
    ("many groups", |n| vec![record("one"); 10 * n]),
    ("many rules", |n| vec![format!("[&r {{alert: A, expr: one}}{}]", ",*r".repeat(100 * n))]),
    ("nested lists", |n| vec!["[".repeat(5000 * n)]),
    ("groups of long expressions", |n| vec![record(&format!("one{{{}}}", "a='',".repeat(10_000))); 2 * n]),
    ("groups with patterns", |n| Vec::from_iter((0..n).map(|i| record(&many_patterns(1, 100 * n + i))))),
    ("long annotations", |n| vec![alert("m", json!({"a": format!("{{{{ printf \"%{}d\" 1 }}}}", 10_000 * n)}))]),
    ("many annotations", |n| vec![alert("m", Value::from_iter((0..20 * n).map(|i| (format!("a{i}"), "a"))))]),
    ("templates that loop", |n| vec![alert("m", json!({"a": format!("{{{{ range {} }}}}{{{{ end }}}}", 50 * n)}))]),
    ("long templates", |n| vec![alert("one", json!({"a": list(1000 * n, "", |_| "{{1}}".to_owned())})); 6]),
];

pub(super) fn groups(path: &str) -> Vec<Input> {
    let input = |(name, groups): Shape<Vec<String>>| {
        let path = path.to_owned();
        let requests = move |n| {
            let group = |(i, rules)| format!("name: {name} {i}\ninterval: 1s\nrules: {rules}\n");
            let posts =
                groups(n).into_iter().enumerate().map(|one| Request::post(&path, "application/yaml", group(one)));
            let evaluated = Request::get("/api/v1/rules?exclude_alerts=1").repeated_while("\"health\":\"unknown\"");
            posts.chain([evaluated, Request::get("/config/v1/rules")]).collect()
        };
        Input::many(name, requests).stored("/api/v1/alerts")
    };
    GROUPS.map(input).into()
}

/// The first group of each shape, for the last seconds.
pub(super) fn previews(path: &str) -> Vec<Input> {
    let input = |(name, groups): Shape<Vec<String>>| {
        let path = path.to_owned();
        Input::one(name, move |n| {
            let group = harness::percent(&format!("name: g\ninterval: 1s\nrules: {}\n", groups(n)[0]));
            Request::post(&path, FORM, format!("start={}&group={group}", harness::now_ms() / 1000 - 2))
        })
    };
    GROUPS.map(input).into()
}

fn record(expr: &str) -> String {
    json!([{"record": "r", "expr": expr}]).to_string()
}

fn alert(expr: &str, annotations: Value) -> String {
    json!([{"alert": "A", "expr": expr, "annotations": annotations}]).to_string()
}
