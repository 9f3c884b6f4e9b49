//! Compares `/api/v1/openapi.yaml` with the routes that a server logs, and with its responses to the file's examples.

use std::collections::BTreeSet;

use anyhow::{Context, Result, bail, ensure};
use e2e::cluster::PATIENCE;
use e2e::narthex::Setup;
use e2e::{api, wait};
use harness::{Client, now_ms, percent};
use serde_json::{Value, json};

use crate::importing::Tool;
use crate::isolation::routes::PAGE;

const FORM: &str = "application/x-www-form-urlencoded";

/// The guard in front of the routers serves these.
const NOT_LOGGED: [&str; 2] = ["/api/v1/push", "/api/v1/status/tenants"];

/// prom-label-proxy passes on every path below these.
const PROXIED: &str = "/federate /api/v1/query /api/v1/query_range /api/v1/query_exemplars /api/v1/series /api/v1/labels \
    /api/v1/rules /api/v1/alerts /api/v1/label";

/// The response does not end, or the server does.
const NOT_SENT: [&str; 3] = ["liveNotifications", "quit", "quitPut"];

/// Their examples name a query that does not run, or a block that is stored already.
const REJECTED: [&str; 5] = ["cancelQuery", "cancelQueryPut", "startUpload", "uploadFile", "finishUpload"];

struct Description {
    root: Value,
    /// Replaces the example of the parameter `block`.
    block: String,
}

#[test]
fn the_description_has_every_route_and_fits_the_answers() -> Result<()> {
    let folder = tempfile::tempdir()?;
    let rules = folder.path().join("rules.yml");
    std::fs::write(&rules, "groups: [{name: g, rules: [{alert: Up, expr: up}, {record: r, expr: typo}]}]")?;
    let mut setup = Setup::narthex(folder.path())?.with_flag("--log.level=debug");
    let job = format!("{{job_name: narthex, static_configs: [{{targets: ['{}']}}]}}", setup.address());
    setup.config = format!(
        "global: {{scrape_interval: 1s, evaluation_interval: 1s}}\nrule_files: [{rules:?}]\nscrape_configs: [{job}]"
    );
    for api in ["admin-api", "backup-api", "block-upload", "lifecycle", "otlp-receiver", "rules-api"] {
        setup.flags.push(format!("--web.enable-{api}"));
    }
    let mut server = setup.start()?;
    let root: Value = serde_saphyr::from_slice(&server.client.get("/api/v1/openapi.yaml")?.success("the file")?.body)?;
    let paths = root["paths"].as_object().context("no paths")?.clone();

    let log = server.process.log();
    let lists = log.lines().filter(|line| line.contains("serving routes")).filter_map(|l| l.split_once(" paths="));
    let served = lists.flat_map(|(_, list)| list.trim_matches('"').split_whitespace()).chain(NOT_LOGGED);
    // The description explains Mimir's prefix once, and the search API only rejects requests.
    let is_api = |path: &&str| !PAGE.contains(path) && !path.starts_with("/prometheus/") && !path.contains("/search/");
    let served = BTreeSet::from_iter(served.filter(is_api).map(|path| path.replace('*', "")));
    let is_proxied = |path: &&String| PROXIED.split_whitespace().any(|parent| path.starts_with(&format!("{parent}/")));
    let below = Vec::from_iter(served.iter().filter(is_proxied));
    ensure!(below == ["/api/v1/label/{name}/values"], "a label proxy does not filter all of {below:?}");
    let described = BTreeSet::from_iter(paths.keys().cloned());
    let differing = Vec::from_iter(served.symmetric_difference(&described));
    ensure!(differing.is_empty(), "the router and services/querier/src/api/openapi.yaml differ in {differing:?}");

    let tool = Tool::new()?;
    std::fs::write(tool.path("old.om"), format!("old 1 {}\n# EOF\n", now_ms() / 1000 - 86_400))?;
    tool.check(&format!("import --url=http://{} --from=old.om", setup.address()), 0, &[])?;
    let blocks = api::get(&mut server.client, "/api/v1/status/tsdb/blocks")?;
    let description = Description { root, block: blocks["blocks"][0]["ulid"].as_str().context("no block")?.to_owned() };
    wait::until("an alert fires", PATIENCE, || Ok((!server.query("ALERTS", now_ms())?.is_empty()).then_some(())))?;

    let mut failures = Vec::new();
    for (path, item) in &paths {
        for method in ["get", "post", "put", "delete"] {
            if path.starts_with("/config/") {
                let namespace = "/config/v1/rules/{namespace}";
                description.check(&mut server.client, namespace, &paths[namespace], "post")?;
            }
            let checked = description.check(&mut server.client, path, item, method);
            failures.extend(checked.err().map(|error| format!("{method} {path}: {error:#}")));
        }
    }
    ensure!(failures.is_empty(), "{}", failures.join("\n"));
    Ok(())
}

impl Description {
    fn resolve<'a>(&'a self, value: &'a Value) -> &'a Value {
        value["$ref"].as_str().map_or(value, |to| self.root.pointer(&to[1..]).expect("references have a target"))
    }

    /// Sends the examples. A method that is not described must be rejected.
    fn check(&self, client: &mut Client, path: &str, item: &Value, method: &str) -> Result<()> {
        let operation = &item[method];
        let id = operation["operationId"].as_str().unwrap_or_default();
        if NOT_SENT.contains(&id) {
            return Ok(());
        }
        let content = operation["requestBody"]["content"].as_object().and_then(|types| types.iter().next());
        let (content_type, content) = content.map_or(("", &Value::Null), |(name, content)| (name.as_str(), content));
        let has_own_parameters = content_type != FORM && !operation.is_null();
        let source = if has_own_parameters { operation } else { item.get("get").unwrap_or(&item["post"]) };
        let parameters = Vec::from_iter(list(&source["parameters"]).map(|parameter| self.resolve(parameter)));
        let (path, query) = self.with_examples(path, &parameters);

        let mut headers = vec![("Content-Type", content_type)];
        let mut target = format!("{path}?{query}");
        let body = match content_type {
            FORM => {
                let fields = parameters.iter().map(|parameter| (text(&parameter["name"]), parameter["schema"].clone()));
                ensure!(content["schema"]["properties"] == Value::from_iter(fields), "the form differs from GET");
                target = path;
                query.into_bytes()
            }
            "application/x-protobuf" => {
                headers.push(("Content-Encoding", "snappy"));
                snap::raw::Encoder::new().compress_vec(b"")?
            }
            _ => content.get("example").map(text).unwrap_or_default().into_bytes(),
        };
        let response = client.request(&method.to_uppercase(), &target, &headers, &body)?;
        let shown = format!("status {}: {}", response.status, response.excerpt());
        let expected = if operation.is_null() {
            let is_unknown = response.status == 404 && NOT_LOGGED.iter().any(|path| target.starts_with(path));
            ensure!(response.status == 405 || is_unknown, "the method is not described: {shown}");
            return Ok(());
        } else if REJECTED.contains(&id) {
            ensure!(response.status / 100 == 4 && response.status != 405, "{shown}");
            &operation["responses"]["default"]
        } else {
            operation["responses"].get(response.status.to_string()).context(shown)?
        };
        let types = &self.resolve(expected)["content"];
        ensure!(!types.is_null() || response.body.is_empty(), "the body is not described");
        match (types.get("application/json"), serde_json::from_slice(&response.body)) {
            (Some(content), Ok(reply)) => self.validate(&content["schema"], &reply),
            (Some(_), Err(error)) if types.get("text/plain").is_none() => Err(error.into()),
            _ => Ok(()),
        }
    }

    /// Returns the path and the query.
    fn with_examples(&self, path: &str, parameters: &[&Value]) -> (String, String) {
        let mut path = path.replace("{block}", &self.block);
        let mut pairs = Vec::new();
        for parameter in parameters {
            let Some(example) = parameter.get("example") else { continue };
            let name = text(&parameter["name"]);
            let value = percent(&text(example.get(0).unwrap_or(example)));
            if parameter["in"] == "path" {
                path = path.replace(&format!("{{{name}}}"), &value.replace("%2F", "/"));
            } else {
                pairs.push(format!("{}={value}", percent(&name)));
            }
        }
        (path, pairs.join("&"))
    }

    /// Knows the keywords that the file uses. Unlike in JSON Schema, an object with `properties` may have other members
    /// only with `additionalProperties`, so that a new member fails the test.
    fn validate(&self, schema: &Value, value: &Value) -> Result<()> {
        let mut schema = self.resolve(schema).clone();
        for base in list(&schema["allOf"].take()) {
            for (name, member) in self.resolve(base)["properties"].as_object().into_iter().flatten() {
                schema["properties"][name] = member.clone();
            }
        }
        let fitting = list(&schema["oneOf"]).filter(|choice| self.validate(choice, value).is_ok()).count();
        ensure!(schema["oneOf"].is_null() || fitting == 1, "{fitting} choices fit {value}");
        ensure!(schema["enum"].is_null() || list(&schema["enum"]).any(|one| one == value), "{value} is not listed");
        let types: &[&str] = match value {
            Value::Null => &["null"],
            Value::Bool(_) => &["boolean"],
            Value::Number(number) if number.is_f64() => &["number"],
            Value::Number(_) => &["number", "integer"],
            Value::String(_) => &["string"],
            Value::Array(_) => &["array"],
            Value::Object(_) => &["object"],
        };
        let allowed = &schema["type"];
        let is_allowed = |name: &&str| allowed == name || list(allowed).any(|one| one == name);
        ensure!(allowed.is_null() || types.iter().any(is_allowed), "{value} is no {allowed}");
        for (index, item) in list(value).enumerate() {
            self.validate(schema["prefixItems"].get(index).unwrap_or(&schema["items"]), item)?;
        }
        let Some(members) = value.as_object() else { return Ok(()) };
        if let Some(name) = list(&schema["required"]).find(|name| !members.contains_key(&text(name))) {
            bail!("{name} is missing");
        }
        let others = schema.get("additionalProperties").cloned().unwrap_or(json!(schema["properties"].is_null()));
        for (name, member) in members {
            match schema["properties"].get(name).unwrap_or(&others) {
                Value::Bool(is_allowed) => ensure!(*is_allowed, "{name} is not described"),
                described => self.validate(described, member).with_context(|| name.clone())?,
            }
        }
        Ok(())
    }
}

/// Nothing if the value is no array.
fn list(value: &Value) -> impl Iterator<Item = &Value> {
    value.as_array().into_iter().flatten()
}

/// A string without its quotes, and other values as JSON.
fn text(value: &Value) -> String {
    value.as_str().map_or_else(|| value.to_string(), str::to_owned)
}
