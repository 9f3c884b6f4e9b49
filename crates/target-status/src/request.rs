//! Requests to a scraper: a path below `/api/v1/` and a query, as in the HTTP API.

use model::TenantId;
use model::percent::{escape, unescape_query};

use crate::{DroppedSelection, NextScrapeRequest, TargetHealth};

/// The targets that a request for targets returns.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct TargetFilter {
    /// Only targets of this scrape pool. Empty for all pools.
    pub scrape_pool: String,
    /// Whether to return scraped targets.
    pub active: bool,
    /// Whether to return targets that relabelling dropped.
    pub dropped: bool,
    /// Only scraped targets with this [health](TargetHealth::as_str). Empty for all.
    pub health: String,
    /// Whether scraped targets may come without their discovered labels.
    pub without_discovered_labels: bool,
    pub dropped_selection: DroppedSelection,
}

/// The entries that a request for the metadata of targets returns.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct MetadataFilter {
    /// Only this metric family.
    pub family: Option<String>,
    /// Only targets whose labels match this selector.
    pub match_target: Option<String>,
    /// No further target once there are this many entries.
    pub limit: Option<usize>,
}

/// A request for the state of targets.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum ScraperRequest {
    /// `targets`
    Targets(TargetFilter),
    /// `scrape_pools`
    ScrapePools,
    /// `targets/metadata`
    Metadata(MetadataFilter),
    /// `targets/relabel_steps`, for the rules of a scrape pool. The caller computes the steps.
    RelabelRules(String),
    /// `next_scrape`, with the request as JSON.
    NextScrape(NextScrapeRequest),
}

/// Why a request is invalid, or cannot be served by a single scraper.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum ScraperRequestError {
    /// The path is unknown.
    #[error("a scraper knows nothing of {0:?}")]
    Path(String),
    /// A parameter that would change the response is not supported.
    #[error("a scraper does not act on the parameter {0:?}")]
    Parameter(String),
    /// A required parameter is missing.
    #[error("no {0} parameter provided")]
    Missing(&'static str),
    /// The query is not correctly escaped.
    #[error("the query cannot be decoded")]
    Query,
}

impl TargetFilter {
    /// Selects all targets.
    pub fn all() -> TargetFilter {
        TargetFilter::new(String::new(), "any")
    }

    /// Creates a selection from the parameter `state`, with Prometheus' meaning.
    pub fn new(scrape_pool: String, state: &str) -> TargetFilter {
        let state = state.to_lowercase();
        let shows = |what: &str| state.is_empty() || state == "any" || state == what;
        TargetFilter {
            scrape_pool,
            active: shows("active"),
            dropped: shows("dropped"),
            health: String::new(),
            without_discovered_labels: false,
            dropped_selection: DroppedSelection::default(),
        }
    }

    /// Whether scraped targets with this health are selected.
    pub fn takes_health(&self, health: TargetHealth) -> bool {
        self.health.is_empty() || self.health == health.as_str()
    }

    /// Whether targets of this pool are selected.
    pub fn takes_pool(&self, pool: &str) -> bool {
        self.scrape_pool.is_empty() || self.scrape_pool == pool
    }

    fn state(&self) -> &'static str {
        match (self.active, self.dropped) {
            (true, true) => "any",
            (true, false) => "active",
            (false, true) => "dropped",
            (false, false) => "none",
        }
    }
}

impl ScraperRequest {
    /// The path below `/api/v1/`.
    pub fn path(&self) -> &'static str {
        match self {
            ScraperRequest::Targets(_) => "targets",
            ScraperRequest::ScrapePools => "scrape_pools",
            ScraperRequest::Metadata(_) => "targets/metadata",
            ScraperRequest::RelabelRules(_) => "targets/relabel_steps",
            ScraperRequest::NextScrape(_) => "next_scrape",
        }
    }

    /// The query, escaped. A scraper rejects unknown parameters, so the call has fields for the rest of a filter.
    pub fn query(&self) -> String {
        match self {
            ScraperRequest::Targets(wanted) if wanted.scrape_pool.is_empty() => format!("state={}", wanted.state()),
            ScraperRequest::Targets(wanted) => {
                format!("state={}&scrapePool={}", wanted.state(), escape(&wanted.scrape_pool))
            }
            ScraperRequest::ScrapePools => String::new(),
            ScraperRequest::Metadata(wanted) => {
                wanted.family.as_ref().map(|family| format!("metric={}", escape(family))).unwrap_or_default()
            }
            ScraperRequest::RelabelRules(pool) => format!("scrapePool={}&labels=%7B%7D", escape(pool)),
            ScraperRequest::NextScrape(request) => {
                format!("request={}", escape(&serde_json::json!(request).to_string()))
            }
        }
    }

    /// Parses a path and a query.
    pub fn parse(path: &str, query: &str) -> Result<ScraperRequest, ScraperRequestError> {
        let known: &[&str] = match path {
            "targets" => &["state", "scrapePool"],
            "scrape_pools" => &[],
            "targets/metadata" => &["metric"],
            "targets/relabel_steps" => &["scrapePool", "labels"],
            "next_scrape" => &["request"],
            _ => return Err(ScraperRequestError::Path(path.to_owned())),
        };
        let mut pairs = Vec::new();
        for pair in query.split('&').filter(|p| !p.is_empty()) {
            let (name, value) = pair.split_once('=').unwrap_or((pair, ""));
            let name = unescaped(name).ok_or(ScraperRequestError::Query)?;
            if !known.contains(&name.as_str()) {
                return Err(ScraperRequestError::Parameter(name));
            }
            pairs.push((name, unescaped(value).ok_or(ScraperRequestError::Query)?));
        }
        let get = |name: &str| pairs.iter().find(|(n, _)| n == name).map_or(String::new(), |(_, v)| v.clone());
        Ok(match path {
            "targets" => ScraperRequest::Targets(TargetFilter::new(get("scrapePool"), &get("state"))),
            "scrape_pools" => ScraperRequest::ScrapePools,
            "targets/metadata" => {
                let family = Some(get("metric")).filter(|family| !family.is_empty());
                ScraperRequest::Metadata(MetadataFilter { family, ..MetadataFilter::default() })
            }
            "next_scrape" => ScraperRequest::NextScrape(
                serde_json::from_str(&get("request")).map_err(|_| ScraperRequestError::Query)?,
            ),
            _ if get("scrapePool").is_empty() => return Err(ScraperRequestError::Missing("scrapePool")),
            // With labels, the steps would contain outputs, which a scraper does not compute.
            _ if !matches!(get("labels").as_str(), "" | "{}") => {
                return Err(ScraperRequestError::Parameter("labels".to_owned()));
            }
            _ => ScraperRequest::RelabelRules(get("scrapePool")),
        })
    }
}

/// Limits a query to the jobs of these tenants. For the default tenant the query does not change, so that scrapers
/// without tenants serve it. They reject all others.
pub fn with_tenants(query: &str, tenants: &[TenantId]) -> String {
    match tenants {
        [tenant] if tenant.is_anonymous() => query.to_owned(),
        _ => format!("tenants={}&{query}", Vec::from_iter(tenants.iter().map(TenantId::as_str)).join("|")),
    }
}

/// The inverse of [`with_tenants`].
pub fn split_tenants(query: &str) -> Result<(Vec<TenantId>, &str), ScraperRequestError> {
    let Some(rest) = query.strip_prefix("tenants=") else { return Ok((vec![TenantId::anonymous()], query)) };
    let (names, query) = rest.split_once('&').ok_or(ScraperRequestError::Query)?;
    Ok((names.split('|').map(TenantId::new).collect::<Option<_>>().ok_or(ScraperRequestError::Query)?, query))
}

fn unescaped(text: &str) -> Option<String> {
    String::from_utf8(unescape_query(text.as_bytes()).ok()?).ok()
}
