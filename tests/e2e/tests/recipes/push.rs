//! `/api/v1/import/prometheus`.

use std::io::Write;
use std::process::Command;

use anyhow::{Result, ensure};
use flate2::write::GzEncoder;
use harness::now_ms;
use harness::protobuf::{put_bytes, put_double, put_varint, put_whole};

use super::{Site, examples};

const GUIDE: &str = include_str!("../../../../docs/guides/remote-write.md");
const PROTOBUF: (&str, &str) =
    ("Content-Type", "application/vnd.google.protobuf; proto=io.prometheus.client.MetricFamily; encoding=delimited");

pub(super) fn check(site: &Site) -> Result<()> {
    let [command, query] = &examples(GUIDE, "Push with curl")[..] else { anyhow::bail!("expected two examples") };
    let tenant = site.tenant.map(|tenant| format!("-H 'X-Scope-OrgID: {tenant}'")).unwrap_or_default();
    let command =
        command.replace("curl", &format!("curl --noproxy '*' {tenant}")).replace("localhost:9090", &site.address);
    let output = Command::new("sh").args(["-c", &command]).output()?;
    ensure!(output.status.success(), "{output:?}");
    site.until_number(query, 1024.0)?;

    let push = |target: &str, headers: &[(&str, &str)], body: &[u8]| -> Result<(u16, String)> {
        let response = site.client().request("POST", &format!("/api/v1/import/prometheus{target}"), headers, body)?;
        Ok((response.status, String::from_utf8(response.body)?))
    };
    let mut encoder = GzEncoder::new(Vec::new(), flate2::Compression::fast());
    encoder.write_all(b"zipped 1\n")?;
    let zipped = encoder.finish()?;
    let wide = Vec::from_iter("\u{feff}wide 1\r\n".encode_utf16().flat_map(u16::to_le_bytes));
    let ago_s = now_ms() / 1000 - 100;
    let open = format!("# HELP open \r\nopen 1 {ago_s}\r\n# EOF\r\n\r\n");
    let dated = format!("dated 1 {ago_s}000");
    let at = format!("?timestamp={ago_s}000");
    let has_time = |name: &str| format!("timestamp({name}) == bool {ago_s}");
    let good: [(&str, &[u8], u16, &str); 13] = [
        ("", b"#  TYPE\tCased Gauge\nCased 1", 204, "Cased"),
        ("//metrics/job/a//b/c", b"doubled 1", 200, "doubled{job='a'}"),
        ("/metrics/job/a/instance/", b"unnamed{instance=\"x\"} 1", 200, "unnamed{job='a',instance=''}"),
        ("", b"# TYPE crlf gauge \r\n\r\ncrlf{a=\"b\"} 1 \r\ndropped 1", 204, "crlf{a='b'} unless on () dropped"),
        ("?extra_label=z=1", &zipped, 204, "zipped{z='1'}"),
        ("", &wide, 204, "wide"),
        ("", b"  # TYPE indented gauge\n \tindented 1", 204, "indented"),
        ("", open.as_bytes(), 204, &has_time("open")),
        ("", dated.as_bytes(), 204, &has_time("dated")),
        (&at, b"undated 1", 204, &has_time("undated")),
        ("?extra_label=a=x%3Dy+z&extra_label=b=2", b"extra{a=\"own\",c=\"3\"} 1", 204, "extra{a='x=y z',b='2',c='3'}"),
        ("/metrics/job/a%20b/path@base64/L3Zhcg==/", b"grouped{job=\"own\"} 1", 200, "grouped{job='a b',path='/var'}"),
        ("/metrics/job@base64/YS9i/empty@base64/=", b"grouped{empty=\"x\"} 1", 200, "grouped{job='a/b',empty=''}"),
    ];
    for (target, body, status, stored) in good {
        let reply = push(target, &[], body)?;
        ensure!(reply == (status, String::new()), "{stored}: {reply:?}");
        site.until_number(stored, 1.0)?;
    }
    ensure!(push("?extra_label=z=2", &[("Content-Encoding", "gzip")], &zipped)?.0 == 204);
    site.until_number("zipped{z='2'}", 1.0)?;

    ensure!(push("", &[("Content-Type", "application/openmetrics-text")], b"")?.0 == 204);
    let body = protobuf_body();
    ensure!(push("/metrics/job/go", &[PROTOBUF], &body)? == (200, String::new()));
    site.until_number("from_go{job='go'} + histogram_count(native_from_go)", 5.0)?;
    ensure!(push("/metrics/job/go", &[PROTOBUF], b"")? == (200, String::new()));
    ensure!(push("/metrics/job/go", &[PROTOBUF], &body[..body.len() - 1])?.1.contains("invalid protobuf"));

    let many_labels = format!("?{}", "extra_label=a=b&".repeat(65));
    for (target, body, expected) in [
        ("", "refused 1\r\n\r\nb 1,5\r\n", "line 3: "),
        ("", "refused 1\nb{a=\"1\",a=\"2\"} 1", "line 2: label name \"a\" is not unique"),
        ("", &format!("refused 1\nb 1 {ago_s}"), "line 2: the time 1970-"),
        ("", "# HELP refused Joined by curl -d.refused 1", "--data-binary"),
        ("", "# HELP refused CR only.\rrefused 1\r", "must end with LF"),
        ("?extra_label=a", "refused 1", "NAME=VALUE"),
        ("?extra_labels=a=b", "refused 1", "extra_label=NAME"),
        ("?extra_label=__name__=a", "refused 1", "needs a name"),
        (&many_labels, "refused 1", "more than 64 labels"),
        ("/metrics/job/a/instance", "refused 1", "has no value"),
        ("/metrics/instance/a", "refused 1", "/metrics/job/NAME"),
    ] {
        let (status, text) = push(target, &[], body.as_bytes())?;
        ensure!(status == 400 && text.contains(expected), "{target} {body:?}: {status} {text}");
    }
    for empty in ["", "# TYPE a gauge\n", "# EOF\n", "# HELP a b\n# TYPE a gauge\n"] {
        let reply = push("", &[], empty.as_bytes())?;
        ensure!(reply == (204, String::new()), "{empty:?}: {reply:?}");
    }
    let over_limit = format!("partly 1\nrefused{{a=\"{}\"}} 1", "a".repeat(300_000));
    let (status, text) = push("", &[], over_limit.as_bytes())?;
    ensure!(status == 400 && text.contains("(1 samples of the request are stored)"), "{status} {text}");
    site.until_number("partly", 1.0)?;
    let deletion = site.client().request("DELETE", "/api/v1/import/prometheus/metrics/job/a", &[], b"")?;
    ensure!(deletion.status == 405 && deletion.excerpt().starts_with("use POST or PUT"), "{deletion:?}");

    for (query, body, expected) in [
        ("", "", Some("the body has no samples")),
        ("job=x", "warned 1", Some("the parameter job is ignored; for a label, write extra_label=job=VALUE")),
        (
            "extra_label=a=z",
            "twice{a=\"1\"} 7\ntwice{a=\"2\"} 1",
            Some("line 2 repeats a series and time; the larger value is kept"),
        ),
        ("extra_label=b=z", &format!("once{{a=\"1\"}} 1\nonce 1\nonce 1 {ago_s}000"), None),
    ] {
        let url = format!("{}/api/v1/import/prometheus?{query}", site.address);
        let command = format!("curl -i --noproxy '*' {tenant} --data-binary '{body}' '{url}'");
        let head = String::from_utf8(Command::new("sh").args(["-c", &command]).output()?.stdout)?;
        let warning = head.lines().find_map(|line| line.strip_prefix("x-narthex-warning: "));
        ensure!(head.starts_with("HTTP/1.1 204") && warning == expected, "{query}: {head}");
    }
    site.until_number("twice", 7.0)?;
    ensure!(push("", &[], &b"refused 1\n".repeat(600_000))?.0 == 413);
    site.until_number("absent(refused)", 1.0)
}

/// A gauge of 2, and a native histogram with three zeros. Source of the numbers: `metrics.proto` of prometheus/client_model.
fn protobuf_body() -> Vec<u8> {
    let mut gauge = Vec::new();
    put_double(&mut gauge, 1, 2.0);
    let mut histogram = Vec::new();
    put_whole(&mut histogram, 1, 3);
    put_whole(&mut histogram, 7, 3);
    let mut body = Vec::new();
    for (name, metric_type, field, value) in [("from_go", 1, 2, gauge), ("native_from_go", 4, 7, histogram)] {
        let mut metric = Vec::new();
        put_bytes(&mut metric, field, &value);
        let mut family = Vec::new();
        put_bytes(&mut family, 1, name.as_bytes());
        put_whole(&mut family, 3, metric_type);
        put_bytes(&mut family, 4, &metric);
        put_varint(&mut body, family.len() as u64);
        body.extend(family);
    }
    body
}
