//! The OpenTelemetry SDK for Python sends the metrics of `deploy/sample/shop.py`, and curl calls the port of gRPC.

use std::path::Path;

use anyhow::{Result, ensure};
use e2e::cluster::{Cluster, PATIENCE};
use e2e::compare::{self, Order};
use e2e::histogram::{Buckets, Hint, Histogram};
use e2e::narthex::Setup;
use e2e::write::{self, Series};
use e2e::{api, peer, process, wait};
use harness::protobuf::{put_bytes, put_double};
use harness::{free_address, now_ms};

const RECEIVER: &str = "--web.enable-otlp-receiver";
const EXPONENTIAL: (&str, &str) =
    ("OTEL_EXPORTER_OTLP_METRICS_DEFAULT_HISTOGRAM_AGGREGATION", "base2_exponential_bucket_histogram");

/// Takes 20 orders, 5 of them by invoice, whose checkouts take 13.75 s. Returns what the SDK has logged.
fn run_shop(python: &Path, base_url: &str, instance: &str, variables: &[(&str, &str)]) -> Result<String> {
    let mut command = process::command(python);
    command.args(["-c", include_str!("../../../deploy/sample/shop.py"), "20"]).env_clear();
    command.envs([("OTEL_EXPORTER_OTLP_ENDPOINT", base_url), ("OTEL_EXPORTER_OTLP_TIMEOUT", "120")]);
    command.env("OTEL_RESOURCE_ATTRIBUTES", format!("service.name=shop,service.instance.id={instance},team.name=a"));
    let output = command.envs(variables.iter().copied()).output()?;
    let log = String::from_utf8_lossy(&output.stderr).into_owned();
    ensure!(output.status.success(), "{}: {log}", output.status);
    Ok(log)
}

#[test]
fn the_sdk_writes_to_one_process_whose_translation_is_reloaded_and_histograms_are_federated() -> Result<()> {
    let Some(python) = peer::find("OPENTELEMETRY_PYTHON")? else { return Ok(()) };
    let folder = tempfile::tempdir()?;
    let setup = Setup::narthex(&folder.path().join("a"))?.with_flag(RECEIVER).with_flag("--web.enable-lifecycle");
    let mut server = setup.start()?;
    let address = setup.address();
    run_shop(&python, &format!("http://{address}/api/v1/otlp"), "1", &[])?;
    setup.with_config("otlp: {promote_resource_attributes: [team.name]}").write_config()?;
    server.client.post_form("/-/reload", &[])?.success("reload")?;
    let variables = [EXPONENTIAL, ("OTEL_EXPORTER_OTLP_COMPRESSION", "gzip")];
    run_shop(&python, &format!("http://{address}/otlp"), "2", &variables)?;
    for (query, expected) in [
        (r#"shop_orders_total{job="shop", instance="1", payment_method="invoice", team_name=""}"#, 5.0),
        (r#"sum(shop_checkout_duration_seconds_bucket{le="1"})"#, 16.0),
        ("sum(shop_checkout_duration_seconds_sum)", 13.75),
        (r#"shop_stock{item_kind="book", team_name="a"}"#, 42.0),
        (r#"count(target_info{job="shop", telemetry_sdk_language="python"})"#, 2.0),
    ] {
        let found = server.number(query, now_ms())?;
        ensure!(found == expected, "{query}: {found}");
    }
    let metadata = api::get(&mut server.client, "/api/v1/metadata?metric=shop_orders_total")?.to_string();
    ensure!(metadata.contains("Orders that were taken.") && metadata.contains("counter"), "{metadata}");

    // A histogram with only empty buckets must not fail the scrape.
    let empty = Histogram {
        at_ms: now_ms(),
        schema: 0,
        floats: false,
        hint: Hint::Unknown,
        sum: 0.0,
        zero_threshold: 0.0,
        zero_count: 0.0,
        positive: Buckets { first: 1, counts: vec![0.0] },
        negative: Buckets::default(),
        bounds: Vec::new(),
    };
    write::push(&mut server.client, &[Series { histograms: vec![empty], ..Series::new("empty", &[("job", "shop")]) }])?;
    let mut global = Setup::narthex(&folder.path().join("b"))?
        .with_config(&format!(
            "scrape_configs: [{{job_name: f, scrape_interval: 1s, honor_labels: true, scrape_native_histograms: true, \
             metrics_path: /federate, params: {{'match[]': ['{{job=\"shop\"}}']}}, static_configs: [{{targets: ['{address}']}}]}}]"
        ))
        .start()?;
    wait::until_ok("the native histogram is federated", PATIENCE, || {
        let sum = global.number("histogram_sum(sum(shop_checkout_duration_seconds))", now_ms())?;
        ensure!(sum == 13.75, "{sum}");
        Ok(())
    })
}

#[test]
fn distributors_and_queriers_take_otlp_and_without_the_flag_the_sdk_names_it() -> Result<()> {
    let Some(python) = peer::find("OPENTELEMETRY_PYTHON")? else { return Ok(()) };
    let folder = tempfile::tempdir()?;
    let mut cluster = Cluster::with_replication_factor(folder.path(), 1)?;
    let distributor = cluster.add("distributor", "z1")?;
    let without = cluster.add("distributor", "z1")?;
    cluster.config = "otlp: {translation_strategy: NoTranslation}\n".to_owned();
    cluster.flag("querier-1", RECEIVER.to_owned());
    cluster.flag(&distributor, RECEIVER.to_owned());
    cluster.start_all()?;
    let url = |name: &str| format!("http://{}/api/v1/otlp", cluster.http(name));
    run_shop(&python, &url("querier-1"), "1", &[])?;
    run_shop(&python, &url(&distributor), "2", &[])?;
    let log = run_shop(&python, &url(&without), "3", &[])?;
    ensure!(log.contains(RECEIVER), "{log}");
    cluster.until_number("querier-1", r#"sum({"shop.orders", "payment.method"="card"})"#, 30.0)
}

#[test]
fn a_cluster_rejects_the_conversion_of_deltas_and_an_agent_does_it() -> Result<()> {
    const SUMMED: &str = "--enable-feature=otlp-deltatocumulative";
    let Some(python) = peer::find("OPENTELEMETRY_PYTHON")? else { return Ok(()) };
    let folder = tempfile::tempdir()?;
    let mut cluster = Cluster::with_replication_factor(folder.path(), 1)?;
    cluster.start_all()?;
    let distributor = cluster.add("distributor", "z1")?;
    cluster.flag(&distributor, RECEIVER.to_owned());
    cluster.flag(&distributor, SUMMED.to_owned());
    cluster.launch(&distributor)?;
    ensure!(cluster.until_ended(&distributor)? != Some(0) && cluster.log(&distributor).contains("narthex --agent"));

    let queue = "{batch_send_deadline: 100ms}";
    let config =
        format!("remote_write: [{{url: 'http://{}/api/v1/write', queue_config: {queue}}}]", cluster.http("querier-1"));
    let agent = Setup::narthex(&folder.path().join("agent"))?.with_config(&config).with_flag("--agent");
    let agent = agent.with_flag(RECEIVER).with_flag(SUMMED).start()?;
    let url = format!("http://{}/api/v1/otlp", agent.setup.address());
    run_shop(&python, &url, "1", &[("OTEL_EXPORTER_OTLP_METRICS_TEMPORALITY_PREFERENCE", "delta")])?;
    cluster.until_number("querier-1", r#"sum(shop_orders_total{payment_method="card"})"#, 15.0)
}

#[test]
fn the_sdk_gives_the_same_series_as_in_prometheus() -> Result<()> {
    let folder = tempfile::tempdir()?;
    let Some(prometheus) = Setup::prometheus_3(&folder.path().join("prometheus"))? else { return Ok(()) };
    let Some(python) = peer::find("OPENTELEMETRY_PYTHON")? else { return Ok(()) };
    let features = "--enable-feature=type-and-unit-labels,created-timestamp-zero-ingestion";
    let config = "otlp: {promote_scope_metadata: true, promote_all_resource_attributes: true}";
    let mut servers = Vec::new();
    for setup in [prometheus, Setup::narthex(&folder.path().join("narthex"))?] {
        let url = format!("http://{}/api/v1/otlp", setup.address());
        servers.push(setup.with_flag(RECEIVER).with_flag(features).with_config(config).start()?);
        run_shop(&python, &url, "1", &[])?;
        run_shop(&python, &url, "2", &[EXPONENTIAL])?;
    }
    let at_ms = now_ms();
    let floats = r#"{job="shop", __name__!="shop_checkout_duration_seconds"}"#;
    let native = ["count", "stddev"].map(|what| format!("histogram_{what}(shop_checkout_duration_seconds)"));
    for query in [floats, "min_over_time(shop_orders_total[1h])", &native[0], &native[1]] {
        let theirs = servers[0].query(query, at_ms)?;
        let ours = servers[1].query(query, at_ms)?;
        let difference = compare::difference(&theirs, &ours, Order::Free);
        ensure!(difference.is_none() && !ours.is_empty(), "{query}: {difference:?}");
    }
    Ok(())
}

/// A frame of gRPC with the value 7 of the gauge `m`.
fn gauge_call() -> Result<Vec<u8>> {
    let wrapped = |field, message: &[u8]| {
        let mut out = Vec::new();
        put_bytes(&mut out, field, message);
        out
    };
    let mut point = Vec::new();
    put_double(&mut point, 3, f64::from_bits(now_ms().cast_unsigned() * 1_000_000));
    put_double(&mut point, 4, 7.0);
    let metric = [wrapped(1, b"m"), wrapped(5, &wrapped(1, &point))].concat();
    let request = wrapped(1, &wrapped(2, &wrapped(2, &metric)));
    Ok([&[0][..], &u32::try_from(request.len())?.to_be_bytes(), &request].concat())
}

#[test]
fn the_port_of_grpc_has_the_tls_of_the_web_file() -> Result<()> {
    let folder = tempfile::tempdir()?;
    let mut certificate = process::command(&harness::checkout().join("deploy/certificate.sh"));
    ensure!(certificate.arg(folder.path()).output()?.status.success(), "make a certificate");
    std::fs::write(folder.path().join("call"), gauge_call()?)?;
    let grpc = free_address()?;
    let setup = Setup::narthex(folder.path())?.with_flag(RECEIVER).with_flag(&format!("--otlp.listen-address={grpc}"));
    let setup = setup.with_flag(&format!("--web.config.file={}", folder.path().join("grpc.yml").display()));
    let _process = setup.launch()?;
    // Returns the response with its headers.
    let curl = |address: &str, url: &str, flags: &str| -> Result<String> {
        let mut curl = process::command(Path::new("curl"));
        curl.args("-q --silent --include --noproxy * --max-time 120 --cacert ca.crt".split(' '));
        curl.args(["--connect-to", &format!("::{address}"), url]).args(flags.split_whitespace());
        Ok(String::from_utf8_lossy(&curl.current_dir(folder.path()).output()?.stdout).into_owned())
    };
    let export = |scheme: &str, flags: &str| {
        let url = format!("{scheme}://narthex-node/opentelemetry.proto.collector.metrics.v1.MetricsService/Export");
        curl(&grpc, &url, &format!("--data-binary @call -H Content-Type:application/grpc {flags}"))
    };
    let identity = "--cert tls.crt --key tls.key";
    wait::until_ok("the sample is written and read", PATIENCE, || {
        let response = export("https", identity)?;
        // A rejection has no message. Some versions of curl do not print the trailer with the status.
        ensure!(response.starts_with("HTTP/2 200") && response.contains("\r\n\r\n\0\0\0\0\0"), "{response}");
        let reply = curl(&setup.address(), "https://narthex-node/api/v1/query?query=m", identity)?;
        ensure!(reply.contains(r#","7"]"#), "{reply}");
        Ok(())
    })?;
    for (scheme, flags) in [("https", ""), ("http", "--http2-prior-knowledge")] {
        let response = export(scheme, flags)?;
        ensure!(!response.contains("application/grpc"), "{scheme}: {response}");
    }
    Ok(())
}
