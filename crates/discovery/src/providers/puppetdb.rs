//! `puppetdb_sd_configs`: resources that a query of PuppetDB's API v4 returns.

use config::discovery::PuppetDb;
use model::Labels;
use serde_json::{Value, json};

use super::fields::{Meta, entries, text};
use super::refresh::{Refresh, Result, post};
use crate::query::with_path;

/// Parameters below a longer name get no labels. Protects memory, because each label repeats that name.
const PREFIX_BYTES_MAX: usize = 256;

pub(super) async fn resources(refresh: &Refresh<'_>, config: &PuppetDb) -> Result {
    let url = with_path(&config.url, "pdb/query/v4");
    for resource in &refresh.array(&post(&url, &json!({"query": config.query}))?).await? {
        let mut meta = Meta::new("puppetdb");
        meta.set("query", &config.query);
        meta.copy(
            resource,
            &[
                ("certname", "/certname"),
                ("resource", "/resource"),
                ("type", "/type"),
                ("title", "/title"),
                ("file", "/file"),
                ("environment", "/environment"),
            ],
        );
        meta.set("exported", resource["exported"] == true);
        meta.set_list("tags", &resource["tags"]);
        if config.include_parameters {
            add_parameters(&mut meta, "parameter", &resource["parameters"]);
        }
        refresh.add(meta, refresh.address(text(&resource["certname"])))?;
    }
    Ok(())
}

/// Reads a body as parameters, for fuzzing.
pub(crate) fn parameters_in(body: &[u8]) -> Labels {
    let mut meta = Meta::new("puppetdb");
    add_parameters(&mut meta, "parameter", &serde_json::from_slice(body).unwrap_or_default());
    meta.build()
}

fn add_parameters(meta: &mut Meta, prefix: &str, parameters: &Value) {
    for (name, value) in entries(parameters) {
        let name = format!("{prefix}_{name}");
        match value {
            Value::Object(_) if name.len() <= PREFIX_BYTES_MAX => add_parameters(meta, &name, value),
            Value::Array(items) => meta.set(&name, Vec::from_iter(items.iter().map(printed)).join(",")),
            _ => meta.set(&name, printed(value)),
        }
    }
}

/// Go reads each number as a float.
fn printed(value: &Value) -> String {
    match value {
        Value::Bool(value) => value.to_string(),
        Value::Number(number) => {
            let mut out = Vec::new();
            exposition::format_float(&mut out, number.as_f64().unwrap_or_default());
            String::from_utf8_lossy(&out).into_owned()
        }
        _ => text(value).to_owned(),
    }
}
