//! Entry points for fuzzing: decode files and HTTP responses with target groups.

use config::TargetFormat;

use crate::{DiscoveredGroup, azure, consul, dns, docker, ec2, eureka, file, gce, http, kubernetes, monitors, nomad};

/// The first line of the input is the content type, the rest the body of the response.
pub fn fuzz_http_response(bytes: &[u8]) {
    let mut parts = bytes.splitn(2, |b| *b == b'\n');
    let content_type = String::from_utf8_lossy(parts.next().unwrap_or_default());
    if !http::is_json(&content_type) {
        return;
    }
    if let Ok(groups) = http::groups_in("http://sd:1/x", parts.next().unwrap_or_default().to_vec()) {
        check("http://sd:1/x", "__meta_url", &groups);
    }
}

/// Decodes the input as a file, in both formats.
pub fn fuzz_file(bytes: &[u8]) {
    let Ok(text) = str::from_utf8(bytes) else { return };
    for format in [TargetFormat::Json, TargetFormat::Yaml] {
        if let Ok(groups) = file::groups_in("/sd/a.yml", text, format) {
            check("/sd/a.yml", "__meta_filepath", &groups);
        }
    }
}

/// A list of Kubernetes objects, and the same bytes as events of a watch and as a monitoring object.
pub fn fuzz_kubernetes(bytes: &[u8]) {
    let whole = kubernetes::targets_in(bytes, bytes.len().max(1));
    assert_eq!(whole, kubernetes::targets_in(bytes, 7), "however the list is split");
    kubernetes::lines_in(bytes);
    monitors::read(bytes);
}

/// Parses the input as responses of service registries, Docker and the clouds.
pub fn fuzz_server_responses(bytes: &[u8]) {
    consul::parses(bytes);
    ec2::read(bytes);
    crate::providers::puppetdb::parameters_in(bytes);
    azure::read(bytes);
    let of_eureka = eureka::targets_in(bytes).unwrap_or_default();
    for target in [docker::targets_in(bytes), gce::targets_in(bytes), nomad::targets_in(bytes), of_eureka].concat() {
        assert!(target.get("__address__").is_some(), "{target}");
    }
}

/// A response of RDS, ElastiCache or Uyuni.
pub fn fuzz_xml(bytes: &[u8]) {
    if let Ok(tree) = crate::providers::xml::parse(bytes) {
        drop(crate::providers::xml_rpc::result("fuzz", &tree));
    }
}

/// A reply of ZooKeeper, and the same bytes as the data of a znode.
pub fn fuzz_zookeeper(bytes: &[u8]) {
    for target in crate::zookeeper::targets_in(bytes) {
        assert!(target.get("__address__").is_some(), "{target}");
    }
}

/// A DNS message. Names end with a dot.
pub fn fuzz_dns(bytes: &[u8]) {
    for record in dns::records_in(bytes) {
        let is_name = record.name().is_none_or(|name| name.ends_with('.'));
        assert!(is_name, "{record:?}");
    }
}

fn check(origin: &str, label: &str, groups: &[DiscoveredGroup]) {
    for (i, group) in groups.iter().enumerate() {
        assert_eq!(group.source, format!("{origin}:{i}"));
        assert_eq!(group.labels.get(label).map(String::as_str), Some(origin));
    }
}
