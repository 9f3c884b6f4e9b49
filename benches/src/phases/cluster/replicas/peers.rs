//! Starts the clusters of VictoriaMetrics and Thanos. Their processes get the names of Narthex' roles.

use std::path::Path;

use anyhow::Result;
use harness::free_address;
use rig::cluster::PATIENCE;
use rig::node::Node;
use rig::process;

use super::Subject;
use crate::phases::Bench;
use crate::phases::cluster::processes::Processes;
use crate::system::System;

const REPLICAS: usize = 3;

pub(super) fn start_victoria(bench: &Bench, system: &System) -> Result<Subject> {
    let mut processes = Processes::new(bench, system, 0)?;
    let mut start = |role, binary: &str, flags: &dyn Fn(&Node) -> String| {
        let flags = |node: &Node| format!("-httpListenAddr={} -loggerLevel=WARN {}", node.http, flags(node));
        start(&mut processes, role, &system.binary.with_file_name(binary), "/health", flags)
    };
    let mut for_writes = Vec::new();
    let mut for_queries = Vec::new();
    for _ in 0..REPLICAS {
        let select = free_address()?;
        let storage = start("ingester", "vmstorage", &|node| {
            let addresses = format!("-vminsertAddr={} -vmselectAddr={select}", node.grpc);
            format!("{addresses} -storageDataPath=data -dedup.minScrapeInterval=1ms")
        })?;
        for_writes.push(storage.grpc);
        for_queries.push(select);
    }
    let nodes = |addresses: &[String]| format!("-replicationFactor={REPLICAS} -storageNode={}", addresses.join(","));
    let insert = start("distributor", "vminsert", &|_| nodes(&for_writes))?;
    let reading = "-dedup.minScrapeInterval=1ms -search.latencyOffset=1s -cacheDataPath=data";
    start("querier", "vmselect", &|_| format!("{} {reading}", nodes(&for_queries)))?;
    Ok(Subject {
        processes,
        write_address: insert.http,
        write_path: "/insert/0/prometheus/api/v1/write",
        query_prefix: "/select/0/prometheus",
        flush_path: Some("/internal/force_flush"),
    })
}

pub(super) fn start_thanos(bench: &Bench, system: &System) -> Result<Subject> {
    let mut processes = Processes::new(bench, system, 0)?;
    let mut start = |role, command: &str, flags: &str| {
        let flags = |node: &Node| {
            format!("{command} --http-address={} --grpc-address={} --log.level=warn {flags}", node.http, node.grpc)
        };
        start(&mut processes, role, &system.binary, "/-/ready", flags)
    };
    let receive = |replica: usize, address: &str| -> Result<String> {
        let addresses = format!("--remote-write.address={address} --receive.capnproto-address={}", free_address()?);
        Ok(format!(r#"{addresses} --tsdb.path=data --label=replica="{replica}""#))
    };
    let mut endpoints = Vec::new();
    for replica in 1..=REPLICAS {
        endpoints.push(start("ingester", "receive", &receive(replica, &free_address()?)?)?.grpc);
    }
    let write_address = free_address()?;
    let ring = serde_json::json!([{ "endpoints": endpoints }]);
    let routing = format!(
        "--receive.replication-factor={REPLICAS} --receive.hashrings-algorithm=ketama --receive.hashrings={ring}"
    );
    start("distributor", "receive", &format!("{} {routing}", receive(0, &write_address)?))?;
    let reading = "--query.replica-label=replica --query.replica-label=tenant_id --query.promql-engine=thanos";
    start("querier", "query", &format!("{reading} --endpoint={}", endpoints.join(" --endpoint=")))?;
    Ok(Subject { processes, write_address, write_path: "/api/v1/receive", query_prefix: "", flush_path: None })
}

/// Starts a process in the folder of its node, and waits until it is ready. Spaces separate its arguments.
fn start(
    processes: &mut Processes,
    role: &'static str,
    binary: &Path,
    ready_path: &str,
    arguments: impl FnOnce(&Node) -> String,
) -> Result<Node> {
    let cluster = &mut processes.cluster;
    let name = cluster.add(role, "")?;
    let node = cluster.node(&name).clone();
    let mut command = process::command(&std::path::absolute(binary)?);
    command.args(arguments(&node).split(' ')).current_dir(node.data.with_file_name(""));
    cluster.launch_command(&name, command)?;
    cluster.process(&name)?.until_ready(&node.http, ready_path, PATIENCE)?;
    Ok(node)
}
