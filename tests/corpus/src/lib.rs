//! All decoders of Narthex as fuzz targets.
//!
//! The targets in `fuzz/` and the test in this crate use the same table, so they cannot differ. `fuzz/README.md` lists
//! which data each target decodes. A target panics if an invariant is violated, and must return for any other input.

mod write;

/// Decodes any bytes.
pub type Run = fn(&[u8]);

/// All targets with their names.
pub const TARGETS: &[(&str, Run)] = &[
    ("alerter_log", rule_runner::fuzzing::fuzz_alert_log),
    ("batch", batch::fuzzing::fuzz_batch),
    ("batch_compact", batch::fuzzing::fuzz_compact),
    ("block_files", block::fuzzing::fuzz_files),
    ("block_header", block::fuzzing::fuzz_header),
    ("block_meta", block::fuzzing::fuzz_meta),
    ("block_pieces", block::fuzzing::fuzz_pieces),
    ("block_skeletons", block::fuzzing::fuzz_skeletons),
    ("bucket_manifest", bucket::fuzzing::fuzz_manifest),
    ("bucket_partitions", bucket::fuzzing::fuzz_partitions),
    ("bucket_retention", bucket::fuzzing::fuzz_retention),
    ("chunkenc_histograms", chunkenc::fuzzing::fuzz_histograms),
    ("chunkenc_packed", chunkenc::fuzzing::fuzz_packed),
    ("chunkenc_skeleton", chunkenc::fuzzing::fuzz_skeleton),
    ("chunkenc_xor", chunkenc::fuzzing::fuzz_xor),
    ("chunkenc_xor2", chunkenc::fuzzing::fuzz_xor2),
    ("cloud_login_keys", cloud_login::fuzzing::fuzz_key_file),
    ("cluster_command", cluster::fuzzing::fuzz_command),
    ("cluster_group", cluster::fuzzing::fuzz_group),
    ("cluster_state", cluster::fuzzing::fuzz_snapshot),
    ("compare_input", compare::fuzzing::fuzz_input),
    ("config_endpoints", config::fuzzing::fuzz_endpoints),
    ("config_object_store", config::fuzzing::fuzz_object_store),
    ("config_prometheus", config::fuzzing::fuzz_prometheus_yml),
    ("config_rules", config::fuzzing::fuzz_rules),
    ("config_target_groups", config::fuzzing::fuzz_target_groups),
    ("config_tenants", config::fuzzing::fuzz_tenants),
    ("config_values", config::fuzzing::fuzz_values),
    ("config_variables", config::fuzzing::fuzz_variables),
    ("config_web", config::fuzzing::fuzz_web),
    ("discovery_dns", discovery::fuzzing::fuzz_dns),
    ("discovery_file", discovery::fuzzing::fuzz_file),
    ("discovery_http", discovery::fuzzing::fuzz_http_response),
    ("discovery_kubernetes", discovery::fuzzing::fuzz_kubernetes),
    ("discovery_servers", discovery::fuzzing::fuzz_server_responses),
    ("discovery_xml", discovery::fuzzing::fuzz_xml),
    ("discovery_zookeeper", discovery::fuzzing::fuzz_zookeeper),
    ("distributor_write", write::request),
    ("exposition_cache", exposition::fuzzing::fuzz_cached_bodies),
    ("exposition_conversion", exposition::fuzzing::fuzz_conversion),
    ("exposition_headers", exposition::fuzzing::fuzz_headers),
    ("exposition_messages", exposition::fuzzing::fuzz_messages),
    ("exposition_number", exposition::fuzzing::fuzz_number),
    ("exposition_body", exposition::fuzzing::fuzz_parser),
    ("grpc_answers", grpc::fuzzing::fuzz_responses),
    ("grpc_messages", grpc::fuzzing::fuzz_messages),
    ("grpc_questions", grpc::fuzzing::fuzz_requests),
    ("head_chunk_file", head::fuzzing::fuzz_chunk_file),
    ("head_snapshot", head::fuzzing::fuzz_snapshot),
    ("httpclient_body", httpclient::fuzzing::fuzz_body),
    ("httpclient_location", httpclient::fuzzing::fuzz_location),
    ("httpclient_socks", httpclient::fuzzing::fuzz_socks),
    ("ingester_change", ingester::fuzzing::fuzz_change),
    ("ingester_control", ingester::fuzzing::fuzz_control),
    ("ingester_ended_series", ingester::fuzzing::fuzz_ended_series),
    ("ingester_replay", ingester::fuzzing::fuzz_replay),
    ("membership_map_file", membership::fuzzing::fuzz_map_file),
    ("membership_report", membership::fuzzing::fuzz_report),
    ("model_duration", model::fuzzing::fuzz_duration),
    ("model_labels", model::fuzzing::fuzz_labels),
    ("otlp_json", otlp::fuzzing::fuzz_json),
    ("otlp_message", otlp::fuzzing::fuzz_message),
    ("parquet_page", block::fuzzing::fuzz_page),
    ("promql_duration", promql::fuzzing::fuzz_durations),
    ("promql_expr", promql::fuzzing::fuzz_expr),
    ("promql_number", promql::fuzzing::fuzz_numbers),
    ("promql_query", promql_engine::fuzzing::fuzz_query),
    ("promql_script", promql_engine::fuzzing::fuzz_script),
    ("promql_selector", promql::fuzzing::fuzz_selector),
    ("promql_series_desc", promql::fuzzing::fuzz_series_desc),
    ("promql_task", promql_engine::fuzzing::fuzz_task),
    ("proto_messages", proto::fuzzing::fuzz_messages),
    ("querier_parameters", querier::fuzzing::fuzz_form),
    ("raft_message", raft::fuzzing::fuzz_message),
    ("raft_record", raft::fuzzing::fuzz_record),
    ("read_remote", read_protocol::fuzzing::fuzz_remote_read),
    ("read_store_api", read_protocol::fuzzing::fuzz_store_api),
    ("regexp", regexp::fuzzing::fuzz_regexp),
    ("relabel", relabel::fuzzing::fuzz_relabel),
    ("remotewrite_body", remote_write::fuzzing::fuzz_body),
    ("remotewrite_request", remote_write::fuzzing::fuzz_write_request),
    ("remotewrite_v2_request", remote_write::fuzzing::fuzz_v2_request),
    ("rules_changes", rules::fuzzing::fuzz_alert_changes),
    ("scraper_messages", scraper::fuzzing::fuzz_messages),
    ("scraper_bodies", scraper::fuzzing::fuzz_bodies),
    ("scraper_targets", scraper::fuzzing::fuzz_targets),
    ("server_certificate", server::fuzzing::fuzz_certificate),
    ("server_request_lines", server::fuzzing::fuzz_request_lines),
    ("takeover_chunk_file", prometheus_import::fuzzing::fuzz_chunk_file),
    ("takeover_log", prometheus_import::fuzzing::fuzz_log),
    ("target_status_answer", target_status::fuzzing::fuzz_response),
    ("target_status_question", target_status::fuzzing::fuzz_request),
    ("template", template::fuzzing::fuzz_template),
    ("usage_exchange", usage::fuzzing::fuzz_exchange),
    ("wal_segments", wal::fuzzing::fuzz_segments),
];

/// Returns the target with this name. In a `const`, an unknown name fails to compile, and only the crates of the target
/// are linked.
pub const fn target(name: &str) -> Run {
    let mut i = 0;
    while i < TARGETS.len() {
        if same(TARGETS[i].0.as_bytes(), name.as_bytes()) {
            return TARGETS[i].1;
        }
        i += 1;
    }
    panic!("no target of this name is in the table")
}

const fn same(a: &[u8], b: &[u8]) -> bool {
    let mut i = 0;
    while i < a.len() && i < b.len() {
        if a[i] != b[i] {
            return false;
        }
        i += 1;
    }
    a.len() == b.len()
}
