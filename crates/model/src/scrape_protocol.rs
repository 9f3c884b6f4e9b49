//! The names of the exposition formats, which the configuration and the parsers share.

use std::fmt;

/// The formats that a parser distinguishes.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub enum ExpositionFormat {
    /// Prometheus text, of any version.
    Text,
    /// OpenMetrics, of any version.
    OpenMetrics,
    /// Length-delimited protobuf messages, converted to lines.
    Protobuf,
}

impl ExpositionFormat {
    /// The media type, without parameters.
    pub fn media_type(self) -> &'static str {
        match self {
            ExpositionFormat::Text => "text/plain",
            ExpositionFormat::OpenMetrics => "application/openmetrics-text",
            ExpositionFormat::Protobuf => "application/vnd.google.protobuf",
        }
    }
}

impl fmt::Display for ExpositionFormat {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(self.media_type())
    }
}

/// The protocols for `scrape_protocols` and `fallback_scrape_protocol` in the configuration.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
#[expect(missing_docs, reason = "named as in the configuration")]
pub enum ScrapeProtocol {
    PrometheusProto,
    PrometheusText0_0_4,
    PrometheusText1_0_0,
    OpenMetricsText0_0_1,
    OpenMetricsText1_0_0,
}

impl ScrapeProtocol {
    /// All protocols, in the order of their names.
    pub const ALL: [ScrapeProtocol; 5] = [
        ScrapeProtocol::OpenMetricsText0_0_1,
        ScrapeProtocol::OpenMetricsText1_0_0,
        ScrapeProtocol::PrometheusProto,
        ScrapeProtocol::PrometheusText0_0_4,
        ScrapeProtocol::PrometheusText1_0_0,
    ];

    /// The name in the configuration.
    pub fn name(self) -> &'static str {
        match self {
            ScrapeProtocol::PrometheusProto => "PrometheusProto",
            ScrapeProtocol::PrometheusText0_0_4 => "PrometheusText0.0.4",
            ScrapeProtocol::PrometheusText1_0_0 => "PrometheusText1.0.0",
            ScrapeProtocol::OpenMetricsText0_0_1 => "OpenMetricsText0.0.1",
            ScrapeProtocol::OpenMetricsText1_0_0 => "OpenMetricsText1.0.0",
        }
    }

    /// Finds a protocol by its name in the configuration.
    pub fn from_name(name: &str) -> Option<ScrapeProtocol> {
        ScrapeProtocol::ALL.into_iter().find(|p| p.name() == name)
    }

    /// The format of its bodies.
    pub fn format(self) -> ExpositionFormat {
        match self {
            ScrapeProtocol::PrometheusProto => ExpositionFormat::Protobuf,
            ScrapeProtocol::PrometheusText0_0_4 | ScrapeProtocol::PrometheusText1_0_0 => ExpositionFormat::Text,
            ScrapeProtocol::OpenMetricsText0_0_1 | ScrapeProtocol::OpenMetricsText1_0_0 => {
                ExpositionFormat::OpenMetrics
            }
        }
    }

    /// The parameters of its media type.
    pub fn parameters(self) -> &'static str {
        match self {
            ScrapeProtocol::PrometheusProto => ";proto=io.prometheus.client.MetricFamily;encoding=delimited",
            ScrapeProtocol::PrometheusText0_0_4 => ";version=0.0.4",
            ScrapeProtocol::OpenMetricsText0_0_1 => ";version=0.0.1",
            ScrapeProtocol::PrometheusText1_0_0 | ScrapeProtocol::OpenMetricsText1_0_0 => ";version=1.0.0",
        }
    }

    /// Whether its header can specify the escaping of names.
    pub fn has_escaping(self) -> bool {
        matches!(self, ScrapeProtocol::PrometheusText1_0_0 | ScrapeProtocol::OpenMetricsText1_0_0)
    }
}

/// The default for `scrape_protocols`.
pub const DEFAULT_SCRAPE_PROTOCOLS: [ScrapeProtocol; 4] = [
    ScrapeProtocol::OpenMetricsText1_0_0,
    ScrapeProtocol::OpenMetricsText0_0_1,
    ScrapeProtocol::PrometheusText1_0_0,
    ScrapeProtocol::PrometheusText0_0_4,
];

/// The default if native histograms are scraped.
pub const PROTO_FIRST_SCRAPE_PROTOCOLS: [ScrapeProtocol; 5] = [
    ScrapeProtocol::PrometheusProto,
    ScrapeProtocol::OpenMetricsText1_0_0,
    ScrapeProtocol::OpenMetricsText0_0_1,
    ScrapeProtocol::PrometheusText1_0_0,
    ScrapeProtocol::PrometheusText0_0_4,
];

/// How to write names that do not match `[a-zA-Z_:][a-zA-Z0-9_:]*`.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash)]
pub enum Escaping {
    /// Unchanged, in quotes.
    #[default]
    AllowUtf8,
    /// With `_` for each invalid character.
    Underscores,
    /// With `_dot_` for a dot, and `__` for an underscore or any other invalid character.
    Dots,
    /// With the prefix `U__`, `_HEX_` for an invalid character and `__` for an underscore.
    Values,
}

impl Escaping {
    /// The name in headers and in the configuration.
    pub fn as_str(self) -> &'static str {
        match self {
            Escaping::AllowUtf8 => "allow-utf-8",
            Escaping::Underscores => "underscores",
            Escaping::Dots => "dots",
            Escaping::Values => "values",
        }
    }

    /// Finds a scheme by name.
    pub fn from_word(word: &str) -> Option<Escaping> {
        [Escaping::AllowUtf8, Escaping::Underscores, Escaping::Dots, Escaping::Values]
            .into_iter()
            .find(|e| e.as_str() == word)
    }
}
