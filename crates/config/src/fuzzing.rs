//! Entry points for fuzzing. They must return for any input. A valid configuration must be valid again after it was
//! printed.

use crate::glob::{GlobPattern, expand};
use crate::url::Url;
use crate::{ByteSize, Defaults, TargetFormat};

/// Loads the input as a main configuration file.
pub fn fuzz_prometheus_yml(bytes: &[u8]) {
    let Ok(text) = str::from_utf8(bytes) else { return };
    if let Ok(config) = crate::parse(text, "/etc/prometheus", &Defaults::default(), &|_| None) {
        assert!(config.to_yaml().ends_with('\n'), "a document ends with a line");
    }
}

/// Loads the input as a rule file, with all expressions and templates accepted.
pub fn fuzz_rules(bytes: &[u8]) {
    let Ok(text) = str::from_utf8(bytes) else { return };
    let checks = crate::RuleChecks {
        names: crate::NameValidation::Utf8,
        unknown_keys: crate::UnknownKeys::Reject,
        expression: &|_| Ok(()),
        template: &|_, _| Ok(()),
    };
    match crate::parse_rules("r.yml", text, &checks) {
        Ok(file) => assert!(file.groups.iter().all(|group| !group.name.is_empty()), "a group has a name"),
        Err(errors) => assert!(!errors.is_empty(), "a refusal says why"),
    }
}

/// Parses the input as target groups, in both formats.
pub fn fuzz_target_groups(bytes: &[u8]) {
    let Ok(text) = str::from_utf8(bytes) else { return };
    for format in [TargetFormat::Json, TargetFormat::Yaml] {
        if let Ok(groups) = crate::parse_target_groups(text, format) {
            assert!(groups.iter().all(|g| !g.labels.contains_key("")), "label names are not empty");
        }
    }
}

/// Parses the input as a file of endpoints.
pub fn fuzz_endpoints(bytes: &[u8]) {
    let Ok(text) = str::from_utf8(bytes) else { return };
    if let Ok(entries) = crate::parse_endpoints(text, "/etc/narthex") {
        assert!(entries.iter().all(|entry| entry.scheme.starts_with("http")), "an endpoint has a scheme");
    }
}

/// Parses the input as a tenants file, and as its own successor.
pub fn fuzz_tenants(bytes: &[u8]) {
    let Ok(text) = str::from_utf8(bytes) else { return };
    if let Ok(file) = crate::tenants::parse_tenants(text, "/etc/narthex") {
        assert!(file.tenants.contains_key(&model::TenantId::anonymous()), "a file has the default tenant");
        assert!(crate::tenants::parse_next_tenants(text, "/etc/narthex", &file).is_ok(), "a file may follow itself");
    }
}

/// Parses the input as a web configuration.
pub fn fuzz_web(bytes: &[u8]) {
    let Ok(text) = str::from_utf8(bytes) else { return };
    if let Ok(web) = crate::parse_web(text, "/etc/narthex") {
        assert!(web.rate_limit.is_none_or(|limit| limit.interval_ns != 0), "no limit is none");
    }
}

/// Parses the input as an object store configuration, and as a list of foreign buckets.
pub fn fuzz_object_store(bytes: &[u8]) {
    let Ok(text) = str::from_utf8(bytes) else { return };
    if let Ok(store) = crate::parse_object_store(text) {
        assert!(!store.prefix.starts_with('/'), "a prefix has no slash at its ends");
    }
    for bucket in crate::foreign_buckets::parse_foreign_buckets(text).unwrap_or_default() {
        assert!(bucket.tenants.iter().all(|tenant| !tenant.source.contains('/')), "a tenant is one folder");
    }
}

/// Parses each line of the input as URL, size and file name pattern.
pub fn fuzz_values(bytes: &[u8]) {
    let Ok(text) = str::from_utf8(bytes) else { return };
    for line in text.lines().take(64) {
        if let Ok(url) = Url::parse(line) {
            let printed = url.reveal();
            let again = Url::parse(&printed).map(|url| url.reveal());
            assert_eq!(again.as_ref(), Ok(&printed), "{line:?}");
        }
        // As in Go, negative sizes have a sign in each part and cannot be parsed. Sizes beyond 53 bits are not exact as
        // floats.
        if let Some(size) = ByteSize::parse(line).ok().filter(|size| (0..1 << 53).contains(&size.0)) {
            assert_eq!(ByteSize::parse(&size.to_string()), Ok(size), "{line:?}");
        }
        let names = |_: &str| vec!["a".to_owned(), "aab.yml".to_owned(), "\u{e9}*[".to_owned()];
        let found = expand(line, &names, &|file| file.len() % 2 == 0);
        if GlobPattern::parse(line).is_err() {
            assert!(found.is_err(), "{line:?}");
        }
    }
}

/// Expands the variables of the input.
pub fn fuzz_variables(bytes: &[u8]) {
    let Ok(text) = str::from_utf8(bytes) else { return };
    let escaped = text.replace("%{", "%%{");
    assert_eq!(crate::variables::expand(&escaped, &|_| None).as_deref(), Ok(text), "an escaped text has no variable");
    let with = |value: &str| crate::variables::expand(text, &|name| (name != "UNSET").then(|| value.to_owned()));
    if !text.contains('\0') {
        let value = "{A}%{A}%%{%";
        assert_eq!(with(value), with("\0").map(|marked| marked.replace('\0', value)), "a value is not expanded");
    }
}
