//! Writes log messages to standard error.

use std::fmt::{Debug, Write as _};
use std::io::{self, Write as _};
use std::sync::LazyLock;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use process::OutputThread;
use tracing::field::{Field, Visit};
use tracing::span::{Attributes, Id, Record};
use tracing::{Event, Level, Subscriber};
use tracing_subscriber::fmt::format::Writer;
use tracing_subscriber::fmt::time::{FormatTime, SystemTime};
use tracing_subscriber::layer::{Context, Layer, SubscriberExt};
use tracing_subscriber::registry::LookupSpan;
use tracing_subscriber::util::SubscriberInitExt;

use crate::environment;
use crate::flags::{LogFlags, LogFormat, LogLevel};

const FLUSH_TIMEOUT: Duration = Duration::from_secs(2);

static OUTPUT: LazyLock<OutputThread> = LazyLock::new(OutputThread::default);
static DROPPED_LINES: AtomicU64 = AtomicU64::new(0);

pub(crate) fn init(flags: LogFlags) {
    let level = match flags.level {
        LogLevel::Debug => Level::DEBUG,
        LogLevel::Info => Level::INFO,
        LogLevel::Warn => Level::WARN,
        LogLevel::Error => Level::ERROR,
    };
    // Libraries log warnings and errors only. openraft also warns about each election of a single voter. kube logs
    // each failed request, which discovery reports once.
    let filter = format!(
        "warn,openraft=error,kube_client=off,{}",
        Vec::from_iter(OWN_CRATES.iter().map(|name| format!("{name}={level}"))).join(",")
    );
    let registry = tracing_subscriber::registry().with(tracing_subscriber::EnvFilter::new(filter));
    match flags.format {
        LogFormat::Logfmt => registry.with(Logfmt).with(trace_export::layer()).init(),
        LogFormat::Json => registry
            .with(tracing_subscriber::fmt::layer().json().with_writer(|| MaskedStderr).with_target(false))
            .with(trace_export::layer())
            .init(),
    }
}

/// Waits briefly for the messages that are not written yet. Call it before the process ends.
pub(crate) fn flush() {
    OUTPUT.flush(FLUSH_TIMEOUT);
}

/// Standard error without the values of `--config.expand-env`. Each write is a whole line.
struct MaskedStderr;

impl io::Write for MaskedStderr {
    fn write(&mut self, line: &[u8]) -> io::Result<usize> {
        let masked = environment::masked(&String::from_utf8_lossy(line));
        // There is no other place to report a failed write.
        let queued = OUTPUT.write(line.len(), move || drop(io::stderr().write_all(masked.as_bytes())));
        match queued {
            Ok(()) => match DROPPED_LINES.swap(0, Ordering::Relaxed) {
                0 => {}
                count => report_dropped_lines(count),
            },
            Err(_) => _ = DROPPED_LINES.fetch_add(1, Ordering::Relaxed),
        }
        Ok(line.len())
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

/// Logs from another thread, because a subscriber ignores the events that it raises itself.
fn report_dropped_lines(count: u64) {
    let report = move || tracing::warn!(count, "log messages were dropped, because standard error was blocked");
    if OUTPUT.write(0, report).is_err() {
        DROPPED_LINES.fetch_add(count, Ordering::Relaxed);
    }
}

/// Crates to which `--log.level` applies.
const OWN_CRATES: &[&str] = &[
    "active_config",
    "block_upload",
    "bucket",
    "cloud_login",
    "compactor",
    "compactor_proxy",
    "control_plane",
    "covering",
    "data_dir",
    "deletions",
    "discovery",
    "distributor",
    "evaluator",
    "fanout",
    "global_view",
    "grpc",
    "ingester",
    "membership",
    "narthex",
    "notifier",
    "process",
    "prometheus_import",
    "querier",
    "raft",
    "remote_write_sender",
    "rule_runner",
    "ruler",
    "scraper",
    "server",
    "single_to_cluster",
    "sites",
    "store",
    "tenant_access",
    "writer",
];

/// Writes logfmt as Prometheus does: `time=2026-01-02T03:04:05.678901Z level=INFO msg="block expired" max_time=5`. The
/// fields of spans follow, with the span's name as prefix: `request_id=4f2a`.
struct Logfmt;

/// The formatted fields of a span, each after a space.
struct SpanPairs(String);

impl<S: Subscriber + for<'a> LookupSpan<'a>> Layer<S> for Logfmt {
    fn on_new_span(&self, attributes: &Attributes<'_>, id: &Id, context: Context<'_, S>) {
        let Some(span) = context.span(id) else { return };
        let mut pairs = Pairs { prefix: span.name(), message: String::new(), text: String::new() };
        attributes.record(&mut pairs);
        span.extensions_mut().insert(SpanPairs(pairs.text));
    }

    fn on_record(&self, id: &Id, values: &Record<'_>, context: Context<'_, S>) {
        let Some(span) = context.span(id) else { return };
        let mut pairs = Pairs { prefix: span.name(), message: String::new(), text: String::new() };
        values.record(&mut pairs);
        if let Some(SpanPairs(known)) = span.extensions_mut().get_mut() {
            known.push_str(&pairs.text);
        }
    }

    fn on_event(&self, event: &Event<'_>, context: Context<'_, S>) {
        let line = line(event, &context);
        drop(MaskedStderr.write_all(line.as_bytes()));
    }
}

fn line<S: Subscriber + for<'a> LookupSpan<'a>>(event: &Event<'_>, context: &Context<'_, S>) -> String {
    let mut line = "time=".to_owned();
    SystemTime.format_time(&mut Writer::new(&mut line)).ok();
    let mut pairs = Pairs { prefix: "", message: String::new(), text: String::new() };
    event.record(&mut pairs);
    write!(line, " level={}", event.metadata().level()).ok();
    push_pair(&mut line, "", "msg", &pairs.message);
    line.push_str(&pairs.text);
    for span in context.event_scope(event).into_iter().flatten() {
        if let Some(SpanPairs(known)) = span.extensions().get() {
            line.push_str(known);
        }
    }
    line.push('\n');
    line
}

/// Formats the fields of an event or a span.
struct Pairs {
    /// Prefix of the keys.
    prefix: &'static str,
    message: String,
    text: String,
}

impl Visit for Pairs {
    fn record_str(&mut self, field: &Field, value: &str) {
        match field.name() {
            "message" => value.clone_into(&mut self.message),
            // The source location of messages from the `log` crate.
            name if name.starts_with("log.") => {}
            name => push_pair(&mut self.text, self.prefix, name, value),
        }
    }

    fn record_debug(&mut self, field: &Field, value: &dyn Debug) {
        self.record_str(field, &format!("{value:?}"));
    }
}

/// Appends ` key=value`, with quotes if the value needs them.
fn push_pair(out: &mut String, prefix: &str, key: &str, value: &str) {
    out.push(' ');
    if !prefix.is_empty() {
        out.push_str(prefix);
        out.push('_');
    }
    out.push_str(key);
    out.push('=');
    let is_plain = |c: char| !c.is_whitespace() && !c.is_control() && !matches!(c, '=' | '"' | '\\');
    if !value.is_empty() && value.chars().all(is_plain) {
        out.push_str(value);
    } else {
        write!(out, "{value:?}").ok();
    }
}

#[cfg(test)]
mod tests {
    use std::sync::{Arc, Mutex};

    use super::*;

    /// Collects the lines instead of printing them.
    struct Collect(Arc<Mutex<Vec<String>>>);

    impl<S: Subscriber + for<'a> LookupSpan<'a>> Layer<S> for Collect {
        fn on_new_span(&self, attributes: &Attributes<'_>, id: &Id, context: Context<'_, S>) {
            Logfmt.on_new_span(attributes, id, context);
        }

        fn on_event(&self, event: &Event<'_>, context: Context<'_, S>) {
            self.0.lock().unwrap().push(line(event, &context));
        }
    }

    #[test]
    fn lines_are_logfmt() {
        let lines = Arc::new(Mutex::new(Vec::new()));
        tracing::subscriber::with_default(tracing_subscriber::registry().with(Collect(lines.clone())), || {
            tracing::info!("ready");
            let error = "open \"a\"\nb=c";
            tracing::warn!(error, count = 3, path = %"/x", empty = "", "it is late: {}", 5);
            request_id::span("/api", &request_id::RequestId::parse(b"4f2a").unwrap())
                .in_scope(|| tracing::error!(a = ?Some(1), "x"));
        });
        let lines = lines.lock().unwrap();
        let without_time: Vec<&str> = lines.iter().map(|line| line.split_once(' ').unwrap().1).collect();
        assert_eq!(
            without_time,
            [
                "level=INFO msg=ready\n",
                "level=WARN msg=\"it is late: 5\" error=\"open \\\"a\\\"\\nb=c\" count=3 path=/x empty=\"\"\n",
                "level=ERROR msg=x a=Some(1) request_id=4f2a request_path=/api\n",
            ]
        );
        assert!(lines.iter().all(|line| line.starts_with("time=2") && line.contains("Z level=")), "{lines:?}");
    }

    #[test]
    fn messages_of_every_crate_are_shown() {
        let packages =
            ["../../crates", "../../services"].into_iter().flat_map(|folder| std::fs::read_dir(folder).unwrap());
        for package in packages.map(|package| package.unwrap()) {
            let name = package.file_name().into_string().unwrap().replace('-', "_");
            let logs = files(&package.path().join("src")).iter().any(|file| {
                let text = std::fs::read_to_string(file).unwrap();
                ["debug!(", "info!(", "warn!(", "error!("].iter().any(|call| text.contains(call))
            });
            assert!(!logs || OWN_CRATES.contains(&name.as_str()), "OWN_CRATES lacks {name}");
        }
    }

    /// All files below a folder.
    fn files(folder: &std::path::Path) -> Vec<std::path::PathBuf> {
        let entries = std::fs::read_dir(folder).into_iter().flatten().map(|entry| entry.unwrap().path());
        entries.flat_map(|path| if path.is_dir() { files(&path) } else { vec![path] }).collect()
    }
}
