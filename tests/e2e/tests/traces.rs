//! A cluster sends its spans to a collector.

use anyhow::{Result, ensure};
use e2e::cluster::{Cluster, PATIENCE};
use e2e::process::{self, Process, Signal};
use e2e::write::{self, Series};
use e2e::{peer, wait};
use harness::{Client, free_address, now_ms};
use serde_json::Value;

const CALLER: &str = "00000000000000aa";

/// Whether a line of descendants of the span `parent` has titles that begin like these.
fn has_chain(spans: &[Value], trace: &str, parent: &str, titles: &[&str]) -> bool {
    let Some((title, rest)) = titles.split_first() else { return true };
    spans.iter().any(|span| {
        let text = |name: &str| span[name].as_str().unwrap_or_default();
        let is_child = text("parent") == parent && text("trace").starts_with(trace);
        is_child && text("title").starts_with(title) && has_chain(spans, text("trace"), text("id"), rest)
    })
}

#[test]
fn a_write_and_a_query_continue_their_traces_across_nodes_without_secrets() -> Result<()> {
    let Some(python) = peer::find("OPENTELEMETRY_PYTHON")? else { return Ok(()) };
    let folder = tempfile::tempdir()?;
    let address = free_address()?;
    let mut command = process::command(&python);
    command.args(["-c", include_str!("traces/collector.py"), &address]);
    let mut collector = Process::start(command, &folder.path().join("spans"))?;
    collector.until_ready(&address, "/", PATIENCE)?;
    let mut cluster = Cluster::with_replication_factor(folder.path(), 2)?;
    cluster.config = format!(
        "tracing: {{endpoint: '{address}', client_type: http, insecure: true, sampling_fraction: 1, compression: gzip, \
         timeout: 1h, headers: {{key: secret}}}}"
    );
    cluster.add("store", "z1")?;
    cluster.start_all()?;

    let client = |digit: &str, flags: &str| {
        let parent = format!("00-{}-{CALLER}-{flags}", digit.repeat(32));
        let client = Client::new(cluster.http("querier-1"), PATIENCE);
        client.with_header("traceparent", &parent).with_header("Authorization", "Bearer secret")
    };
    wait::until_ok("the store", PATIENCE, || client("3", "00").get("/api/v1/labels")?.success("labels"))?;
    cluster.get("querier-1", "/api/v1/label/secret/values")?.success("values")?;
    let series = [Series::new("secret", &[]).with_sample(now_ms(), 1.0)];
    // The traced write shares its calls with others.
    for round in [["00"; 4], ["00", "00", "01", "00"]] {
        std::thread::scope(|scope| {
            let writes = round.map(|flags| scope.spawn(|| write::push(&mut client("1", flags), &series)));
            writes.into_iter().try_for_each(|write| write.join().unwrap())
        })?;
    }
    client("2", "01").get("/api/v1/query?query=secret")?.success("query")?;

    let call = "querier-1 SPAN_KIND_CLIENT /narthex.v1.";
    let query = "querier-1 SPAN_KIND_SERVER /api/v1/query";
    for (trace, parent, titles) in [
        ("1111", CALLER, &["querier-1 SPAN_KIND_SERVER /api/v1/write", call, "ingester-2 SPAN_KIND_SERVER"][..]),
        ("2222", CALLER, &[query, call, "ingester-"]),
        ("2222", CALLER, &[query, "querier-1 SPAN_KIND_INTERNAL evaluation"]),
        ("", "", &["querier-1 SPAN_KIND_SERVER /api/v1/label", call, "ingester-"]),
    ] {
        wait::until_ok(&format!("{titles:?}"), PATIENCE, || {
            let log = collector.log();
            let spans = Vec::from_iter(log.lines().filter_map(|line| serde_json::from_str::<Value>(line).ok()));
            ensure!(has_chain(&spans, trace, parent, titles), "{log}");
            Ok(())
        })?;
    }
    for unwanted in ["secret", "/api/v1/labels", "/-/ready", "Heartbeat", "Traceback"] {
        ensure!(!collector.log().contains(unwanted), "{unwanted}: {}", collector.log());
    }

    collector.signal(Signal::Stop)?;
    cluster.until_number("querier-1", "secret", 1.0)?;
    cluster.stop("querier-1")
}
