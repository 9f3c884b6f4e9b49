//! With tenants, only an operator may read the status of a node, or reload it.

pub const TOKEN: &str = "operator";

/// The key of a tenants file that makes [`TOKEN`] an operator's. The clients of servers and clusters with such a file send it.
pub const ENTRY: &str = "operator_tokens: [{name: operator, rights: [read, write, rules, admin, upload, backup], \
    sha256: 06e55b633481f7bb072957eabcf110c972e86691c3cfedabe088024bffe42f23}]";

/// [`TOKEN`], if the tenants file that these flags name has it.
pub fn token_for<'a>(flags: impl IntoIterator<Item = &'a String>) -> Option<&'static str> {
    let file = flags.into_iter().find_map(|flag| flag.strip_prefix("--tenants.file="))?;
    std::fs::read_to_string(file).ok()?.contains("operator_tokens").then_some(TOKEN)
}

/// The value of `operator_tokens`, for a file in JSON.
pub fn tokens() -> serde_json::Value {
    let sha256 = ENTRY.rsplit(' ').next().unwrap_or_default().trim_end_matches(['}', ']']);
    serde_json::json!([{ "name": TOKEN, "sha256": sha256, "rights": ["read", "write", "rules", "admin", "upload", "backup"] }])
}
